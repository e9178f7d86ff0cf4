//! Limits the memory of the compiled expressions of all policies and webhooks together. They take up to a hundred times the
//! bytes of their text.

use std::sync::atomic::{AtomicUsize, Ordering};

/// Enough for about 1.5 MB of typical expressions.
const BYTES_MAX: usize = 64 << 20;

static RESERVED: AtomicUsize = AtomicUsize::new(0);

/// The memory of one expression, until it is dropped.
#[derive(Debug)]
pub struct Reservation {
    bytes: usize,
    total: &'static AtomicUsize,
}

impl Reservation {
    pub fn new(bytes: usize) -> Result<Reservation, String> {
        Reservation::of(&RESERVED, bytes)
    }

    fn of(total: &'static AtomicUsize, bytes: usize) -> Result<Reservation, String> {
        let before = total.fetch_add(bytes, Ordering::Relaxed);
        let reservation = Reservation { bytes, total };
        if before + bytes > BYTES_MAX {
            return Err(format!(
                "the expressions of all admission policies and webhooks exceed the limit of {BYTES_MAX} bytes of memory"
            ));
        }
        Ok(reservation)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_returns_when_expressions_are_dropped() {
        static TOTAL: AtomicUsize = AtomicUsize::new(0);
        let all = Reservation::of(&TOTAL, BYTES_MAX).unwrap();
        assert!(Reservation::of(&TOTAL, 1).is_err());
        drop(all);
        assert!(Reservation::of(&TOTAL, BYTES_MAX).is_ok());
    }
}
