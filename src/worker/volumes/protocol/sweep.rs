//! A slow pass over all regions. It closes those that are no longer written and, as a scrub, verifies the others
//! and then compares the copies.

use super::disk::Disk;
use super::entries::{EMPTY, RegionEntry};
use super::{Links, Peer, Replica};
use std::io;
use std::time::Duration;

/// Opening a region again costs a read and a sync, so one that is written every few minutes stays open.
const CLOSE_AFTER: Duration = Duration::from_mins(5);
/// After an unmount, unless the next pod writes again. Closed regions leave no doubt after a power cut.
const CLOSE_AFTER_UNMOUNT: Duration = Duration::from_secs(10);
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
    /// Regions that were last written before this are closed, however young.
    unmounted_at: Option<Duration>,
    scrub_at: Duration,
    /// With its next region, and the time for that.
    running: Option<(Kind, u64, Duration)>,
    finished_scrubs: u64,
}

impl Sweep {
    pub fn new(now: Duration) -> Sweep {
        Sweep {
            close_at: Some(now + CLOSE_AFTER),
            unmounted_at: None,
            scrub_at: now + FIRST_SCRUB,
            running: None,
            finished_scrubs: 0,
        }
    }

    pub fn written(&mut self, now: Duration) {
        self.close_at.get_or_insert(now + CLOSE_AFTER);
    }

    pub fn close_soon(&mut self, now: Duration) {
        self.unmounted_at = Some(now);
        self.close_at = Some(now + CLOSE_AFTER_UNMOUNT);
    }

    fn is_in_use(&self, written_at: Duration, now: Duration) -> bool {
        now < written_at + CLOSE_AFTER && Some(written_at) > self.unmounted_at
    }

    pub fn scrub_now(&mut self, now: Duration) {
        self.running = Some((Kind::Requested, 0, now));
    }
}

impl<D: Disk> Replica<D> {
    pub fn finished_scrubs(&self) -> u64 {
        self.sweep.finished_scrubs
    }

    /// Whether a scrub runs, or should have begun.
    pub fn is_scrub_due(&self, now: Duration) -> bool {
        now >= self.sweep.scrub_at || matches!(self.sweep.running, Some((Kind::Scrub, ..)))
    }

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
            let written_at = self.regions.written_at(region);
            let is_in_use = written_at.is_some_and(|at| self.sweep.is_in_use(at, now));
            let check = match self.regions.entry(region)? {
                RegionEntry::Open if is_in_use && kind != Kind::Requested => {
                    self.sweep.written(now);
                    has_read = kind == Kind::Scrub;
                    has_read.then(|| self.regions.check(region)).transpose()?
                }
                RegionEntry::Open => {
                    has_read = true;
                    Some(self.regions.close(region)?)
                }
                _ if kind == Kind::Closing => None,
                entry => {
                    cost += EMPTY_REGION_COST;
                    has_read = entry != RegionEntry::Closed(EMPTY);
                    Some(self.regions.check(region)?)
                }
            };
            if check.is_some_and(|check| !check.is_good()) {
                self.found_damage(region, links);
                has_read = true;
            }
            (region, cost) = (region + 1, cost + 1);
        }
        let next = if has_read && kind != Kind::Requested {
            now + PAUSE
        } else {
            now
        };
        self.sweep.running = (region < self.region_count()).then_some((kind, region, next));

        if self.sweep.running.is_none() && kind != Kind::Closing {
            self.sweep.finished_scrubs += 1;
            for session in self.peers.values_mut().filter_map(Peer::session_mut) {
                session.compare_again();
            }
        }
        Ok(next)
    }
}
