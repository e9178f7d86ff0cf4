//! When the record goes to the card. It counts the node's running time, and outlasts its processes.
//!
//! With 40 workloads, the regular writes take up to 0.75 MB a day, and urgent ones may add 0.17 MB.

use serde::{Deserialize, Serialize};

const REGULAR_INTERVAL_SECONDS: u64 = 6 * 3600;
/// After a power cut the interval starts here, and doubles. A board that never runs for six hours would otherwise keep nothing.
const FIRST_INTERVAL_SECONDS: u64 = 3600;
/// A card that has refused a write is left alone for this long.
const RETRY_SECONDS: u64 = 10 * 60;
/// A token bucket for urgent writes.
const BYTES_A_SECOND: u64 = 2;
const BURST_BYTES: u64 = 160_000;
/// Other news leave this much of the burst to exits.
const EXIT_RESERVE_BYTES: u64 = 70_000;
/// What ext4 writes besides the content when a file is overwritten.
const OVERHEAD_BYTES: u64 = 16 << 10;

/// Why the events should not wait for the regular write.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Urgency {
    #[default]
    None,
    News,
    Exit,
    /// The card must say that the node runs, or a power cut would look like a shutdown.
    Start,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Schedule {
    seconds_since_regular: u64,
    /// Set while the interval is shorter than the regular one.
    short_interval_seconds: Option<u64>,
    seconds_until_retry: u64,
    /// The cost of the urgent writes that the bucket has not refilled yet.
    spent_bytes: u64,
    pub urgency: Urgency,
}

/// What writing a file of this size costs the card.
pub fn cost(file_bytes: usize) -> u64 {
    (file_bytes as u64).next_multiple_of(4096) + OVERHEAD_BYTES
}

impl Schedule {
    pub fn advance(&mut self, seconds: u64) {
        self.seconds_since_regular = self.seconds_since_regular.saturating_add(seconds);
        self.seconds_until_retry = self.seconds_until_retry.saturating_sub(seconds);
        self.spent_bytes =
            (self.spent_bytes).saturating_sub(seconds.saturating_mul(BYTES_A_SECOND));
    }

    pub fn may_write(&self) -> bool {
        self.seconds_until_retry == 0
    }

    pub fn is_regular_due(&self) -> bool {
        self.seconds_since_regular
            >= self
                .short_interval_seconds
                .unwrap_or(REGULAR_INTERVAL_SECONDS)
    }

    pub fn expect_power_cuts(&mut self) {
        self.short_interval_seconds = Some(FIRST_INTERVAL_SECONDS);
    }

    /// Takes the cost of an urgent write from the bucket. Returns whether that write may happen now.
    pub fn admit_urgent(&mut self, file_bytes: usize) -> bool {
        let spent = self.spent_bytes.saturating_add(cost(file_bytes));
        let is_admitted = match self.urgency {
            Urgency::None => false,
            Urgency::News => spent <= BURST_BYTES - EXIT_RESERVE_BYTES,
            Urgency::Exit => spent <= BURST_BYTES,
            // Starts are rare, and must leave the bucket to the exits that follow them.
            Urgency::Start => return true,
        };
        if is_admitted {
            self.spent_bytes = spent;
        }
        is_admitted
    }

    pub fn note_regular(&mut self) {
        self.seconds_since_regular = 0;
        let doubled = (self.short_interval_seconds).map(|seconds| seconds.saturating_mul(2));
        self.short_interval_seconds = doubled.filter(|seconds| *seconds < REGULAR_INTERVAL_SECONDS);
    }

    pub fn note_failure(&mut self) {
        self.seconds_until_retry = RETRY_SECONDS;
        self.seconds_since_regular = REGULAR_INTERVAL_SECONDS;
    }
}
