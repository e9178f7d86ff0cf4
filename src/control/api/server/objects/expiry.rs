//! Deletes objects that are only useful for a while: events after an hour (kube-apiserver's `--event-ttl`), and
//! certificate requests as upstream's `csrcleaner` does.

use crate::Api;
use crate::kinds::certificate_signing_request::{APPROVED, DENIED, FAILED};
use crate::status::ApiError;
use crate::stored::decode_stored;
use coracle_object::json_fields::{list, text};
use coracle_object::json_text;
use coracle_store::{Expect, ListOptions, Op, Txn, TxnOutcome};
use jiff::{SignedDuration, Timestamp};
use serde_json::Value;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const EVENT_SECONDS: i64 = 3600;
/// After a certificate request was signed, denied or failed.
const DECIDED_REQUEST_SECONDS: i64 = 3600;
/// For certificate requests that nobody has decided or signed.
const OPEN_REQUEST_SECONDS: i64 = 24 * 3600;

/// Keys deleted in one transaction, which keeps each one small after a burst of events.
const BATCH: usize = 200;

/// Pauses in seconds. New objects may expire an hour later.
const PAUSE: std::ops::RangeInclusive<i64> = 30..=3600;

const RETRY_SECONDS: i64 = 60;

/// When a stored object expires, given the present time.
type ExpiresAt = fn(&[u8], Timestamp) -> Result<Timestamp, ApiError>;

/// The expiring kinds by the prefix of their keys.
const KINDS: [(&str, ExpiresAt); 2] = [
    ("events/", event_expires_at),
    (
        "certificatesigningrequests.certificates.k8s.io/",
        |request, _| Ok(request_expires_at(&decode_stored(request)?)),
    ),
];

/// Deletes expired objects until `stop`. It sleeps until the next one expires.
pub async fn run(api: Api, stop: CancellationToken) {
    loop {
        let next = expire_all(&api, coracle_object::clock::now()).await;
        let next = next.unwrap_or_else(|why| {
            tracing::warn!("cannot delete expired objects, trying again later: {why}");
            Some(RETRY_SECONDS)
        });
        let pause = next.unwrap_or(*PAUSE.end());
        let pause = pause.clamp(*PAUSE.start(), *PAUSE.end()).unsigned_abs();
        tokio::select! {
            () = tokio::time::sleep(Duration::from_secs(pause)) => {}
            () = stop.cancelled() => return,
        }
    }
}

/// Deletes everything that has expired. Returns the seconds until the next object expires.
pub(crate) async fn expire_all(api: &Api, now: Timestamp) -> Result<Option<i64>, String> {
    let mut next = None;
    for (prefix, expires_at) in KINDS {
        let seconds = expire(api, prefix, expires_at, now).await?;
        next = next.into_iter().chain(seconds).min();
    }
    Ok(next)
}

/// An hour after it was last seen. A time far in the future comes from a wrong clock, and would keep it for that long. Without
/// a usable time it is expired.
fn event_expires_at(event: &[u8], now: Timestamp) -> Result<Timestamp, ApiError> {
    let times = ["/lastTimestamp", "/metadata/creationTimestamp"].into_iter();
    let end = times
        .filter_map(|time| json_text::text(event, time).parse().ok())
        .map(|seen| after(seen, EVENT_SECONDS))
        .find(|end| end.duration_since(now).as_secs() <= 2 * EVENT_SECONDS)
        .unwrap_or(Timestamp::MIN);

    // Each pass sees all events, so only those that it would delete are checked for damage.
    if end <= now {
        decode_stored(event)?;
    }
    Ok(end)
}

fn request_expires_at(request: &Value) -> Timestamp {
    if !list(request, "/metadata/finalizers").is_empty() {
        return Timestamp::MAX;
    }
    let is_signed = !text(request, "/status/certificate").is_empty();
    let decisions = list(request, "/status/conditions").iter();
    let decisions = decisions.filter_map(|condition| {
        let seconds = match text(condition, "/type") {
            DENIED | FAILED => DECIDED_REQUEST_SECONDS,
            APPROVED if is_signed => DECIDED_REQUEST_SECONDS,
            APPROVED => OPEN_REQUEST_SECONDS,
            _ => return None,
        };
        let decided = text(condition, "/lastUpdateTime").parse().ok()?;
        Some(after(decided, seconds))
    });
    decisions.min().unwrap_or_else(|| {
        let created = text(request, "/metadata/creationTimestamp").parse();
        after(created.unwrap_or(Timestamp::MIN), OPEN_REQUEST_SECONDS)
    })
}

fn after(time: Timestamp, seconds: i64) -> Timestamp {
    coracle_object::clock::adjusted(time)
        .checked_add(SignedDuration::from_secs(seconds))
        .unwrap_or(time)
}

/// Deletes the expired objects below `prefix`. Returns the seconds until the next one expires; `None`: there is none.
async fn expire(
    api: &Api,
    prefix: &str,
    expires_at: ExpiresAt,
    now: Timestamp,
) -> Result<Option<i64>, String> {
    let mut next = None;
    let mut ops = Vec::new();
    let mut options = ListOptions {
        prefix: prefix.into(),
        limit: Some(BATCH),
        ..ListOptions::default()
    };
    loop {
        let page = api
            .inner
            .store
            .list(&options)
            .map_err(|error| error.to_string())?;
        options.after = page.items.last().map(|item| item.key.clone());
        for item in page.items {
            // An object that cannot be read is kept, and does not keep the others.
            let at = match expires_at(&item.json, now) {
                Ok(at) => at,
                Err(error) => {
                    tracing::warn!(
                        key = item.key.0,
                        "cannot tell when an object expires: {}",
                        error.message
                    );
                    continue;
                }
            };
            if at > now {
                let left = at.duration_since(now).as_secs();
                next = Some(next.map_or(left, |next: i64| next.min(left)));
            } else {
                ops.push(Op::Delete {
                    key: item.key,
                    expect: Expect::Revision(item.revision),
                });
            }
        }
        if !ops.is_empty() {
            let txn = Txn {
                ops: std::mem::take(&mut ops),
            };
            let outcome = api
                .inner
                .writer
                .commit(txn)
                .await
                .map_err(|error| error.to_string())?;
            // An object in this batch was updated meanwhile: try again soon.
            if let TxnOutcome::Conflict { .. } = outcome {
                next = Some(0);
            }
        }
        tokio::task::yield_now().await;
        if !page.more {
            return Ok(next);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn requests_expire_after_their_decision() {
        let condition =
            |kind: &str| json!({"type": kind, "lastUpdateTime": "2026-01-01T06:00:00Z"});
        for (status, expected) in [
            (json!({}), "2026-01-02T00:00:00Z"),
            (
                json!({"conditions": [condition("Denied")]}),
                "2026-01-01T07:00:00Z",
            ),
            (
                json!({"conditions": [condition("Approved")]}),
                "2026-01-02T06:00:00Z",
            ),
            (
                json!({"conditions": [condition("Approved"), condition("Failed")]}),
                "2026-01-01T07:00:00Z",
            ),
            (
                json!({"conditions": [condition("Approved")], "certificate": "eA=="}),
                "2026-01-01T07:00:00Z",
            ),
        ] {
            let mut request = json!({"metadata": {"creationTimestamp": "2026-01-01T00:00:00Z"}, "status": status});
            let expires = request_expires_at(&request);
            assert_eq!(expires.to_string(), expected, "{status}");
            request["metadata"]["finalizers"] = json!(["example.com/wait"]);
            assert_eq!(request_expires_at(&request), Timestamp::MAX);
        }
    }

    #[test]
    fn an_event_from_the_future_expires() {
        let (now, future) = ("2026-01-01T00:00:00Z", "2036-01-01T00:00:00Z");
        let end = |created| {
            let event = serde_json::json!({"lastTimestamp": future, "metadata": {"creationTimestamp": created}});
            event_expires_at(event.to_string().as_bytes(), now.parse().unwrap()).unwrap()
        };
        assert_eq!(end(now).to_string(), "2026-01-01T01:00:00Z");
        assert_eq!(end(future), Timestamp::MIN);
    }

    #[test]
    fn a_damaged_event_does_not_count_as_expired() {
        assert!(event_expires_at(br#"{"metadata": {"#, Timestamp::UNIX_EPOCH).is_err());
    }
}
