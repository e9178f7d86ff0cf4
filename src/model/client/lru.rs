//! A small map that forgets its least recently used entry. It stores only hashes of the keys, which may be long texts.

use std::collections::VecDeque;
use std::hash::{BuildHasher, Hash, RandomState};

#[derive(Default)]
pub struct Lru<V, const CAPACITY: usize> {
    hasher: RandomState,
    /// The most recently used entry comes first.
    entries: VecDeque<(u64, V)>,
}

impl<V: Default, const CAPACITY: usize> Lru<V, CAPACITY> {
    /// Calls `change` with the key's value, which is the default for an unknown key.
    pub fn update<R>(&mut self, key: impl Hash, change: impl FnOnce(&mut V) -> R) -> R {
        let hash = self.hasher.hash_one(key);
        let position = self.entries.iter().position(|(known, _)| *known == hash);
        let (_, mut value) = position
            .and_then(|at| self.entries.remove(at))
            .unwrap_or_default();

        let result = change(&mut value);
        self.entries.truncate(CAPACITY - 1);
        self.entries.push_front((hash, value));
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_recently_used_key_is_forgotten() {
        let mut seen = Lru::<bool, 2>::default();
        let known = ["a", "b", "a", "c", "a", "b"]
            .map(|key| seen.update(key, |seen| std::mem::replace(seen, true)));
        assert_eq!(known, [false, false, true, false, true, false]);
    }
}
