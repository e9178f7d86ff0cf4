//! Interns equal values to save memory: pods of one template differ in little but their names.

use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;

/// Values remembered. A lookup compares with each; most comparisons end at the first field.
const RECENT_MAX: usize = 128;

/// The most recent values; equal ones share an `Arc`. A value dropped here stays alive for those that hold it.
#[derive(Debug)]
pub struct Interner<T: ?Sized>(Mutex<VecDeque<Arc<T>>>);

impl<T: ?Sized> Default for Interner<T> {
    fn default() -> Interner<T> {
        Interner::new()
    }
}

impl<T: ?Sized> Interner<T> {
    pub const fn new() -> Interner<T> {
        Interner(Mutex::new(VecDeque::new()))
    }

    /// The value for which `is` returns true, or a new one.
    fn find_or_insert(&self, is: impl Fn(&T) -> bool, make: impl FnOnce() -> Arc<T>) -> Arc<T> {
        let mut recent = self.0.lock();
        if let Some(existing) = recent.iter().find(|known| is(known)) {
            return existing.clone();
        }
        let new = make();
        recent.push_front(new.clone());
        recent.truncate(RECENT_MAX);
        new
    }
}

impl<T: PartialEq> Interner<T> {
    pub fn intern(&self, value: T) -> Arc<T> {
        let value = Arc::new(value);
        self.find_or_insert(|existing| *existing == *value, || value.clone())
    }
}

impl Interner<str> {
    pub fn intern_str(&self, text: &str) -> Arc<str> {
        self.find_or_insert(|existing| existing == text, || text.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_values_are_one_until_they_are_forgotten() {
        static NUMBERS: Interner<usize> = Interner::new();
        static WORDS: Interner<str> = Interner::new();
        let first = NUMBERS.intern(7);
        assert!(Arc::ptr_eq(&first, &NUMBERS.intern(7)));
        assert!(!Arc::ptr_eq(&first, &NUMBERS.intern(8)));
        assert!(Arc::ptr_eq(&WORDS.intern_str("a"), &WORDS.intern_str("a")));
        for number in 0..2 * RECENT_MAX {
            assert_eq!(*NUMBERS.intern(100 + number), 100 + number);
        }
        assert!(!Arc::ptr_eq(&first, &NUMBERS.intern(7)));
        assert_eq!(*first, 7);
    }
}
