//! Decides when a message is due. Pure.
//!
//! An alarm begins when one problem has lasted for the hold time, and ends when all are proven gone for as long. Further
//! problems during an alarm are sent together, at most every five minutes, unless they are pressing.

use super::alert::{Alert, id, object_key};
use super::ledger::{ALERTS_MAX, Ledger, Notification, State};
use super::site_groups::SiteGrouper;
use coracle_diagnosis::cluster::sites::is_site_code;
use coracle_diagnosis::cluster::{ClusterStatus, Code, Problem, Progress, Severity};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// Alertmanager's default for `group_interval`.
const UPDATE_INTERVAL: Duration = Duration::from_mins(5);
/// How long an object may go on failing after its reported cause is gone, before it is news of its own.
const RECOVERY_TIME: Duration = Duration::from_mins(5);
/// The longest that objects in progress put off the end of an alarm.
const SETTLING_TIME: Duration = Duration::from_mins(2);
/// A problem that returns within this time doubles the wait for the alarm's end, up to this time.
const FLAP_WINDOW: Duration = Duration::from_mins(30);
/// The longest that a failing check keeps other alerts open.
const UNKNOWN_TIME: Duration = Duration::from_hours(1);
const PROBLEMS_MAX: usize = 10;
const TOLD_MAX: usize = 500;

#[derive(Debug, Clone, Copy)]
pub struct Policy {
    /// How long a problem must last, and how long it must be gone.
    pub hold: Duration,
    /// The receiver learns of each alert's start and end, and groups them itself.
    pub is_per_alert: bool,
}

#[derive(Debug)]
struct Sighting {
    first: Instant,
    last: Instant,
}

#[derive(Debug)]
struct PastAlarm {
    ended: Instant,
    object_keys: BTreeSet<String>,
}

/// The sender's own times.
#[derive(Debug)]
pub struct Alarm {
    policy: Policy,
    /// By the problems' IDs, and by their objects' keys.
    seen: BTreeMap<String, Sighting>,
    /// By the labels of open alerts.
    gone_since: BTreeMap<BTreeMap<String, String>, Instant>,
    /// By the labels of open alerts: when the status last had their problems.
    listed_at: BTreeMap<BTreeMap<String, String>, Instant>,
    /// By the titles of the checks that fail.
    unknown_since: BTreeMap<String, Instant>,
    well_since: Option<Instant>,
    last_sent: Option<Instant>,
    previous: Option<PastAlarm>,
    flaps: u32,
    sites: SiteGrouper,
}

/// Whether a problem that the status does not list is gone.
fn is_complete(status: &ClusterStatus, ledger: &Ledger) -> bool {
    // A long list loses the problems to watch first, and silenced ones are among those.
    let has_silenced = ledger.open.iter().any(|alert| alert.is_silenced);
    !status.problems.iter().any(|problem| {
        problem.code == Code::NoQuorum
            || (problem.code == Code::MoreProblems
                && (problem.severity == Severity::Act || has_silenced))
    })
}

/// Counts as progress what may still pass by itself: it neither begins an alarm nor ends one.
pub fn defer_early_failures(status: &mut ClusterStatus) {
    for problem in status
        .problems
        .extract_if(.., |problem| problem.may_recover)
    {
        let objects = problem.object.into_iter().chain(problem.affected);
        status.in_progress.extend(objects.map(|object| Progress {
            object,
            title: problem.title.clone(),
            depends_on: Vec::new(),
        }));
    }
}

fn silenced(status: &ClusterStatus) -> impl Iterator<Item = &Problem> {
    status
        .problems
        .iter()
        .filter(|problem| problem.silenced_until.is_some())
}

fn is_listed(alert: &Alert, status: &ClusterStatus) -> bool {
    status
        .urgent()
        .chain(silenced(status))
        .any(|problem| alert.covers(problem))
}

fn notification(state: State, ledger: &Ledger, status: &ClusterStatus) -> Notification {
    let release = status.release.as_ref().map(ToString::to_string);
    let since = ledger
        .firing
        .as_ref()
        .map_or(&status.time, |firing| &firing.since);
    Notification {
        since: since.clone(),
        silenced_count: silenced(status).count(),
        ..Notification::new(state, &status.time, release)
    }
}

/// Assigns problems to the open alerts that stand for their causes.
fn follow_causes(open: &mut [Alert], status: &ClusterStatus) {
    for problem in status.urgent() {
        let is_predecessor = |alert: &Alert| {
            alert.is_continued_by(problem, &status.time) && !is_listed(alert, status)
        };
        let index = open
            .iter()
            .position(|alert| alert.covers(problem))
            .or_else(|| open.iter().position(is_predecessor));
        if let Some(alert) = index.and_then(|index| open.get_mut(index)) {
            alert.follow(problem);
        }
    }

    for alert in open {
        alert.is_silenced |=
            is_listed(alert, status) && !status.urgent().any(|problem| alert.covers(problem));
    }
}

impl Alarm {
    pub fn new(policy: Policy) -> Alarm {
        Alarm {
            policy,
            seen: BTreeMap::new(),
            gone_since: BTreeMap::new(),
            listed_at: BTreeMap::new(),
            unknown_since: BTreeMap::new(),
            well_since: None,
            last_sent: None,
            previous: None,
            flaps: 0,
            sites: SiteGrouper::new(policy.hold),
        }
    }

    /// Whether a problem or a recovery is waiting for its hold time.
    pub fn is_undecided(&self, ledger: &Ledger) -> bool {
        if self.sites.has_waiting() {
            true
        } else if ledger.firing.is_some() {
            self.well_since.is_some()
        } else {
            !self.seen.is_empty()
        }
    }

    /// Only counts how long the problems have lasted.
    pub fn note(&mut self, status: &ClusterStatus, now: Instant) {
        for key in status
            .urgent()
            .flat_map(|problem| [id(problem), object_key(problem)])
        {
            self.seen
                .entry(key)
                .or_insert(Sighting {
                    first: now,
                    last: now,
                })
                .last = now;
            self.well_since = None;
        }

        // A pod in a crash loop looks well for a moment after each start.
        let gap_max = self.policy.hold / 2;
        self.seen
            .retain(|_, seen| seen.last == now || now - seen.last < gap_max);
    }

    pub fn observe(&mut self, ledger: &mut Ledger, mut status: ClusterStatus, now: Instant) {
        self.sites.apply(&mut ledger.site_groups, &mut status, now);
        let status = &status;

        self.note(status, now);
        ledger.adopt_alarm();
        follow_causes(&mut ledger.open, status);

        self.note_failed_checks(status, now);
        self.resolve(ledger, status, now);
        self.fire(ledger, status, now);

        self.listed_at
            .retain(|labels, _| ledger.open.iter().any(|alert| alert.labels == *labels));
        let listed = ledger.open.iter().filter(|alert| is_listed(alert, status));
        self.listed_at
            .extend(listed.map(|alert| (alert.labels.clone(), now)));
    }

    fn note_failed_checks(&mut self, status: &ClusterStatus, now: Instant) {
        let before = std::mem::take(&mut self.unknown_since);
        for problem in status
            .problems
            .iter()
            .filter(|problem| problem.code == Code::Unknown)
        {
            let since = before.get(&problem.title).copied().unwrap_or(now);
            self.unknown_since.insert(problem.title.clone(), since);
        }
    }

    /// A check that failed already while the alert's problem was listed is not the one that finds it.
    fn may_be_unchecked(&self, alert: &Alert, now: Instant) -> bool {
        let listed_at = self.listed_at.get(&alert.labels);
        self.unknown_since
            .values()
            .any(|since| Some(since) > listed_at && now - *since < UNKNOWN_TIME)
    }

    fn resolve(&mut self, ledger: &mut Ledger, status: &ClusterStatus, now: Instant) {
        let is_complete = is_complete(status, ledger);
        let is_unreported =
            |problem: &&Problem| !ledger.open.iter().any(|alert| alert.covers(problem));
        let unreported: Vec<&Problem> = status.urgent().filter(is_unreported).collect();
        let is_gone = |alert: &&Alert| {
            is_complete
                && !is_listed(alert, status)
                && !self.may_be_unchecked(alert, now)
                && !alert.is_hidden_in(status)
                && !unreported.iter().any(|problem| alert.has_affected(problem))
        };
        let with_time = |alert: &Alert| {
            (
                alert.labels.clone(),
                self.gone_since.get(&alert.labels).copied().unwrap_or(now),
            )
        };
        self.gone_since = ledger.open.iter().filter(is_gone).map(with_time).collect();

        let is_well = is_complete
            && unreported.is_empty()
            && !self.sites.has_waiting()
            && ledger
                .open
                .iter()
                .all(|alert| self.gone_since.contains_key(&alert.labels));
        self.well_since = is_well.then(|| self.well_since.unwrap_or(now));
        let wait_max = FLAP_WINDOW.max(self.policy.hold);
        let wait = self
            .policy
            .hold
            .saturating_mul(1 << self.flaps)
            .min(wait_max);
        // A workload that the fault has left without pods is in progress at first, and may yet fail.
        let is_settling = status
            .in_progress
            .iter()
            .any(|progress| progress.object.kind != "Job");
        let end_wait = if is_settling {
            wait.max(SETTLING_TIME)
        } else {
            wait
        };
        let has_ended = self.well_since.is_some_and(|since| now - since >= end_wait);

        // A receiver that is not told of a problem's end needs no message about its quick return.
        let alert_wait = if self.policy.is_per_alert {
            wait
        } else {
            wait_max
        };
        self.close(ledger, |alert| {
            has_ended
                || self
                    .gone_since
                    .get(&alert.labels)
                    .is_some_and(|since| now - *since >= alert_wait)
        });

        if has_ended && ledger.firing.is_some() {
            ledger.push(notification(State::Resolved, ledger, status));
            ledger.firing = None;
            self.previous = Some(PastAlarm {
                ended: now,
                object_keys: std::mem::take(&mut ledger.told),
            });
        }
    }

    fn close(&self, ledger: &mut Ledger, is_closed: impl Fn(&Alert) -> bool) {
        ledger
            .ended
            .extend(ledger.open.extract_if(.., |alert| is_closed(alert)));
        // The oldest stay, because Alertmanager got them before the link went away.
        ledger.ended.truncate(if self.policy.is_per_alert {
            ALERTS_MAX
        } else {
            0
        });
    }

    fn is_news(
        &self,
        problem: &Problem,
        ledger: &Ledger,
        status: &ClusterStatus,
        now: Instant,
    ) -> bool {
        if let Some(alert) = ledger.open.iter().find(|alert| alert.covers(problem)) {
            return alert.is_silenced;
        }
        // A group of sites has waited before it was formed.
        if is_site_code(&problem.code) {
            return true;
        }

        let is_recovering = ledger
            .open
            .iter()
            .any(|alert| alert.has_affected(problem) && !is_listed(alert, status));
        let hold = if is_recovering {
            RECOVERY_TIME.max(self.policy.hold)
        } else {
            self.policy.hold
        };
        // An object whose code keeps changing must call too.
        let is_object_reported = status.urgent().any(|other| {
            other.object == problem.object && ledger.open.iter().any(|alert| alert.covers(other))
        });
        let key = if is_object_reported || problem.object.is_none() {
            id(problem)
        } else {
            object_key(problem)
        };
        self.seen
            .get(&key)
            .is_some_and(|seen| now - seen.first >= hold)
    }

    fn fire(&mut self, ledger: &mut Ledger, status: &ClusterStatus, now: Instant) {
        let news: Vec<&Problem> = status
            .urgent()
            .filter(|problem| self.is_news(problem, ledger, status, now))
            .collect();
        // The owner decides on the next wave by an undone release, whose own pods have often begun the alarm.
        let is_pressing = |problem: &&Problem| {
            problem.code == Code::ReleaseUndone
                || problem.code == Code::NoQuorum
                || problem.code == Code::SiteRolloutStopped
                || ledger
                    .open
                    .iter()
                    .any(|alert| alert.is_silenced && alert.covers(problem))
        };
        let is_ringing = ledger.open.iter().any(|alert| !alert.is_silenced);
        let can_wait = is_ringing && !self.policy.is_per_alert && !news.iter().any(is_pressing);
        if news.is_empty()
            || (can_wait && now - *self.last_sent.get_or_insert(now) < UPDATE_INTERVAL)
        {
            return;
        }

        if let Some(previous) = self.previous.take() {
            let has_returned = now - previous.ended < FLAP_WINDOW
                && status
                    .urgent()
                    .any(|problem| previous.object_keys.contains(&object_key(problem)));
            self.flaps = if has_returned {
                (self.flaps + 1).min(16)
            } else {
                0
            };
        }

        let mut problems: Vec<&Problem> = status.urgent().collect();
        problems.sort_by_key(|problem| !news.contains(problem));
        // A text names all problems, also the young ones.
        self.open_alerts(
            ledger,
            if self.policy.is_per_alert {
                &news
            } else {
                &problems
            },
            status,
        );

        let message = Notification {
            problem_count: problems.len(),
            problems: problems.into_iter().take(PROBLEMS_MAX).cloned().collect(),
            ..notification(State::Firing, ledger, status)
        };
        ledger.firing = Some(message.clone());
        ledger.push(message);
        self.last_sent = Some(now);
    }

    fn open_alerts(&self, ledger: &mut Ledger, problems: &[&Problem], status: &ClusterStatus) {
        if ledger.told.len() > TOLD_MAX {
            ledger.told.clear();
        }

        for problem in problems {
            ledger.told.insert(object_key(problem));
            if let Some(alert) = ledger.open.iter_mut().find(|alert| alert.covers(problem)) {
                alert.is_silenced = false;
            } else {
                let alert = Alert::new(problem, &status.time);
                ledger.ended.retain(|ended| ended.labels != alert.labels);
                ledger.open.push(alert);
            }
        }

        if ledger.open.len() > ALERTS_MAX {
            self.close(ledger, |alert| !is_listed(alert, status));
        }
    }
}
