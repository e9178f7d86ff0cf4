//! Sends waiting messages in their order, and gives up those that would block the rest.

use super::formats::{Render, SIZES};
use super::ledger::Notification;
use super::webhook::{SendError, Webhook};

/// After this many failures in a row, the message is suspected as well as the receiver.
const FAILURES_BEFORE_SUSPICION: usize = 3;

#[derive(Debug)]
pub struct Sent {
    /// How many of the first messages are delivered or given up.
    pub settled: usize,
    /// Why some were given up.
    pub refusal: Option<SendError>,
}

/// `failures`: how often this has failed in a row.
pub async fn send_next(
    webhook: Webhook<'_>,
    render: Render,
    waiting: &[Notification],
    failures: usize,
) -> Result<Sent, SendError> {
    let Some((first, later)) = waiting.split_first() else {
        return Ok(Sent {
            settled: 0,
            refusal: None,
        });
    };
    let suspicion = failures.checked_sub(FAILURES_BEFORE_SUSPICION);
    let is_refusal: fn(&SendError) -> bool = if suspicion.is_some() {
        SendError::may_be_refusal
    } else {
        SendError::is_refusal
    };
    let forms = |message: &Notification| {
        SIZES
            .iter()
            .map(|size| render(message, &webhook.settings.name, *size))
            .collect::<Vec<_>>()
    };

    let error = match webhook.post_first_accepted(forms(first), is_refusal).await {
        Err(error) if !error.is_refusal() => error,
        sent => {
            return Ok(Sent {
                settled: 1,
                refusal: sent.err(),
            });
        }
    };

    // If the receiver takes a later message, it has refused the earlier ones. If it takes none, all wait for its repair.
    if is_refusal(&error)
        && let Some(index) = suspicion.and_then(|round| round.checked_rem(later.len()))
        && let Some(message) = later.get(index)
        && webhook
            .post_first_accepted(forms(message), is_refusal)
            .await
            .is_ok()
    {
        return Ok(Sent {
            settled: index + 2,
            refusal: Some(error),
        });
    }
    Err(error)
}
