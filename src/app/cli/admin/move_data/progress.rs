//! Shows how far a long copy has come.

use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_secs(5);

pub struct Meter {
    step: &'static str,
    total: u64,
    done: u64,
    shown: Instant,
}

impl Meter {
    pub fn new(step: &'static str, total: u64) -> Meter {
        eprintln!("{step} up to {} MiB.", total >> 20);
        Meter {
            step,
            total,
            done: 0,
            shown: Instant::now(),
        }
    }

    pub fn add(&mut self, bytes: u64) {
        self.done += bytes;
        if self.shown.elapsed() >= INTERVAL {
            self.shown = Instant::now();
            eprintln!(
                "{}: {} of {} MiB",
                self.step,
                self.done >> 20,
                self.total.max(self.done) >> 20
            );
        }
    }

    pub fn done(&self) -> u64 {
        self.done
    }
}
