//! The scheduling queue: pods ready to be scheduled, in back-off, or waiting for an event that may help.
//!
//! The caller passes the time, as the duration since a fixed start.

use super::filter_set::FilterSet;
use super::pod_and_node_info::PodKey;
use coracle_client::back_off::BackOff;
use coracle_host::back_off;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Upstream's `podInitialBackoffSeconds` and `podMaxBackoffSeconds`.
const BACK_OFF_FIRST: Duration = Duration::from_secs(1);
const BACK_OFF_LAST: Duration = Duration::from_secs(10);
/// Upstream's `podMaxInUnschedulablePodsDuration`: an unschedulable pod is retried after this time even without an
/// event, in case a hint was wrong. Nothing is written if nothing has changed.
const UNSCHEDULABLE_MAX: Duration = Duration::from_mins(5);

/// How long a new pod waits for its claims before they are reported as missing. Claims are watched separately from
/// pods, so they may arrive some milliseconds later although they were created first.
const CLAIMS_LATE_MAX: Duration = Duration::from_secs(1);

/// How often a pod's claims are written without a back-off. A provisioner that fails undoes each such write.
const PROMPT_CLAIM_WRITES: u32 = 8;

/// The state of a pod in the queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// Ready to be scheduled. The number keeps the order within a priority.
    Active(u64),
    BackOff(Duration),
    /// Rejected by these filters. Waits for an event that may help, or until this time.
    Unschedulable {
        failed: FilterSet,
        until: Duration,
    },
    /// Its decision is being written.
    InProgress,
}

#[derive(Debug)]
struct Entry {
    priority: i32,
    state: State,
    /// Number of failed attempts.
    attempts: u32,
    tried: Duration,
    /// Something it needs is in progress, so there is no back-off once that is done.
    is_expected: bool,
    /// It has already waited for its claims to arrive.
    has_waited_for_claims: bool,
    claim_writes: u32,
    claim_back_off: BackOff,
}

/// Bounded by the number of waiting pods.
#[derive(Debug, Default)]
pub struct SchedulingQueue {
    entries: BTreeMap<PodKey, Entry>,
    /// Sorted by priority, highest first, then by arrival.
    active: BTreeSet<(Reverse<i32>, u64, PodKey)>,
    timed: BTreeSet<(Duration, PodKey)>,
    unschedulable: BTreeSet<PodKey>,
    next_turn: u64,
}

fn back_off(attempts: u32) -> Duration {
    back_off::exponential(BACK_OFF_FIRST, attempts.saturating_sub(1), BACK_OFF_LAST)
}

impl SchedulingQueue {
    /// Adds a new or changed pod, ready to be scheduled.
    pub fn add(&mut self, key: &PodKey, priority: i32) {
        let before = self.entries.get(key);
        let attempts = before.map_or(0, |entry| entry.attempts);
        let tried = before.map_or(Duration::ZERO, |entry| entry.tried);
        let has_waited_for_claims = before.is_some_and(|entry| entry.has_waited_for_claims);
        self.remove(key);
        self.entries.insert(
            key.clone(),
            Entry {
                priority,
                state: State::InProgress,
                attempts,
                tried,
                is_expected: false,
                has_waited_for_claims,
                claim_writes: 0,
                claim_back_off: BackOff::default(),
            },
        );
        self.activate(key);
    }

    pub fn remove(&mut self, key: &PodKey) {
        self.remove_from_state(key);
        self.entries.remove(key);
    }

    fn remove_from_state(&mut self, key: &PodKey) {
        let Some(entry) = self.entries.get_mut(key) else {
            return;
        };
        match entry.state {
            State::Active(turn) => {
                self.active
                    .remove(&(Reverse(entry.priority), turn, key.clone()));
            }
            State::BackOff(at) => {
                self.timed.remove(&(at, key.clone()));
            }
            State::Unschedulable { until, .. } => {
                self.timed.remove(&(until, key.clone()));
                self.unschedulable.remove(key);
            }
            State::InProgress => {}
        }
        entry.state = State::InProgress;
    }

    fn activate(&mut self, key: &PodKey) {
        self.remove_from_state(key);
        let turn = self.next_turn;
        if let Some(entry) = self.entries.get_mut(key) {
            self.next_turn += 1;
            entry.state = State::Active(turn);
            self.active
                .insert((Reverse(entry.priority), turn, key.clone()));
        }
    }

    fn delay(&mut self, key: &PodKey, at: Duration) {
        self.remove_from_state(key);
        if let Some(entry) = self.entries.get_mut(key) {
            entry.state = State::BackOff(at);
            self.timed.insert((at, key.clone()));
        }
    }

    /// Takes the next pod. It stays in the queue as in progress until the caller reports the result.
    pub fn take(&mut self) -> Option<PodKey> {
        let (_, _, key) = self.active.pop_first()?;
        if let Some(entry) = self.entries.get_mut(&key) {
            entry.state = State::InProgress;
        }
        Some(key)
    }

    /// The pod is unschedulable. `is_expected`: something it needs is in progress, so the attempt does not count as
    /// failed.
    pub fn add_unschedulable(
        &mut self,
        key: &PodKey,
        failed: FilterSet,
        is_expected: bool,
        now: Duration,
    ) {
        self.park_until(key, failed, is_expected, now, now + UNSCHEDULABLE_MAX);
    }

    /// The pod's claims are being written. An event about them requeues it, unless that has often been in vain.
    pub fn await_claim_writes(&mut self, key: &PodKey, now: Duration) {
        let Some(entry) = self.entries.get_mut(key) else {
            return;
        };
        if entry.claim_writes < PROMPT_CLAIM_WRITES {
            entry.claim_writes += 1;
            self.add_unschedulable(key, FilterSet::VOLUMES, true, now);
        } else {
            let pause = entry
                .claim_back_off
                .next_between(BACK_OFF_FIRST, UNSCHEDULABLE_MAX);
            self.delay(key, now + pause);
        }
    }

    /// Lets a new pod wait for claims that may arrive soon. Returns false if it has already waited or was already
    /// tried.
    pub fn await_claims(&mut self, key: &PodKey, now: Duration) -> bool {
        let Some(entry) = self.entries.get_mut(key) else {
            return false;
        };
        if entry.has_waited_for_claims || entry.attempts > 0 {
            return false;
        }
        entry.has_waited_for_claims = true;
        self.park_until(key, FilterSet::VOLUMES, true, now, now + CLAIMS_LATE_MAX);
        true
    }

    fn park_until(
        &mut self,
        key: &PodKey,
        failed: FilterSet,
        is_expected: bool,
        now: Duration,
        until: Duration,
    ) {
        self.remove_from_state(key);
        let Some(entry) = self.entries.get_mut(key) else {
            return;
        };
        if !is_expected {
            entry.attempts = entry.attempts.saturating_add(1);
        }
        entry.is_expected = is_expected;
        entry.tried = now;
        entry.state = State::Unschedulable { failed, until };
        self.timed.insert((until, key.clone()));
        self.unschedulable.insert(key.clone());
    }

    /// A write failed: retries the pod after a back-off, regardless of events.
    pub fn retry_later(&mut self, key: &PodKey, now: Duration) {
        let Some(entry) = self.entries.get_mut(key) else {
            return;
        };
        entry.attempts = entry.attempts.saturating_add(1);
        entry.tried = now;
        entry.is_expected = false;
        let at = now + back_off(entry.attempts);
        self.delay(key, at);
    }

    /// Makes a pod that is in progress ready again at once.
    pub fn resume(&mut self, key: &PodKey) {
        if self
            .entries
            .get(key)
            .is_some_and(|e| e.state == State::InProgress)
        {
            self.activate(key);
        }
    }

    /// Unschedulable pods and the filters that rejected them.
    pub fn parked(&self) -> impl Iterator<Item = (&PodKey, FilterSet)> {
        self.unschedulable.iter().filter_map(|key| {
            let State::Unschedulable { failed, .. } = self.entries.get(key)?.state else {
                return None;
            };
            Some((key, failed))
        })
    }

    /// An event may help an unschedulable pod: retries it after the rest of its back-off.
    pub fn requeue(&mut self, key: &PodKey, now: Duration) {
        let Some(entry) = self.entries.get(key) else {
            return;
        };
        if !matches!(entry.state, State::Unschedulable { .. }) {
            return;
        }
        let ready = entry.tried + back_off(entry.attempts);
        if entry.is_expected || ready <= now {
            self.activate(key);
        } else {
            self.delay(key, ready);
        }
    }

    /// When `activate_due` has something to do.
    pub fn next_due(&self) -> Option<Duration> {
        self.timed.first().map(|(at, _)| *at)
    }

    /// Makes pods ready whose time has come.
    pub fn activate_due(&mut self, now: Duration) {
        while let Some((at, key)) = self.timed.first().cloned() {
            if at > now {
                return;
            }
            self.activate(&key);
            // The pod may have left the queue.
            self.timed.remove(&(at, key));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn key(name: &str) -> PodKey {
        ("n".to_owned(), name.to_owned())
    }

    #[test]
    fn higher_priority_first_then_who_came_first() {
        let mut queue = SchedulingQueue::default();
        for (name, priority) in [("b", 0), ("a", 0), ("high", 9), ("gone", 9)] {
            queue.add(&key(name), priority);
        }
        queue.remove(&key("gone"));
        let order: Vec<String> = std::iter::from_fn(|| queue.take()).map(|k| k.1).collect();
        assert_eq!(order, ["high", "b", "a"]);
    }

    #[test]
    fn requeued_pods_wait_for_the_rest_of_their_back_off() {
        let mut queue = SchedulingQueue::default();
        queue.add(&key("a"), 0);
        let mut now = SECOND;
        for wait in [1, 2, 4, 8, 10, 10] {
            assert_eq!(queue.take(), Some(key("a")));
            queue.add_unschedulable(&key("a"), FilterSet::RESOURCES, false, now);
            assert_eq!(
                queue.parked().next(),
                Some((&key("a"), FilterSet::RESOURCES))
            );
            queue.requeue(&key("a"), now);
            assert_eq!(queue.next_due(), Some(now + SECOND * wait));
            queue.activate_due(now);
            assert_eq!(queue.take(), None);
            now += SECOND * wait;
            queue.activate_due(now);
        }
        assert_eq!(queue.take(), Some(key("a")));
        queue.add_unschedulable(&key("a"), FilterSet::RESOURCES, false, now);
        queue.requeue(&key("a"), now + SECOND * 11);
        assert_eq!(queue.take(), Some(key("a")), "its back-off has ended");
    }

    #[test]
    fn expected_waits_have_no_back_off() {
        let mut queue = SchedulingQueue::default();
        queue.add(&key("a"), 0);
        queue.take();
        queue.add_unschedulable(&key("a"), FilterSet::VOLUMES, true, SECOND);
        queue.requeue(&key("a"), SECOND);
        assert_eq!(queue.take(), Some(key("a")));
    }

    #[test]
    fn a_new_pod_waits_for_its_claims_once() {
        let mut queue = SchedulingQueue::default();
        queue.add(&key("a"), 0);
        queue.take();
        assert!(queue.await_claims(&key("a"), SECOND));
        queue.activate_due(SECOND);
        assert_eq!(queue.take(), None);
        queue.requeue(&key("a"), SECOND);
        assert_eq!(queue.take(), Some(key("a")), "its claim has arrived");
        assert!(!queue.await_claims(&key("a"), SECOND));

        queue.add(&key("b"), 0);
        queue.take();
        assert!(queue.await_claims(&key("b"), SECOND));
        queue.activate_due(SECOND + CLAIMS_LATE_MAX);
        assert_eq!(queue.take(), Some(key("b")), "its claim did not arrive");
    }

    #[test]
    fn unschedulable_pods_are_retried_after_five_minutes() {
        let mut queue = SchedulingQueue::default();
        queue.add(&key("a"), 0);
        queue.take();
        queue.add_unschedulable(&key("a"), FilterSet::RESOURCES, false, SECOND);
        queue.activate_due(UNSCHEDULABLE_MAX);
        assert_eq!(queue.take(), None);
        queue.activate_due(UNSCHEDULABLE_MAX + SECOND);
        assert_eq!((queue.take(), queue.next_due()), (Some(key("a")), None));
    }

    #[test]
    fn events_do_not_shorten_the_back_off_after_a_failed_write() {
        let mut queue = SchedulingQueue::default();
        queue.add(&key("a"), 0);
        queue.take();
        queue.retry_later(&key("a"), SECOND);
        queue.requeue(&key("a"), SECOND);
        queue.resume(&key("a"));
        assert_eq!(queue.take(), None);
        queue.activate_due(SECOND * 2);
        assert_eq!(queue.take(), Some(key("a")));
        queue.resume(&key("a"));
        assert_eq!(queue.take(), Some(key("a")), "it was in progress");
    }

    #[test]
    fn claims_that_are_written_in_vain_back_off() {
        let mut queue = SchedulingQueue::default();
        queue.add(&key("a"), 0);
        let mut writes = 0;
        for now in (0..3600).map(Duration::from_secs) {
            queue.activate_due(now);
            if let Some(pod) = queue.take() {
                writes += 1;
                queue.await_claim_writes(&pod, now);
                queue.requeue(&pod, now);
            }
        }
        assert_eq!(writes, 28);
    }
}
