//! A work queue like client-go's: each key is queued once, can be delayed, and is retried with back-off after failures.

use coracle_host::back_off;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// client-go starts at 5 ms; on a small board 125 ms is soon enough.
const BACK_OFF_FIRST: Duration = Duration::from_millis(125);
/// A longer back-off would only delay recovery after the fault is fixed.
const BACK_OFF_LAST: Duration = Duration::from_secs(30);

#[derive(Debug)]
struct Entry {
    at: Instant,
    failures: u32,
    /// `running`: taken and not done. `again`: added while running.
    running: bool,
    again: bool,
}

/// Bounded by the number of keys: each is in the queue at most once, and leaves when its work is done.
#[derive(Debug)]
pub struct WorkQueue<K> {
    entries: BTreeMap<K, Entry>,
    /// Keys that are not being worked on, by due time.
    waiting: BTreeSet<(Instant, K)>,
}

impl<K> Default for WorkQueue<K> {
    fn default() -> WorkQueue<K> {
        WorkQueue {
            entries: BTreeMap::new(),
            waiting: BTreeSet::new(),
        }
    }
}

impl<K: Ord + Clone> WorkQueue<K> {
    /// Adds `key`, due now.
    #[cfg(test)]
    pub fn add(&mut self, key: K, now: Instant) {
        self.add_at(key, now);
    }

    /// Adds `key`, due at `at` or earlier if it was added with an earlier time. Ends a back-off. Returns whether the key
    /// was not waiting already.
    pub fn add_at(&mut self, key: K, at: Instant) -> bool {
        match self.entries.get_mut(&key) {
            Some(entry) if entry.running => {
                let is_new = !entry.again;
                entry.at = if is_new { at } else { entry.at.min(at) };
                entry.again = true;
                is_new
            }
            Some(entry) => {
                if at < entry.at {
                    self.waiting.remove(&(entry.at, key.clone()));
                    entry.at = at;
                    self.waiting.insert((at, key));
                }
                false
            }
            None => {
                self.waiting.insert((at, key.clone()));
                let entry = Entry {
                    at,
                    failures: 0,
                    running: false,
                    again: false,
                };
                self.entries.insert(key, entry);
                true
            }
        }
    }

    /// Takes the key that has been due longest.
    #[cfg(test)]
    pub fn take(&mut self, now: Instant) -> Option<K> {
        self.take_due(now).map(|(key, _)| key)
    }

    /// Takes the key that has been due longest, and returns for how long.
    pub fn take_due(&mut self, now: Instant) -> Option<(K, Duration)> {
        if self.waiting.first()?.0 > now {
            return None;
        }
        let (due, key) = self.waiting.pop_first()?;
        if let Some(entry) = self.entries.get_mut(&key) {
            entry.running = true;
        }
        Some((key, now - due))
    }

    /// When the next key is due.
    pub fn next_due(&self) -> Option<Instant> {
        self.waiting.first().map(|(at, _)| *at)
    }

    /// Marks the key's work as done.
    pub fn done(&mut self, key: &K) {
        if let Some(entry) = self.entries.remove(key)
            && entry.again
        {
            self.add_at(key.clone(), entry.at);
        }
    }

    /// The key's work failed or has to wait: retry after a back-off, or earlier if the key is added again.
    pub fn retry_later(&mut self, key: &K, now: Instant) {
        if let Some(entry) = self.entries.get_mut(key) {
            let wait = back_off::exponential(BACK_OFF_FIRST, entry.failures, BACK_OFF_LAST);
            entry.failures = entry.failures.saturating_add(1);
            let at = now + wait;
            entry.at = if entry.again { entry.at.min(at) } else { at };
            entry.running = false;
            entry.again = false;
            self.waiting.insert((entry.at, key.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_taken_again_if_added_while_running() {
        let now = Instant::now();
        let mut queue = WorkQueue::default();
        queue.add("a", now);
        queue.add("a", now);
        assert_eq!(queue.take(now), Some("a"));
        assert_eq!(queue.take(now), None);
        queue.add("a", now);
        queue.done(&"a");
        assert_eq!(queue.take(now), Some("a"));
        queue.done(&"a");
        assert_eq!((queue.take(now), queue.next_due()), (None, None));
    }

    #[test]
    fn back_off_grows_and_a_change_ends_it() {
        let now = Instant::now();
        let mut queue = WorkQueue::default();
        queue.add("a", now);
        let mut waits = Vec::new();
        let mut at = now;
        for _ in 0..12 {
            queue.take(at);
            queue.retry_later(&"a", at);
            let wake = queue.next_due().unwrap_or(at);
            waits.push(wake - at);
            at = wake;
        }
        assert!(waits.is_sorted());
        assert_eq!(waits.last(), Some(&BACK_OFF_LAST));
        queue.take(at);
        queue.retry_later(&"a", at);
        assert_eq!(queue.take(at), None);
        queue.add("a", at);
        assert_eq!(queue.take(at), Some("a"));
    }

    #[test]
    fn the_earlier_of_two_times_counts() {
        let now = Instant::now();
        let soon = now + Duration::from_secs(1);
        let late = now + Duration::from_secs(9);
        let mut queue = WorkQueue::default();
        queue.add_at("a", late);
        queue.add_at("a", soon);
        queue.add_at("a", late);
        assert_eq!((queue.take(now), queue.next_due()), (None, Some(soon)));
        assert_eq!(queue.take(soon), Some("a"));
        queue.add_at("a", late);
        queue.done(&"a");
        assert_eq!(queue.next_due(), Some(late));
    }
}
