//! A cache for the upstream resolvers' answers, limited by size. Pure: the time is an argument.
//!
//! It has two generations. Every used entry moves to the young one; when that reaches half the size limit, the old one
//! is dropped and the young one takes its place. This approximates least-recently-used eviction without a list.

use super::stored_answer::StoredAnswer;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Overhead of an entry: the map's slot, two allocations, a reference count.
const ENTRY_BYTES: usize = 160;
/// How long expired answers may be used while no resolver answers. RFC 8767, section 5, suggests one to three days. A
/// boat thus keeps its names while it is offline.
const STALE_MAX: Duration = Duration::from_hours(24);

/// A question in lower case, and the flags that change its answer.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Key {
    /// Name, type and class in wire format.
    pub question: Box<[u8]>,
    pub dnssec: bool,
    pub checking_disabled: bool,
}

#[derive(Debug, Clone)]
struct Entry {
    answer: Arc<StoredAnswer>,
    read: Instant,
}

/// A cached answer and its age.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CachedAnswer {
    pub answer: Arc<StoredAnswer>,
    pub age_s: u32,
}

#[derive(Debug, Default)]
struct Generation {
    entries: HashMap<Key, Entry>,
    bytes: usize,
}

#[derive(Debug)]
pub struct Cache {
    bytes_max: usize,
    young: Generation,
    old: Generation,
}

impl Cache {
    pub fn new(bytes_max: usize) -> Cache {
        Cache {
            bytes_max,
            young: Generation::default(),
            old: Generation::default(),
        }
    }

    pub fn put(&mut self, key: Key, answer: Arc<StoredAnswer>, now: Instant) {
        if answer.ttl_s > 0 {
            self.insert(key, Entry { answer, read: now });
        }
    }

    fn insert(&mut self, key: Key, entry: Entry) {
        let bytes = ENTRY_BYTES + key.question.len() + entry.answer.bytes_len();
        if bytes > self.bytes_max / 2 {
            return;
        }
        if self.young.bytes + bytes > self.bytes_max / 2 {
            self.old = std::mem::take(&mut self.young);
        }
        // A replaced entry stays counted until its generation is dropped, so the sum is never too small.
        self.young.bytes += bytes;
        self.young.entries.insert(key, entry);
    }

    /// An answer that has not expired.
    pub fn get(&mut self, key: &Key, now: Instant) -> Option<CachedAnswer> {
        self.get_stale(key, now)
            .filter(|found| found.age_s < found.answer.ttl_s)
    }

    /// An answer that may have expired.
    pub fn get_stale(&mut self, key: &Key, now: Instant) -> Option<CachedAnswer> {
        let young = self.young.entries.get(key).cloned();
        let entry = if let Some(entry) = young {
            entry
        } else {
            let (key, entry) = self.old.entries.remove_entry(key)?;
            self.insert(key, entry.clone());
            entry
        };
        let age = now.saturating_duration_since(entry.read);
        (age < STALE_MAX).then_some(CachedAnswer {
            answer: entry.answer,
            age_s: age.as_secs() as u32,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: u32) -> Key {
        Key {
            question: number.to_be_bytes().into(),
            dnssec: false,
            checking_disabled: false,
        }
    }

    /// An address for `a.` with a TTL of one minute.
    fn answer() -> Arc<StoredAnswer> {
        let question = [1, b'a', 0, 0, 1, 0, 1];
        let mut message = vec![0, 1, 0x81, 0x80, 0, 1, 0, 1, 0, 0, 0, 0];
        message.extend(question);
        message.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4, 10, 0, 0, 1]);
        Arc::new(StoredAnswer::read(&message, &question).unwrap())
    }

    #[test]
    fn answers_expire() {
        let mut cache = Cache::new(10_000);
        let start = Instant::now();
        cache.put(key(1), answer(), start);
        let at = |seconds| start + Duration::from_secs(seconds);
        assert_eq!(cache.get(&key(1), at(59)).unwrap().age_s, 59);
        assert_eq!(cache.get(&key(1), at(60)), None);
        assert!(cache.get_stale(&key(1), at(60)).is_some());
        assert_eq!(cache.get_stale(&key(1), at(24 * 3600)), None);
        assert_eq!(cache.get(&key(2), start), None);
    }

    #[test]
    fn evicts_unused_entries_above_the_limit() {
        let mut cache = Cache::new(20_000);
        let now = Instant::now();
        cache.put(key(0), answer(), now);
        for number in 1..10_000 {
            cache.put(key(number), answer(), now);
            assert!(cache.get(&key(0), now).is_some(), "{number}");
            assert!(cache.young.bytes + cache.old.bytes <= 20_000);
        }
        assert_eq!(cache.get(&key(1), now), None);
        assert!(cache.young.entries.len() + cache.old.entries.len() < 100);
    }
}
