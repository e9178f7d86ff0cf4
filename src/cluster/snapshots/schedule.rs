//! Decides when to take scheduled snapshots and which old ones to remove. Pure functions.
//!
//! The schedule is a Secret, shared by all servers. Unlike in k3s (00:00 and 12:00, five kept) there is none by
//! default, so that an idle cluster writes nothing to its cards. Values missing in a schedule default to those of k3s.
//! <https://docs.k3s.io/cli/etcd-snapshot>

use super::{BackupError, SnapshotEntry, SnapshotKey};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coracle_object::cron::Cron;
use jiff::Timestamp;
use serde_json::Value;

pub const SECRET_NAMESPACE: &str = "kube-system";
pub const SECRET_NAME: &str = "coracle-snapshot-schedule";
/// The Secret has the schedule of snapshots.
/// - On: Secret in `kube-system` (type)
/// - Set by: Administrator
/// - Section: Field values
pub const SECRET_TYPE: &str = "coracle.io/snapshot-schedule";
/// The Secret's key in the store.
pub const SECRET_KEY: &str = "secrets/kube-system/coracle-snapshot-schedule";

/// k3s's `--etcd-snapshot-schedule-cron`.
pub const SCHEDULE: &str = "0 */12 * * *";
/// k3s's `--etcd-snapshot-retention`.
pub const RETENTION: usize = 5;
/// More on one card is probably a mistake.
const RETENTION_MAX: usize = 1000;
/// Name prefix of scheduled snapshots.
pub const BASE: &str = "scheduled";

/// A valid schedule.
#[derive(Debug, Clone)]
pub struct Schedule {
    pub cron: Cron,
    /// Number of snapshots to keep.
    pub retention: usize,
    /// The encryption key, if they are encrypted.
    pub lock: Option<SnapshotKey>,
    /// When the schedule was set: earlier times are not made up for.
    pub since: Timestamp,
}

/// The next action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScheduleAction {
    Take,
    /// A snapshot is due, but nothing has changed since the newest one.
    Skip,
    Wait {
        until: Timestamp,
    },
    /// The schedule has no future time.
    Never,
}

impl Schedule {
    /// Parses the schedule's fields.
    pub fn new(
        cron: &str,
        zone: Option<&str>,
        retention: &str,
        lock: Option<SnapshotKey>,
        since: Timestamp,
    ) -> Result<Schedule, BackupError> {
        let wrong = |what: String| BackupError::Schedule {
            place: format!("Secret {SECRET_NAMESPACE}/{SECRET_NAME}"),
            what,
        };
        let parsed = Cron::parse(cron, zone).map_err(|e| wrong(format!("{cron:?}: {e}")))?;
        let count = retention.parse().ok();
        let kept = count.filter(|kept| (1..=RETENTION_MAX).contains(kept));
        let retention = kept.ok_or_else(|| {
            wrong(format!(
                "retention {retention:?} must be a number from 1 to {RETENTION_MAX}"
            ))
        })?;
        Ok(Schedule {
            cron: parsed.despite_daylight_saving(),
            retention,
            lock,
            since,
        })
    }

    /// Reads the schedule from the stored Secret.
    pub fn from_secret(json: &[u8]) -> Result<Schedule, BackupError> {
        let wrong = |what: String| BackupError::Schedule {
            place: format!("Secret {SECRET_NAMESPACE}/{SECRET_NAME}"),
            what,
        };
        let secret: Value = serde_json::from_slice(json).map_err(|e| wrong(e.to_string()))?;
        // A field that cannot be read must not get its default, which could delete snapshots or stop their encryption.
        let field = |name: &str| {
            let Some(text) = secret.get("data").and_then(|data| data.get(name)) else {
                return Ok(None);
            };
            let bytes = text.as_str().and_then(|text| STANDARD.decode(text).ok());
            let text = bytes.and_then(|bytes| String::from_utf8(bytes).ok());
            text.map(Some)
                .ok_or_else(|| wrong(format!("its field {name} is not text")))
        };
        let lock = match field("lock")? {
            None => None,
            Some(lock) => Some(
                serde_json::from_str::<SnapshotKey>(&lock)
                    .ok()
                    .filter(|lock| lock.cipher().is_some())
                    .ok_or_else(|| {
                        wrong(
                            "its encryption key is damaged; set the schedule again (coracle snapshot schedule)"
                                .to_owned(),
                        )
                    })?,
            ),
        };
        let since = [
            "/metadata/annotations/coracle.io~1since",
            "/metadata/creationTimestamp",
        ];
        let since = since.iter().find_map(|at| secret.pointer(at)?.as_str());
        Schedule::new(
            &field("schedule")?.unwrap_or_else(|| SCHEDULE.to_owned()),
            field("timeZone")?.as_deref(),
            &field("retention")?.unwrap_or_else(|| RETENTION.to_string()),
            lock,
            since
                .and_then(|at| at.parse().ok())
                .unwrap_or(Timestamp::UNIX_EPOCH),
        )
    }

    /// The action at `now`. `looked`: when a snapshot was last taken or skipped in this process. `newest`: the newest
    /// existing scheduled snapshot. A missed time is made up for once, because boards may be switched off at night.
    pub fn step(
        &self,
        now: Timestamp,
        looked: Option<Timestamp>,
        newest: Option<&SnapshotEntry>,
        revision: u64,
    ) -> ScheduleAction {
        let last_snapshot = newest.map(|found| found.head.created);
        let last = [Some(self.since), looked, last_snapshot]
            .into_iter()
            .flatten()
            .max();
        // If the clock was ahead at the last snapshot, the next one must not be delayed.
        let last = [last, looked]
            .into_iter()
            .flatten()
            .find(|at| *at <= now)
            .unwrap_or(now);
        match self.cron.next(last) {
            None => ScheduleAction::Never,
            Some(at) if at > now => ScheduleAction::Wait { until: at },
            Some(_) if newest.is_some_and(|found| found.head.revision == revision) => {
                ScheduleAction::Skip
            }
            Some(_) => ScheduleAction::Take,
        }
    }

    /// The scheduled snapshots to remove. `found` is sorted, oldest first.
    pub fn expired<'a>(&self, found: &'a [SnapshotEntry]) -> &'a [SnapshotEntry] {
        let count = found.len().saturating_sub(self.retention);
        found.get(..count).unwrap_or_default()
    }
}

/// Only the snapshots of this node's schedule; others are never removed.
pub fn scheduled_by(found: Vec<SnapshotEntry>, node: &str) -> Vec<SnapshotEntry> {
    super::files::named(found, BASE, node)
}

#[cfg(test)]
mod tests {
    use super::super::SnapshotHeader;
    use super::*;

    fn at(text: &str) -> Timestamp {
        text.parse().unwrap()
    }

    fn found(name: &str, created: &str, revision: u64) -> SnapshotEntry {
        SnapshotEntry {
            path: name.into(),
            name: name.to_owned(),
            bytes: 1,
            head: SnapshotHeader {
                node: "boat".to_owned(),
                created: at(created),
                revision,
                cluster: String::new(),
                program: String::new(),
                encryption: None,
            },
        }
    }

    fn daily() -> Schedule {
        Schedule::new("@daily", None, "2", None, at("2026-01-01T10:00:00Z")).unwrap()
    }

    #[test]
    fn steps_follow_the_clock_that_is_handed_in() {
        let wait = |until: &str| ScheduleAction::Wait { until: at(until) };
        let last_snapshot = found("scheduled-boat-1", "2026-01-05T00:00:01Z", 7);
        let ahead = found("scheduled-boat-2", "2036-01-01T00:00:00Z", 7);
        for (now, looked, newest, revision, expected) in [
            // Times before the schedule was set are not made up for.
            (
                "2026-01-01T10:00:01Z",
                None,
                None,
                1,
                wait("2026-01-02T00:00:00Z"),
            ),
            ("2026-01-02T00:00:00Z", None, None, 1, ScheduleAction::Take),
            // A board that was switched off at midnight.
            (
                "2026-01-09T08:00:00Z",
                None,
                Some(&last_snapshot),
                8,
                ScheduleAction::Take,
            ),
            (
                "2026-01-09T08:00:00Z",
                None,
                Some(&last_snapshot),
                7,
                ScheduleAction::Skip,
            ),
            (
                "2026-01-09T08:00:01Z",
                Some("2026-01-09T08:00:00Z"),
                Some(&last_snapshot),
                7,
                wait("2026-01-10T00:00:00Z"),
            ),
            // A clock that was years ahead, and one that is years behind.
            (
                "2026-01-10T00:00:01Z",
                Some("2026-01-09T08:00:00Z"),
                Some(&ahead),
                8,
                ScheduleAction::Take,
            ),
            (
                "2026-01-09T08:00:00Z",
                None,
                Some(&ahead),
                8,
                wait("2026-01-10T00:00:00Z"),
            ),
            (
                "1970-01-01T00:00:05Z",
                None,
                Some(&last_snapshot),
                8,
                wait("1970-01-02T00:00:00Z"),
            ),
        ] {
            let step = daily().step(at(now), looked.map(at), newest, revision);
            assert_eq!(step, expected, "{now}");
        }
        let never = Schedule::new("0 0 31 2 *", None, "1", None, at("2026-01-01T00:00:00Z"));
        let step = never
            .unwrap()
            .step(at("2026-01-01T00:00:00Z"), None, None, 1);
        assert_eq!(step, ScheduleAction::Never);
    }

    #[test]
    fn only_its_own_and_only_the_oldest_go() {
        let all = vec![
            found("on-demand-boat-1", "2026-01-01T00:00:00Z", 1),
            found("scheduled-boat-1", "2026-01-02T00:00:00Z", 1),
            found("scheduled-boat-2-3", "2026-01-02T00:00:00Z", 1),
            found("scheduled-boat-2", "2026-01-03T00:00:00Z", 1),
            found("scheduled-boat-3", "2026-01-04T00:00:00Z", 1),
        ];
        let own = scheduled_by(all, "boat");
        let surplus: Vec<&str> = daily()
            .expired(&own)
            .iter()
            .map(|found| found.name.as_str())
            .collect();
        assert_eq!(surplus, ["scheduled-boat-1"]);
        assert!(daily().expired(&own[1..]).is_empty());
    }

    #[test]
    fn what_is_no_schedule_is_said() {
        for (cron, zone, retention) in [
            ("nonsense", None, "5"),
            ("@daily", Some("Mars/Base"), "5"),
            ("@daily", None, "0"),
            ("@daily", None, "many"),
            ("@daily", None, "1001"),
        ] {
            let error = Schedule::new(cron, zone, retention, None, Timestamp::UNIX_EPOCH);
            let error = error.unwrap_err().to_string();
            assert!(error.contains("coracle-snapshot-schedule"), "{error}");
        }
        assert!(Schedule::from_secret(b"{}").is_ok_and(|s| s.retention == RETENTION));
        assert!(Schedule::from_secret(br#"{"data":{"lock":"e30="}}"#).is_err());
        for field in ["lock", "retention", "schedule", "timeZone"] {
            let not_text = format!(r#"{{"data":{{"{field}":"/w=="}}}}"#);
            assert!(
                Schedule::from_secret(not_text.as_bytes()).is_err(),
                "{field}"
            );
        }
    }
}
