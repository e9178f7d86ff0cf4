//! Decides when the status is reported after a change of the spec. The change itself is acted on at once.

use super::record::ContainerRecord;
use super::state::PodState;

/// Edits come in bursts (`kubectl set`, then `label`), and a status between them would cost a write to the disks and
/// make the client's next update conflict.
const EDIT_DELAY_MS: i64 = 250;
/// Upstream reports nothing between the stop of an edited container and its new start, so the pod stays ready. This
/// limits how long Services may send requests to the stopped container.
const RESTART_DELAY_MS: i64 = 3_000;

/// When to report the status of a pod that was edited at `edited_ms`. `None`: now.
pub fn delayed_until(state: &PodState, edited_ms: i64, now_ms: i64) -> Option<i64> {
    let restarts = state.containers.values().any(ContainerRecord::is_redefined);
    let delay_ms = if restarts {
        RESTART_DELAY_MS
    } else {
        EDIT_DELAY_MS
    };

    Some(edited_ms + delay_ms).filter(|until| (edited_ms..*until).contains(&now_ms))
}
