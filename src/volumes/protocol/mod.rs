//! What one copy of a volume does. Time, messages and the record come in as arguments; the disk and the links are traits.
//!
//! The primary sends each write to the other copies, over one ordered link each. A new link begins with a comparison of
//! all regions' checksums, so no copy has to remember what another one has missed.

mod damage;
mod message;
mod primary;
mod regions;
mod secondary;
#[cfg(test)]
mod simulation;
mod stall;
mod sweep;

pub use message::{Message, fuzz_messages};
pub use regions::{Disk, File, initial_entry};

use coracle_object::replication::{CopyState, Record};
use damage::Repair;
use primary::Session;
use regions::Regions;
use serde::{Deserialize, Serialize};
use stall::StallTimeout;
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;
use sweep::Sweep;

/// How long a flush waits for a copy without a link, as during a restart of its node process.
const GRACE: Duration = Duration::from_secs(2);

/// What a copy keeps beside its data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct State {
    pub node: String,
    /// The newest record that it has seen.
    pub record: Record,
    /// It has been current, and has not lost its files since.
    pub is_complete: bool,
    /// The record does not say yet that a region was lost.
    pub has_unreported_loss: bool,
}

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
}

enum Link {
    /// Waits for the primary's greeting.
    Opened,
    Secondary,
    Primary(Session),
}

struct Peer {
    link: Option<Link>,
    /// Since when it may lack writes.
    behind_since: Duration,
    /// We may have proposed, from this version, to call it current. Until a later version is known, that may still happen.
    proposed_from: Option<u64>,
}

/// An error of any method is one of the disk. The copy must then not be used any more.
pub struct Replica<D> {
    state: State,
    regions: Regions<D>,
    peers: BTreeMap<String, Peer>,
    /// The number of the last flush, and of the last one that the file system has asked for.
    flushes: u64,
    awaited: u64,
    /// When the file system last read or wrote.
    used_at: Option<Duration>,
    repair: Option<Repair>,
    sweep: Sweep,
    pub stall_timeout: StallTimeout,
    /// Damaged regions that were replaced with those of another copy.
    pub repaired: u64,
}

impl<D: Disk> Replica<D> {
    pub fn open(disk: D, state: State, now: Duration) -> io::Result<Replica<D>> {
        let mut replica = Replica {
            regions: Regions::open(disk)?,
            state,
            peers: BTreeMap::new(),
            flushes: 0,
            awaited: 0,
            used_at: None,
            repair: None,
            sweep: Sweep::new(now),
            stall_timeout: StallTimeout::default(),
            repaired: 0,
        };
        replica.add_peers(now);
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
        self.state.record.is_held_by(&self.state.node)
    }

    pub fn disk(&mut self) -> &mut D {
        &mut self.regions.disk
    }

    /// Whether this copy may be read and written, in the epoch of its record.
    pub fn is_serving(&self) -> bool {
        let State { node, record, .. } = &self.state;
        record.primary == *node
            && record.is_current(node)
            && !record.is_deleted
            && self.is_complete()
    }

    fn is_complete(&self) -> bool {
        self.state.is_complete || self.state.record.formatted_bytes == 0
    }

    fn region_count(&self) -> u64 {
        self.state.record.bytes / D::REGION_BYTES
    }

    fn add_peers(&mut self, now: Duration) {
        for name in self
            .state
            .record
            .copies
            .keys()
            .filter(|name| **name != self.state.node)
        {
            self.peers.entry(name.clone()).or_insert(Peer {
                link: None,
                behind_since: now,
                proposed_from: None,
            });
        }
    }

    /// Takes a record that raft has committed. Older ones are ignored.
    pub fn set_record(
        &mut self,
        record: Record,
        links: &mut impl Links,
        now: Duration,
    ) -> io::Result<()> {
        if !record.is_newer_than(&self.state.record) {
            return Ok(());
        }
        if record.bytes > self.state.record.bytes {
            self.regions.disk.grow(record.bytes)?;
        }
        let was_serving = self.is_serving();
        let old = std::mem::replace(&mut self.state.record, record);
        let State {
            node,
            record,
            is_complete,
            has_unreported_loss,
        } = &mut self.state;
        *is_complete |=
            old.formatted_bytes == 0 && old.is_current(node) && record.epoch == old.epoch;
        *has_unreported_loss &= !record.has_lost_data;
        self.regions.disk.save(&self.state)?;

        let record = &self.state.record;
        let is_new_epoch = record.epoch != old.epoch;
        let ends_links =
            is_new_epoch || record.bytes != old.bytes || was_serving != self.is_serving();
        self.peers.retain(|name, peer| {
            let stays = record.is_held_by(name);
            if (ends_links || !stays) && peer.link.take().is_some() {
                links.close(name);
                peer.behind_since = now;
            }
            if is_new_epoch {
                // A controller has taken the volume from that node, so it is gone.
                let has_failed = *name == old.primary && old.is_mounted;
                peer.behind_since = if has_failed {
                    now.saturating_sub(GRACE)
                } else {
                    now
                };
            }
            peer.proposed_from = peer
                .proposed_from
                .filter(|version| *version >= record.version);
            stays
        });
        if is_new_epoch {
            (self.awaited, self.repair) = (0, None);
        }
        if record.scrub_requests != old.scrub_requests {
            self.sweep.scrub_now(now);
        }
        self.add_peers(now);
        Ok(())
    }

    /// Goes on with this copy alone, because a person says so.
    pub fn force(&mut self, links: &mut impl Links, now: Duration) -> io::Result<()> {
        self.state.is_complete = true;
        self.set_record(self.state.record.forced(&self.state.node), links, now)
    }

    /// The record that this copy wants next. It may be stored only in place of the version before it.
    pub fn proposal(&mut self, now: Duration) -> Option<Record> {
        let State { node, record, .. } = &self.state;
        if !record.is_held_by(node) {
            return None;
        }
        if record.failure(node).is_some() || record.is_current(node) && !self.is_complete() {
            return Some(record.changed(|next| next.set_state(node, CopyState::Stale(0))));
        }
        if !self.is_serving() {
            return None;
        }
        let (mut next, mut is_needed) = (record.clone(), self.state.has_unreported_loss);
        next.has_lost_data |= self.state.has_unreported_loss;
        for name in self.overdue(now) {
            // Also if it is stale already: the new version ends an earlier proposal.
            is_needed = true;
            if record.is_current(name) {
                next.set_state(name, CopyState::Stale(0));
            }
        }
        for (name, peer) in &mut self.peers {
            if matches!(record.copies.get(name), Some(CopyState::Stale(_)))
                && peer.session().is_some_and(|session| session.has_flushed(0))
            {
                is_needed = true;
                next.set_state(name, CopyState::Current);
                peer.proposed_from = Some(record.version);
            }
        }
        is_needed.then(|| next.changed(|_| {}))
    }

    /// A link to another copy has opened, in place of any earlier one.
    pub fn connected(&mut self, name: &str, links: &mut impl Links, now: Duration) {
        self.disconnected(name, now);
        let is_serving = self.is_serving();
        match self.peers.get_mut(name) {
            Some(peer) if is_serving => {
                let Record { epoch, bytes, .. } = self.state.record;
                links.send(name, &Message::Hello { epoch, bytes }, &[]);
                peer.link = Some(Link::Primary(Session::new(now)));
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
            Some(Link::Primary(_)) => self.receive_as_primary(name, (message, data), now)?,
            Some(Link::Secondary) => {
                self.receive_as_secondary(name, (message, data), links, now)?
            }
            Some(Link::Opened) => self.accept(name, &message),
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
