//! Reports the scrubs of a copy's process as a duty of the node.

use super::copy::LocalCopy;
use crate::process::frames::Status;
use coracle_node_health::HostCode;
use coracle_node_health::duties::Duty;
use std::time::Duration;

/// And a second for each MiB, which is a quarter of a scrub's speed.
const TIMEOUT_MIN: Duration = Duration::from_hours(24);

pub fn of(copy: &LocalCopy, bytes: u64) -> Duty {
    let timeout = TIMEOUT_MIN + Duration::from_secs(bytes >> 20);
    Duty {
        code: HostCode::ScrubOverdue,
        subject: copy.name.clone().into(),
        task: format!("verify its copy of {}", copy.description()).into(),
        remedy: "check its disk",
        is_urgent: true,
        timeout,
        retry_time: timeout,
    }
}

pub fn report(copy: &LocalCopy, before: Option<&Status>, status: &Status) {
    let duty = of(copy, status.record.bytes);
    match before {
        Some(before) if status.scrubs > before.scrubs => duty.succeeded(),
        // It has ended while the node process was away.
        None if status.scrubs > 0 && !status.is_scrub_due => duty.retire(),
        _ => {}
    }
    // The process has the timer, and the watchdog notices when it stalls.
    duty.due_in(if status.is_scrub_due {
        Duration::ZERO
    } else {
        Duration::MAX
    });
}
