//! Each thread's current work, in a fixed record that may be mapped from a file.
//!
//! A thread holds a slot while it runs a work. Nested works append their notes to the slot's text.

use crate::faults::Cause;
use std::cell::Cell;
use std::sync::OnceLock;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicU8, AtomicU32, AtomicUsize};

/// More than the threads that are usually busy together. A thread that finds no slot works without a note.
const SLOTS: usize = 16;
/// Three nested notes with the longest names.
const TEXT_BYTES: usize = 2032;
/// Ends a note.
pub const END: char = '\x1e';

/// Any bytes are a valid record, and zeros an empty one.
#[repr(C)]
pub struct Record {
    /// The [`Cause`] of the process's end, if it could still write it.
    pub cause: AtomicU32,
    /// The slot of the thread that caused it, counted from 1.
    pub culprit: AtomicU32,
    turns: AtomicUsize,
    slots: [Slot; SLOTS],
}

#[repr(C, align(64))]
struct Slot {
    /// When it was taken, in the order of `turns`; 0: free.
    turn: AtomicUsize,
    length: AtomicUsize,
    text: [AtomicU8; TEXT_BYTES],
}

pub static RECORD: OnceLock<&'static Record> = OnceLock::new();

thread_local! {
    /// This thread's slot, counted from 1; 0: none. Signal handlers and the allocator read it.
    static HELD: Cell<usize> = const { Cell::new(0) };
    /// The length of the slot's text up to the end of the innermost scope's note.
    static SCOPE_END: Cell<usize> = const { Cell::new(0) };
}

pub fn held_slot() -> u32 {
    HELD.get() as u32
}

/// Keeps the first cause: a panic and a stack overflow end with an abort.
pub fn mark(cause: Cause, slot: u32) {
    if let Some(record) = RECORD.get()
        && record
            .cause
            .compare_exchange(0, cause as u32, Relaxed, Relaxed)
            .is_ok()
    {
        record.culprit.store(slot, Relaxed);
    }
}

fn own_slot() -> Option<&'static Slot> {
    RECORD.get()?.slots.get(HELD.get().checked_sub(1)?)
}

impl Slot {
    /// Replaces the text from `start` on, if the note fits. Returns the new length.
    fn write(&self, start: usize, note: &str) -> usize {
        self.length.store(start, Release);
        let Some(place) = self.text.get(start..start + note.len()) else {
            return start;
        };
        for (place, byte) in place.iter().zip(note.bytes()) {
            place.store(byte, Relaxed);
        }
        self.length.store(start + note.len(), Release);
        start + note.len()
    }

    fn read(&self) -> String {
        let text = self.text.iter().take(self.length.load(Acquire));
        let bytes: Vec<u8> = text.map(|byte| byte.load(Relaxed)).collect();
        String::from_utf8_lossy(&bytes).into_owned()
    }
}

impl Record {
    /// One that ends with the process.
    pub fn private() -> &'static Record {
        let slot = || Slot {
            turn: AtomicUsize::new(0),
            length: AtomicUsize::new(0),
            text: [const { AtomicU8::new(0) }; TEXT_BYTES],
        };
        Box::leak(Box::new(Record {
            cause: AtomicU32::new(0),
            culprit: AtomicU32::new(0),
            turns: AtomicUsize::new(0),
            slots: std::array::from_fn(|_| slot()),
        }))
    }

    /// The notes of the culprit.
    pub fn culprit_notes(&self) -> Option<String> {
        let index = (self.culprit.load(Relaxed) as usize).checked_sub(1)?;
        self.slots.get(index).map(Slot::read)
    }

    /// The notes of the thread that has been busy for the longest time.
    pub fn oldest_notes(&self) -> Option<String> {
        let busy = self
            .slots
            .iter()
            .filter(|slot| slot.turn.load(Relaxed) != 0);
        busy.min_by_key(|slot| slot.turn.load(Relaxed))
            .map(Slot::read)
    }

    pub fn clear(&self) {
        self.cause.store(0, Relaxed);
        self.culprit.store(0, Relaxed);
        for slot in &self.slots {
            slot.length.store(0, Relaxed);
            slot.turn.store(0, Relaxed);
        }
    }

    fn take_slot(&self) -> usize {
        let turn = self.turns.fetch_add(1, Relaxed).max(1);
        let take = |slot: &Slot| {
            slot.turn
                .compare_exchange(0, turn, Acquire, Relaxed)
                .is_ok()
        };
        self.slots
            .iter()
            .position(take)
            .map_or(0, |index| index + 1)
    }
}

/// Keeps a note in this thread's slot until it is dropped.
pub struct Scope {
    start: usize,
    /// It took the slot.
    is_outermost: bool,
}

impl Scope {
    pub fn enter(note: &str) -> Scope {
        let is_outermost = HELD.get() == 0;
        if is_outermost {
            HELD.set(RECORD.get().map_or(0, |record| record.take_slot()));
            #[cfg(target_os = "linux")]
            crate::runaway::begin();
        }
        let start = SCOPE_END.get();
        SCOPE_END.set(own_slot().map_or(start, |slot| slot.write(start, note)));
        Scope {
            start,
            is_outermost,
        }
    }
}

impl Drop for Scope {
    fn drop(&mut self) {
        SCOPE_END.set(self.start);
        let Some(slot) = own_slot() else { return };
        slot.length.store(self.start, Release);
        if self.is_outermost {
            #[cfg(target_os = "linux")]
            crate::runaway::end();
            HELD.set(0);
            slot.turn.store(0, Release);
        }
    }
}

/// Leaves a note until the next one is written or the enclosing scope ends.
pub fn leave(note: &str) {
    if let Some(slot) = own_slot() {
        slot.write(SCOPE_END.get(), note);
    }
}

/// This thread's notes, the outermost first.
pub fn current() -> String {
    own_slot().map_or_default(Slot::read)
}

/// The same without the one from [`leave`].
pub fn of_scopes() -> String {
    let notes = current();
    notes.get(..SCOPE_END.get()).unwrap_or_default().to_owned()
}
