//! What one copy of a volume does. Time, messages and the record come in as arguments; the disk and the links are traits.
//!
//! The primary sends each write to the other copies, over one ordered link each. A new link begins with a comparison of
//! the histories, and then of all regions' checksums, so no copy has to remember what another one has missed.

mod assumptions;
mod catch_up;
mod damage;
mod disk;
mod entries;
mod message;
mod primary;
mod record;
mod regions;
mod safeguard;
mod secondary;
#[cfg(test)]
mod simulation;
mod stall;
mod state;
mod sweep;
#[cfg(test)]
mod tests;

pub use disk::{Disk, File};
pub use entries::initial_entry;
pub use message::{Message, fuzz_messages};
pub use state::{Disposition, State};

use catch_up::Session;
use coracle_replication::Record;
use damage::{Damage, Repair};
use message::Introduction;
use record::Reporting;
use regions::Regions;
use safeguard::Safeguard;
use secondary::Follower;
use stall::StallTimeout;
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;
use sweep::Sweep;

/// How long a flush waits for a copy without a link, as during a restart of its node process.
const GRACE: Duration = Duration::from_secs(2);

/// The links to the other copies. A link that fails is reported by [`Replica::disconnected`].
pub trait Links {
    fn send(&mut self, peer: &str, message: &Message, data: &[u8]);
    fn close(&mut self, peer: &str);
}

/// What became of a read or a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Done,
    /// A region is being repaired; try again after the next event.
    Busy,
    /// No copy that answers has these blocks intact.
    Damaged,
}

enum Link {
    /// Waits for the primary's greeting.
    Opened,
    /// The primary lacks writes that this copy has acknowledged.
    Refused,
    Secondary(Follower),
    Primary(Session),
}

struct Peer {
    link: Option<Link>,
    /// Since when it may lack writes.
    behind_since: Duration,
    /// We may have proposed, from this version, to call it current. Until a later version is known, that may still happen.
    proposed_from: Option<u64>,
    /// It may lack what this process has written, so its blocks cannot stand for ours.
    has_missed_writes: bool,
    /// What it has last said of its space.
    reserved_bytes: Option<u64>,
}

/// An error of any method is one of the disk. The copy must then not be used any more.
pub struct Replica<D> {
    state: State,
    regions: Regions<D>,
    peers: BTreeMap<String, Peer>,
    /// The number of the last flush, and of the last one that the file system has asked for.
    flushes: u64,
    awaited: u64,
    /// The number of the flush that covers the last write.
    last_write_flush: u64,
    has_unflushed_writes: bool,
    /// Random, for the IDs of generations.
    seed: u64,
    /// The newest generation is this process's, in this epoch.
    has_own_generation: bool,
    /// When the last acknowledgement is stored and sent, unless a flush does that before.
    announce_at: Option<Duration>,
    /// When the file system last read or wrote.
    used_at: Option<Duration>,
    opened_at: Duration,
    reporting: Reporting,
    repair: Option<Repair>,
    damage: Damage,
    sweep: Sweep,
    pub stall_timeout: StallTimeout,
    /// Damaged regions that were mended from another copy.
    pub repaired: u64,
    /// How often doubtful blocks were believed while a copy was away.
    pub unconfirmed: u64,
}

impl<D: Disk> Replica<D> {
    pub fn open(disk: D, mut state: State, seed: u64, now: Duration) -> io::Result<Replica<D>> {
        let count = state.record.bytes / D::REGION_BYTES;
        let mut replica = Replica {
            regions: Regions::open(disk, count, state.history.as_mut())?,
            reporting: Reporting::new(&state.record, now),
            state,
            peers: BTreeMap::new(),
            flushes: 0,
            awaited: 0,
            last_write_flush: 0,
            has_unflushed_writes: false,
            seed,
            has_own_generation: false,
            announce_at: None,
            used_at: None,
            opened_at: now,
            repair: None,
            damage: Damage::default(),
            sweep: Sweep::new(now),
            stall_timeout: StallTimeout::default(),
            repaired: 0,
            unconfirmed: 0,
        };
        replica.follow_record(now);
        // What an earlier process has proposed is unknown.
        for peer in replica.peers.values_mut() {
            peer.proposed_from = Some(replica.state.record.version);
        }
        Ok(replica)
    }

    pub fn record(&self) -> &Record {
        &self.state.record
    }

    pub fn is_wanted(&self) -> bool {
        self.state.record.is_held_by(&self.state.node) && !self.state.is_diverged
    }

    pub fn disk(&mut self) -> &mut D {
        &mut self.regions.disk
    }

    /// Whether this copy may be read and written, in the epoch of its record.
    pub fn is_serving(&self) -> bool {
        let State { node, record, .. } = &self.state;
        record.primary == *node
            && record.is_current(node)
            && self.is_wanted()
            && self.is_whole()
            && !self.has_gone_back()
    }

    /// Whether it holds a state that the volume once had.
    pub fn is_whole(&self) -> bool {
        self.state.is_complete || self.state.record.formatted_bytes == 0
    }

    /// Whether it lacks writes that every current copy must have, as after an older image of its card was restored.
    fn has_gone_back(&self) -> bool {
        let lacks_reported = self.state.history.as_ref().is_some_and(|history| {
            !history.covers(&self.state.record.history) && Safeguard::RollbackCheck.is_on()
        });
        lacks_reported || self.reporting.better_history.is_some()
    }

    /// Whether it has a link to another copy, and both have caught up.
    pub fn has_partner(&self) -> bool {
        self.peers.values().any(|peer| match &peer.link {
            Some(Link::Primary(session)) => session.has_flushed(0),
            Some(Link::Secondary(follower)) => follower.has_caught_up,
            _ => false,
        })
    }

    /// The space that all current copies have allocated, and whether each of them has answered.
    pub fn common_reserved_bytes(&self) -> (u64, bool) {
        let mut bytes = self.regions.disk.reserved_bytes();
        let mut is_known = true;
        for (name, peer) in &self.peers {
            if self.is_serving() && self.state.record.is_current(name) {
                bytes = bytes.min(peer.reserved_bytes.unwrap_or(u64::MAX));
                is_known &= peer.session().is_some_and(Session::has_answered);
            }
        }
        (bytes, is_known)
    }

    fn region_count(&self) -> u64 {
        self.state.record.bytes / D::REGION_BYTES
    }

    fn save(&mut self) -> io::Result<()> {
        self.regions.disk.save(&self.state)
    }

    /// Whether flushes return without this copy.
    fn is_left_behind(&self, name: &str) -> bool {
        let is_proposed = |peer: &Peer| peer.proposed_from.is_some();
        !self.state.record.is_current(name) && !self.peers.get(name).is_some_and(is_proposed)
    }

    /// A link to another copy has opened, in place of any earlier one.
    pub fn connected(&mut self, name: &str, links: &mut impl Links, now: Duration) {
        self.disconnected(name, now);
        let is_serving = self.is_serving();
        let is_left_behind = self.is_left_behind(name);
        match self.peers.get_mut(name) {
            Some(peer) if is_serving => {
                let Record { epoch, bytes, .. } = self.state.record;
                let introduction = message::encode(&Introduction {
                    history: self.state.history.clone(),
                    is_left_behind,
                });
                links.send(name, &Message::Hello { epoch, bytes }, &introduction);
                peer.link = Some(Link::Primary(Session::new(is_left_behind, now)));
            }
            Some(peer) => peer.link = Some(Link::Opened),
            None => links.close(name),
        }
    }

    pub fn disconnected(&mut self, name: &str, now: Duration) {
        if let Some(peer) = self.peers.get_mut(name) {
            if peer.session().is_some_and(Session::has_caught_up) {
                peer.behind_since = now;
            }
            if let Some(session) = peer.session() {
                peer.has_missed_writes |= session.flushed < self.last_write_flush;
            }
            peer.link = None;
        }
        if let Some(repair) = &mut self.repair {
            repair.forget(name);
        }
    }

    pub fn receive(
        &mut self,
        name: &str,
        (message, data): (Message, &[u8]),
        links: &mut impl Links,
        now: Duration,
    ) -> io::Result<()> {
        let is_valid = match self.peers.get(name).and_then(|peer| peer.link.as_ref()) {
            Some(Link::Primary(_)) => self.receive_as_primary(name, (message, data), links, now)?,
            Some(Link::Secondary(_)) => {
                self.receive_as_secondary(name, (message, data), links, now)?
            }
            Some(Link::Opened) => self.accept(name, (message, data), links)?,
            Some(Link::Refused) if message == Message::Diverged => self.diverge()?,
            Some(Link::Refused) => true,
            None => false,
        };
        if !is_valid {
            self.close(name, links, now);
        }
        Ok(())
    }

    fn close(&mut self, name: &str, links: &mut impl Links, now: Duration) {
        links.close(name);
        self.disconnected(name, now);
    }

    /// Does one step of the work that no request has asked for. Returns when to call it again, apart from after each event.
    pub fn tick(&mut self, links: &mut impl Links, now: Duration) -> io::Result<Duration> {
        /// The precision of timeouts.
        const BUSY_TICK: Duration = Duration::from_millis(50);
        let is_busy = self.is_serving() && self.lead(links, now)?;
        self.report_space(links);
        self.advance_repair(links, now)?;
        let next = self.advance_sweep(links, now)?;
        Ok(if is_busy || self.repair.is_some() {
            now + BUSY_TICK
        } else {
            next
        })
    }

    /// The regions that these bytes touch. `None`: they are not inside the volume.
    fn regions_of(&self, offset: u64, length: usize) -> Option<std::ops::Range<u64>> {
        let end = offset
            .checked_add(length as u64)
            .filter(|end| *end <= self.state.record.bytes)?;
        let is_aligned =
            offset.is_multiple_of(D::BLOCK_BYTES) && end.is_multiple_of(D::BLOCK_BYTES);
        (is_aligned && length <= D::CHUNK_BYTES)
            .then(|| offset / D::REGION_BYTES..end.div_ceil(D::REGION_BYTES))
    }

    /// Whether a read or a write of these bytes is possible.
    pub fn is_valid(&self, offset: u64, length: usize) -> bool {
        self.regions_of(offset, length).is_some()
    }
}

impl Peer {
    fn session(&self) -> Option<&Session> {
        match &self.link {
            Some(Link::Primary(session)) => Some(session),
            _ => None,
        }
    }

    fn session_mut(&mut self) -> Option<&mut Session> {
        match &mut self.link {
            Some(Link::Primary(session)) => Some(session),
            _ => None,
        }
    }
}
