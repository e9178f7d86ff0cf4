//! A slow pass over all regions. It closes those that are no longer written and, as a scrub, verifies the others.

use super::regions::{Disk, EMPTY, Entry};
use super::{Links, Replica};
use std::io;
use std::time::Duration;

/// Opening a region again costs a read and a sync, so one that is written every few minutes stays open.
const CLOSE_AFTER: Duration = Duration::from_mins(5);
/// The first scrub comes early, because boards may be switched off every day.
const FIRST_SCRUB: Duration = Duration::from_hours(1);
const SCRUB_INTERVAL: Duration = Duration::from_hours(7 * 24);
/// After each region that was read: at most 4 MiB a second, a fifth of a slow card.
const PAUSE: Duration = Duration::from_millis(250);
/// The work of one step, in entries. A region of zeros is not on the card, but reading it takes time.
const STEP_COST_MAX: u64 = 1024;
const EMPTY_REGION_COST: u64 = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Closing,
    Scrub,
    /// A person waits for it: it has no pauses, and closes all regions.
    Requested,
}

pub struct Sweep {
    close_at: Option<Duration>,
    scrub_at: Duration,
    /// With its next region, and the time for that.
    running: Option<(Kind, u64, Duration)>,
}

impl Sweep {
    pub fn new(now: Duration) -> Sweep {
        Sweep {
            close_at: Some(now + CLOSE_AFTER),
            scrub_at: now + FIRST_SCRUB,
            running: None,
        }
    }

    pub fn written(&mut self, now: Duration) {
        self.close_at.get_or_insert(now + CLOSE_AFTER);
    }

    pub fn scrub_now(&mut self, now: Duration) {
        self.running = Some((Kind::Requested, 0, now));
    }
}

impl<D: Disk> Replica<D> {
    /// Returns the time of the next step.
    pub(super) fn advance_sweep(
        &mut self,
        links: &mut impl Links,
        now: Duration,
    ) -> io::Result<Duration> {
        let sweep = &mut self.sweep;
        let (kind, mut region) = match sweep.running {
            Some((_, _, at)) if now < at || self.repair.is_some() => return Ok(at),
            Some((kind, region, _)) => (kind, region),
            None if now >= sweep.scrub_at => {
                sweep.scrub_at = now + SCRUB_INTERVAL;
                (Kind::Scrub, 0)
            }
            None if sweep.close_at.take_if(|at| now >= *at).is_some() => (Kind::Closing, 0),
            None => return Ok(sweep.close_at.unwrap_or(sweep.scrub_at).min(sweep.scrub_at)),
        };
        let (mut cost, mut has_read) = (0, false);
        while region < self.region_count() && cost < STEP_COST_MAX && !has_read {
            match self.regions.entry(region)? {
                Entry::Open
                    if kind != Kind::Requested
                        && self
                            .regions
                            .written_at(region)
                            .is_some_and(|at| now < at + CLOSE_AFTER) =>
                {
                    self.sweep.written(now);
                }
                Entry::Open => {
                    self.regions.close(region)?;
                    has_read = true;
                }
                _ if kind == Kind::Closing => {}
                entry => {
                    cost += EMPTY_REGION_COST;
                    has_read = entry != Entry::Closed(EMPTY);
                    if let Entry::Damaged(checksum) = self.regions.verify(region)? {
                        self.found_damage(region, checksum, links, now);
                        has_read = true;
                    }
                }
            }
            (region, cost) = (region + 1, cost + 1);
        }
        let next = if has_read && kind != Kind::Requested {
            now + PAUSE
        } else {
            now
        };
        self.sweep.running = (region < self.region_count()).then_some((kind, region, next));
        Ok(next)
    }
}
