//! Decides when a message is due. Pure.
//!
//! An alarm begins when one problem has lasted for the hold time, and ends when none was seen for as long. Further problems
//! during an alarm are sent together, at most every five minutes, except an undone release.

use coracle_diagnosis::cluster::{ClusterStatus, Problem};
use coracle_releases::UNDONE;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;
use tokio::time::Instant;

/// Alertmanager's default for `group_interval`.
const UPDATE_INTERVAL: Duration = Duration::from_mins(5);
/// A problem that returns within this time doubles the wait for the alarm's end, up to this time.
const FLAP_WINDOW: Duration = Duration::from_mins(30);
/// While the link is away, older messages are dropped.
const OUTBOX_MAX: usize = 10;
const PROBLEMS_MAX: usize = 10;
const TOLD_MAX: usize = 500;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    Firing,
    Resolved,
    Test,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Notification {
    pub state: State,
    pub time: String,
    /// When the alarm began.
    pub since: String,
    /// New ones first.
    pub problems: Vec<Problem>,
    /// Also counts those that are left out.
    pub problem_count: usize,
}

/// What all servers share, so that any of them can be the next sender.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Ledger {
    /// Grows with each change.
    pub version: u64,
    /// The last message of the alarm, while it lasts.
    pub firing: Option<Notification>,
    /// The keys of the problems that this alarm has reported.
    told: BTreeSet<String>,
    pub outbox: VecDeque<Notification>,
}

impl Ledger {
    pub fn push(&mut self, notification: Notification) {
        if self.outbox.len() == OUTBOX_MAX {
            self.outbox.pop_front();
        }
        self.outbox.push_back(notification);
        self.version += 1;
    }

    pub fn remove_delivered(&mut self, notification: &Notification) {
        self.outbox.retain(|waiting| waiting != notification);
        self.version += 1;
    }

    pub fn clear(&mut self) {
        if self.firing.is_some() || !self.outbox.is_empty() {
            *self = Ledger {
                version: self.version + 1,
                ..Ledger::default()
            };
        }
    }

    /// Keeps the newer one. Both sides of a partition may have reached the same version, and must choose alike.
    pub fn merge(&mut self, other: Ledger) {
        let order = |ledger: &Ledger| {
            (
                ledger.version,
                serde_json::to_vec(ledger).unwrap_or_default(),
            )
        };
        if order(&other) > order(self) {
            *self = other;
        }
    }
}

/// One object's problems count as one, because their codes and titles change as a failure takes its course. Each undone
/// release is news.
fn key(problem: &Problem) -> String {
    if problem.code == UNDONE {
        return format!("{UNDONE} {}", problem.title);
    }
    problem.object.as_ref().map_or_else(
        || {
            format!(
                "{} {}",
                problem.code,
                problem.title.replace(char::is_numeric, "")
            )
        },
        ToString::to_string,
    )
}

/// The sender's own times.
#[derive(Debug, Default)]
pub struct Alarm {
    /// When each problem was first and last seen.
    seen: BTreeMap<String, (Instant, Instant)>,
    well_since: Option<Instant>,
    last_sent: Option<Instant>,
    /// The end of the last alarm, and its problems.
    ended: Option<(Instant, BTreeSet<String>)>,
    flaps: u32,
}

impl Alarm {
    /// Whether a problem or a recovery is waiting for its hold time.
    pub fn is_undecided(&self, ledger: &Ledger) -> bool {
        if ledger.firing.is_some() {
            self.well_since.is_some()
        } else {
            !self.seen.is_empty()
        }
    }

    pub fn observe(
        &mut self,
        ledger: &mut Ledger,
        status: &ClusterStatus,
        hold: Duration,
        now: Instant,
    ) {
        let present: BTreeSet<String> = status.urgent().map(key).collect();
        for key in &present {
            self.seen.entry(key.clone()).or_insert((now, now)).1 = now;
        }
        // A pod in a crash loop looks well for a moment after each start.
        self.seen
            .retain(|key, (_, last)| present.contains(key) || now - *last < hold / 2);
        self.well_since = present.is_empty().then(|| self.well_since.unwrap_or(now));
        let since = ledger
            .firing
            .as_ref()
            .map_or(&status.time, |firing| &firing.since)
            .clone();
        let mut notification = Notification {
            state: State::Resolved,
            time: status.time.clone(),
            since,
            problems: Vec::new(),
            problem_count: 0,
        };
        if let Some(well_since) = self.well_since {
            let wait = hold
                .saturating_mul(1 << self.flaps)
                .min(FLAP_WINDOW.max(hold));
            if now - well_since >= wait && ledger.firing.take().is_some() {
                self.ended = Some((now, std::mem::take(&mut ledger.told)));
                ledger.push(notification);
            }
            return;
        }
        let has_lasted = |key: &String| {
            self.seen
                .get(key)
                .is_some_and(|(first, _)| now - *first >= hold)
        };
        let news: Vec<&String> = present
            .iter()
            .filter(|key| has_lasted(key) && !ledger.told.contains(*key))
            .collect();
        // The owner decides on the next wave by this message, and the release's own pods have often begun the alarm.
        let can_wait = !news.iter().any(|key| key.starts_with(UNDONE));
        if news.is_empty()
            || (ledger.firing.is_some()
                && can_wait
                && now - *self.last_sent.get_or_insert(now) < UPDATE_INTERVAL)
        {
            return;
        }
        if let Some((ended, keys)) = self.ended.take() {
            let has_returned = now - ended < FLAP_WINDOW && !keys.is_disjoint(&present);
            self.flaps = if has_returned {
                (self.flaps + 1).min(16)
            } else {
                0
            };
        }
        let mut problems: Vec<&Problem> = status.urgent().collect();
        problems.sort_by_key(|problem| ledger.told.contains(&key(problem)));
        (notification.state, notification.problem_count) = (State::Firing, problems.len());
        notification.problems = problems.into_iter().take(PROBLEMS_MAX).cloned().collect();
        if ledger.told.len() > TOLD_MAX {
            ledger.told.clear();
        }
        ledger.told.extend(present);
        (ledger.firing, self.last_sent) = (Some(notification.clone()), Some(now));
        ledger.push(notification);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// Each letter is a check, ten seconds after the one before, at which the node of that name fails; `.` is well, and a digit a
    /// release that `a` has undone. Returns
    /// `!` for each firing message and `v` for each resolved one, in the place of its check.
    fn messages(checks: &str) -> String {
        let (mut alarm, mut ledger, start) = (Alarm::default(), Ledger::default(), Instant::now());
        let check = |(step, node): (u64, char)| {
            let problem = if node.is_numeric() {
                json!({"severity": "act", "code": UNDONE, "title": node, "object": {"kind": "Node", "name": "a"}})
            } else {
                json!({"severity": "act", "title": format!("{step}"), "object": {"kind": "Node", "name": node}})
            };
            let status = serde_json::from_value(
                json!({"problems": if node == '.' { vec![] } else { vec![problem] }}),
            )
            .unwrap();
            alarm.observe(
                &mut ledger,
                &status,
                Duration::from_secs(20),
                start + Duration::from_secs(10 * step),
            );
            ledger.outbox.pop_front().map_or('.', |sent| {
                if sent.state == State::Firing {
                    '!'
                } else {
                    'v'
                }
            })
        };
        (0..).zip(checks.chars()).map(check).collect()
    }

    #[test]
    fn an_alarm_begins_and_ends_once() {
        for (checks, want) in [
            (".aaaaa....", "...!....v."),
            // Nodes restart in turns.
            ("aabbcc.a.a.", "..........."),
            ("aaa.a..aa.a...", "..!..........v"),
            // The second alarm for one node takes twice as long to end; that for another one does not.
            ("aaa...aaa...aaa.....", "..!..v..!..........v"),
            ("aaa...bbb...", "..!..v..!..v"),
            ("aaa1111222", "..!..!...!"),
            (
                "aaabbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb",
                "..!.............................!...",
            ),
        ] {
            assert_eq!(messages(checks), want, "{checks}");
        }
    }

    #[test]
    fn both_sides_of_a_partition_end_with_the_same_ledger() {
        let ledger = |version, key: &str| Ledger {
            version,
            told: [key.to_owned()].into(),
            ..Ledger::default()
        };
        for (one, other, want) in [
            (ledger(2, "a"), ledger(2, "b"), ledger(2, "b")),
            (ledger(10, "a"), ledger(9, "b"), ledger(10, "a")),
        ] {
            for (mut own, received) in [(one.clone(), other.clone()), (other, one)] {
                own.merge(received);
                assert_eq!(own, want);
            }
        }
    }
}
