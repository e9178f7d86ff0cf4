//! Publishes the site's status for `coracle status`. It is written only when it changes.

use super::Site;
use super::error::SiteError;
use super::settings::Settings;
use super::state::{Retry, State, Verdict};
use coracle_channel::index::IndexError;
use coracle_channel::requests::Requests;
use coracle_channel::site_objects::{CONFIG_MAPS, send};
use coracle_client::ClientError;
use coracle_diagnosis::cluster::release::{CONFIG_MAP, Delay, DelayKind, ReleaseStatus, Undone};
use coracle_history::event::{ReleaseStage, What};
use http::Method;
use serde_json::json;

/// A site that is behind for this long calls, whatever the cause. A download may need two nights' windows.
const BEHIND_SECONDS_MAX: u64 = 48 * 3600;

/// Why the site is behind at the moment.
pub struct DelayReason {
    kind: DelayKind,
    message: String,
    alarm_seconds: u64,
    is_untrusted: bool,
}

impl DelayReason {
    pub fn working(message: String) -> DelayReason {
        DelayReason {
            kind: DelayKind::Working,
            message,
            alarm_seconds: BEHIND_SECONDS_MAX,
            is_untrusted: false,
        }
    }

    pub fn held(number: u64, lease: &str, settings: &Settings) -> DelayReason {
        let message = format!("holds back release {number} for the Lease {lease}");
        DelayReason {
            kind: DelayKind::Held,
            message,
            alarm_seconds: settings.hold_alarm_seconds,
            is_untrusted: false,
        }
    }

    /// `number`: of the release that the site was working on.
    pub fn of(error: &SiteError, number: Option<u64>, settings: &Settings) -> DelayReason {
        let release = number.map_or_else(String::new, |number| format!("release {number}: "));
        // The duty to read the channel raises that alarm.
        let is_unreadable = number.is_none()
            && matches!(
                error,
                SiteError::Source(_) | SiteError::Index(_) | SiteError::NoChannel(_)
            );
        let kind = if is_unreadable {
            DelayKind::Unreadable
        } else {
            DelayKind::Blocked
        };

        let (kind, message) = match error {
            SiteError::Index(IndexError::Untrusted) => {
                (DelayKind::Refused, "refuses its release channel, because none of its keys has signed it; check who has changed the channel, and --release-key".to_owned())
            }
            SiteError::Index(IndexError::Regression(cause)) => {
                (DelayKind::Refused, format!("refuses this copy of its release channel, because {cause}"))
            }
            SiteError::Render(cause) if !cause.is_damaged_file() => (DelayKind::Refused, format!("refuses {release}{cause}")),
            SiteError::Blocked(_) | SiteError::Supply(_) => (kind, error.to_string()),
            _ => (kind, format!("cannot follow its release channel: {release}{error}")),
        };

        let alarm_seconds = if is_unreadable {
            BEHIND_SECONDS_MAX
        } else {
            settings.error_alarm_seconds()
        };
        DelayReason {
            kind,
            message,
            alarm_seconds,
            is_untrusted: matches!(error, SiteError::Index(IndexError::Untrusted)),
        }
    }

    pub fn record(self, status: &mut ReleaseStatus) {
        if let Some(hub) = &mut status.hub {
            hub.is_untrusted = self.is_untrusted;
        }
        status.delay = Some(self.after(
            status.delay.take(),
            coracle_object::clock::now().as_second(),
        ));
    }

    /// Causes that take turns cannot put the alarm off for ever.
    fn after(self, before: Option<Delay>, now: i64) -> Delay {
        let since = before.as_ref().map_or(now, |before| before.since.min(now));
        let alarm_at = match self.kind {
            DelayKind::Held => since.saturating_add_unsigned(self.alarm_seconds),
            _ => now
                .saturating_add_unsigned(self.alarm_seconds)
                .min(since.saturating_add_unsigned(BEHIND_SECONDS_MAX)),
        };

        let mut delay = Delay {
            kind: self.kind,
            message: self.message,
            since,
            alarm_at,
        };
        if let Some(before) =
            before.filter(|before| before.kind == delay.kind && before.kind != DelayKind::Held)
        {
            delay.alarm_at = alarm_at.min(before.alarm_at);
        }
        delay
    }
}

/// Sets the fields that follow from the state.
pub fn describe(status: &mut ReleaseStatus, state: &State, requests: &Requests) {
    let trial = state
        .trial
        .as_ref()
        .filter(|trial| !matches!(trial.verdict, Some(Verdict::Undo { .. })));
    let failure = state
        .failure(requests)
        .filter(|failure| !matches!(failure.retry, Retry::WithNodes(_)));

    status.running = state.running.as_ref().map(|running| running.release.number);
    status.trying = trial.map(|trial| trial.attempt.release.number);
    status.pinned = requests.pin;
    status.follower.clone_from(&state.follower);
    status.wave = state.wave();
    status.undone = failure.map(|failure| Undone {
        number: failure.number,
        is_refused: failure.is_refused,
        reason: failure.reason.clone(),
        object: state
            .evidence
            .object
            .clone()
            .filter(|_| state.evidence.number == failure.number && !failure.is_refused),
    });

    if !state.settings.as_ref().is_some_and(Settings::follows_hub) {
        status.hub = None;
        return;
    }
    let hub = status.hub.get_or_insert_default();
    if hub.running_serial != state.running_serial() {
        hub.running_serial = state.running_serial();
        hub.is_upgrading = state
            .running
            .as_ref()
            .is_some_and(|running| !running.release.binaries().is_empty());
    }
    hub.trying_serial = trial.map_or(0, |trial| trial.attempt.release.serial);
    hub.undone_serial = failure
        .filter(|failure| failure.retry == Retry::Never)
        .map_or(0, |failure| failure.serial);
}

pub async fn update(
    site: &Site,
    change: impl FnOnce(&mut ReleaseStatus),
) -> Result<(), ClientError> {
    let client = &site.client;
    let before = match ReleaseStatus::fetch(client).await {
        Err(ClientError::Decode(_)) => Some(ReleaseStatus::default()),
        found => found?,
    };
    let mut status = before.clone().unwrap_or_default();
    change(&mut status);
    if before.as_ref() == Some(&status) || status.follower.is_empty() {
        return Ok(());
    }

    let name = CONFIG_MAP.rsplit('/').next();
    let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"status": json!(status).to_string()}});
    let (method, path) = if before.is_some() {
        (Method::PUT, CONFIG_MAP)
    } else {
        (Method::POST, CONFIG_MAPS)
    };
    send(client, method, path, &object).await?;

    for (number, stage) in new_stages(&before.unwrap_or_default(), &status) {
        (site.history).add_event(site.history.now(), What::Release { number, stage });
    }
    Ok(())
}

/// What the history learns from a change of the status. It gets no reasons, which may quote a release's values.
fn new_stages(before: &ReleaseStatus, now: &ReleaseStatus) -> Vec<(u64, ReleaseStage)> {
    let stages = |status: &ReleaseStatus| {
        let undone = status.undone.as_ref().map(|undone| {
            let stage = if undone.is_refused {
                ReleaseStage::Refused
            } else {
                ReleaseStage::Undone
            };
            (undone.number, stage)
        });
        let kept = status.running.map(|number| (number, ReleaseStage::Kept));
        let trial = status.trying.map(|number| (number, ReleaseStage::Trial));
        [undone, kept, trial].into_iter().flatten()
    };
    stages(now)
        .filter(|stage| !stages(before).any(|known| known == *stage))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn causes_that_take_turns_reach_the_alarm() {
        let error = || DelayReason::of(&SiteError::NoStatus, Some(2), &Settings::default());
        let first = error().after(None, 0);
        assert_eq!(first.alarm_at, 60);
        assert_eq!(error().after(Some(first.clone()), 50), first);

        let working = DelayReason::working(String::new()).after(Some(first), 55);
        assert_eq!(error().after(Some(working.clone()), 1000).alarm_at, 1060);
        assert_eq!(error().after(Some(working), 200_000).alarm_at, 48 * 3600);
    }
}
