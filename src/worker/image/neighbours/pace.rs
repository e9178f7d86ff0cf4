//! Keeps layers from delaying more urgent packets, such as those of pods: a sender slows down while the round trip to the
//! receiver is longer than usual, like LEDBAT (RFC 6817). No I/O.

use std::time::Duration;

/// How often the rate is adjusted.
pub const INTERVAL: Duration = Duration::from_millis(100);

/// Additional round trip that layers may cause.
const DELAY_MAX: Duration = Duration::from_millis(10);

/// Rates in bytes per second: at first, and at least. On slower links the connection's own congestion control decides.
const FIRST_RATE: f64 = 16e6;
const RATE_MIN: f64 = 1e6;

#[derive(Debug)]
pub struct Pace {
    /// The shortest round trip so far.
    shortest: Option<Duration>,
    rate: f64,
    /// Bytes since the last adjustment.
    sent: u64,
}

impl Pace {
    /// `round_trip` is that before the first byte.
    pub fn new(round_trip: Option<Duration>) -> Pace {
        Pace {
            shortest: round_trip,
            rate: FIRST_RATE,
            sent: 0,
        }
    }

    /// The time to wait after sending `bytes`.
    pub fn delay_after(&mut self, bytes: usize) -> Duration {
        self.sent += bytes as u64;
        Duration::from_secs_f64(bytes as f64 / self.rate)
    }

    /// Adjusts the rate, `elapsed` after the last time.
    pub fn adjust(&mut self, round_trip: Option<Duration>, elapsed: Duration) {
        let used = self.sent as f64 / elapsed.as_secs_f64().max(f64::EPSILON);
        self.sent = 0;
        let Some(round_trip) = round_trip else { return };
        let shortest = self
            .shortest
            .map_or(round_trip, |so_far| so_far.min(round_trip));
        self.shortest = Some(shortest);
        self.rate = if round_trip > shortest + DELAY_MAX {
            (used * 0.7).max(RATE_MIN)
        } else {
            // A rate that is not used says nothing about the link.
            (self.rate * 1.3).min(used * 2.0).max(self.rate)
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The rate after 10 s on a link of `capacity`, whose other traffic leaves `free` of it.
    fn settled(capacity: f64, free: f64) -> f64 {
        let mut pace = Pace::new(Some(Duration::from_millis(1)));
        let (mut queued, mut rate) = (0.0_f64, 0.0);
        for _ in 0..100 {
            let mut sent = 0.0;
            let mut time = 0.0;
            while time < INTERVAL.as_secs_f64() {
                time += pace.delay_after(10_000).as_secs_f64();
                sent += 10_000.0;
            }
            queued = (queued + sent - free * time).clamp(0.0, capacity / 10.0);
            let round_trip = Duration::from_secs_f64(0.001 + queued / capacity);
            pace.adjust(Some(round_trip), Duration::from_secs_f64(time));
            rate = sent / time;
        }
        rate
    }

    #[test]
    fn layers_use_what_others_leave() {
        for (capacity, free, least, most) in [
            (100e6, 100e6, 50e6, 150e6),
            (12e6, 12e6, 6e6, 18e6),
            (12e6, 3e6, 1e6, 5e6),
            (12e6, 0.0, 1e6, 1.1e6),
        ] {
            let rate = settled(capacity, free);
            assert!((least..=most).contains(&rate), "{rate} of {free} free");
        }
    }
}
