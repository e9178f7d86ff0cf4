//! How often and how thoroughly a site dials, so that a day without its hub costs it less than 1 MB. No I/O.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

/// The pause between attempts is this fraction of the time without a stable link.
const RETRY_DIVISOR: u32 = 10;
/// Its jitter spreads the handshakes of all sites after a restart of the hub.
const RETRY_PAUSE_MIN: Duration = Duration::from_secs(3);
/// For a site whose attempts cost [`USUAL_BYTES`]. Dearer ones pause longer, in proportion.
pub const RETRY_PAUSE_MAX: Duration = Duration::from_mins(10);
const USUAL_BYTES: u32 = 3000;
/// Only the first attempt that gets no answer begins within this time.
const THOROUGH_FOR: Duration = Duration::from_secs(9);

/// Bytes in both directions, with IP headers, for the steps of a brief attempt.
#[derive(Clone, Copy)]
pub enum Cost {
    Lookup = 400,
    /// QUIC's first packet and the one that gives up, both padded, and TCP's repeated SYN.
    Address = 3000,
    Proxy = 2000,
    /// The rest of a handshake that is answered, and the first messages.
    Handshake = 6000,
    /// The probes for UDP, and a handshake over TCP.
    Tunnel = 7000,
}

#[derive(Default)]
pub struct Attempt {
    /// It tries one address of each IP family, and repeats no packet of QUIC.
    pub is_brief: bool,
    bytes: AtomicU32,
}

impl Attempt {
    pub fn after(outage: Duration) -> Attempt {
        Attempt {
            is_brief: outage >= THOROUGH_FOR,
            ..Attempt::default()
        }
    }

    pub fn charge(&self, cost: Cost) {
        self.bytes.fetch_add(cost as u32, Ordering::Relaxed);
    }

    /// The pause after this attempt, before jitter. All `servers` of the site dial, and share its link.
    pub fn pause(&self, outage: Duration, servers: u32) -> Duration {
        let mut pause = (outage / RETRY_DIVISOR).min(RETRY_PAUSE_MAX);
        if self.is_brief {
            pause =
                pause * servers * self.bytes.load(Ordering::Relaxed).max(USUAL_BYTES) / USUAL_BYTES;
        }
        pause.max(RETRY_PAUSE_MIN)
    }
}

#[cfg(test)]
mod tests {
    use super::Cost::{Address, Handshake, Lookup, Proxy, Tunnel};
    use super::*;
    use coracle_host::back_off::with_jitter;

    /// Without the first attempt, and with the mean jitter.
    fn bytes_of_a_day(costs: &[Cost], attempt_seconds: u64, servers: u32) -> u32 {
        let mut outage = THOROUGH_FOR;
        let mut bytes = 0;
        while outage < Duration::from_hours(24) {
            let attempt = Attempt::after(outage);
            for &cost in costs {
                attempt.charge(cost);
                bytes += servers * cost as u32;
            }

            outage += Duration::from_secs(attempt_seconds);
            outage += with_jitter(attempt.pause(outage, servers), 0.5);
        }
        bytes
    }

    #[test]
    fn a_day_without_the_hub_costs_less_than_a_megabyte() {
        for (case, costs, seconds) in [
            ("no answer", &[Lookup, Address][..], 8),
            (
                "both families and a proxy",
                &[Lookup, Address, Address, Proxy],
                8,
            ),
            ("a forwarder without a hub", &[Lookup, Address, Tunnel], 8),
            ("refused", &[Lookup, Address, Handshake], 0),
        ] {
            for servers in [1, 3, 5] {
                let bytes = bytes_of_a_day(costs, seconds, servers);
                assert!(bytes < 1_000_000, "{case}, {servers} servers: {bytes}");
            }
        }
    }
}
