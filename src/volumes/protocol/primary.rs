//! The primary's part: reads, writes and flushes, and bringing other copies up to date.

use super::message::{CHECKSUMS_MAX, Message};
use super::regions::{Disk, Entry, File, UNKNOWN};
use super::{GRACE, Links, Outcome, Peer, Replica};
use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

/// While the volume was used this recently, copying regions takes only half of the time.
const IN_USE: Duration = Duration::from_secs(1);
/// If a region takes longer, the disks are slow, and copying leaves a quarter of the time to their other users.
const SLOW_REGION: Duration = Duration::from_millis(80);
/// A copy that reports more damaged regions at once gets a new comparison instead.
const DIFFERING_MAX: usize = 4 * CHECKSUMS_MAX as usize;

/// The one question that a copy is asked at a time, apart from flushes.
enum Question {
    /// With our checksums at that place in the link. Later writes go to both copies.
    Compare(Vec<u64>),
    Replace {
        region: u64,
        began: Duration,
    },
}

/// The primary's end of a link.
pub struct Session {
    /// The regions before this one have been compared.
    compared: u64,
    differing: BTreeSet<u64>,
    question: Option<Question>,
    paused_until: Duration,
    /// The first flush that was sent after all regions were equal.
    complete_from: Option<u64>,
    flush_sent: u64,
    flushed: u64,
    /// When it last answered, or had nothing to answer.
    heard_at: Duration,
}

impl Session {
    pub fn new(now: Duration) -> Session {
        Session {
            compared: 0,
            differing: BTreeSet::new(),
            question: None,
            paused_until: now,
            complete_from: None,
            flush_sent: 0,
            flushed: 0,
            heard_at: now,
        }
    }

    pub fn has_caught_up(&self) -> bool {
        self.complete_from.is_some()
    }

    /// Whether the copy's disk has all writes before this flush.
    pub fn has_flushed(&self, number: u64) -> bool {
        self.complete_from
            .is_some_and(|first| self.flushed >= number.max(first))
    }

    pub fn replace_later(&mut self, region: u64) {
        self.differing.insert(region);
    }

    fn owes_answer(&self) -> bool {
        self.question.is_some() || self.flushed < self.flush_sent
    }

    fn send(&mut self, name: &str, message: &Message, links: &mut impl Links, now: Duration) {
        if !self.owes_answer() {
            self.heard_at = now;
        }
        if let Message::Flush { number, .. } = message {
            self.flush_sent = *number;
        }
        links.send(name, message, &[]);
    }
}

impl<D: Disk> Replica<D> {
    /// The caller has checked that this copy is serving, and that the bytes are valid.
    pub fn read(&mut self, offset: u64, buffer: &mut [u8], now: Duration) -> io::Result<Outcome> {
        self.used_at = Some(now);
        for region in self.regions_of(offset, buffer.len()).into_iter().flatten() {
            if let Entry::Damaged(checksum) = self.regions.entry(region)? {
                self.start_repair(region, checksum, now);
                return Ok(Outcome::Busy);
            }
        }
        self.regions.disk.read(File::Data, offset, buffer)?;
        Ok(Outcome::Done)
    }

    /// As for [`Self::read`].
    pub fn write(
        &mut self,
        offset: u64,
        data: &[u8],
        links: &mut impl Links,
        now: Duration,
    ) -> io::Result<Outcome> {
        self.used_at = Some(now);
        // A copy that sends us a region does not read its link meanwhile.
        if self.repair.is_some() {
            return Ok(Outcome::Busy);
        }
        for region in self.regions_of(offset, data.len()).into_iter().flatten() {
            if let Entry::Damaged(checksum) = self.regions.open_for_write(region, now)? {
                self.start_repair(region, checksum, now);
                return Ok(Outcome::Busy);
            }
        }
        self.sweep.written(now);
        for (name, _) in self
            .peers
            .iter()
            .filter(|(_, peer)| peer.session().is_some())
        {
            links.send(name, &Message::Write { offset }, data);
        }
        self.regions.disk.write(File::Data, offset, data)?;
        Ok(Outcome::Done)
    }

    /// Starts a flush, and returns its number for [`Self::is_flushed`].
    pub fn flush(&mut self, links: &mut impl Links, now: Duration) -> io::Result<u64> {
        self.flushes += 1;
        self.awaited = self.flushes;
        let message = Message::Flush {
            number: self.flushes,
            is_complete: false,
        };
        for (name, peer) in &mut self.peers {
            if let Some(session) = peer.session_mut().filter(|session| session.has_caught_up()) {
                session.send(name, &message, links, now);
            }
        }
        self.regions.disk.sync(File::Data)?;
        Ok(self.flushes)
    }

    pub fn is_flushed(&self, number: u64) -> bool {
        self.is_serving() && self.missing(number).next().is_none()
    }

    /// The copies that a flush waits for: those that are current, or are about to be called so.
    fn missing(&self, number: u64) -> impl Iterator<Item = (&String, &Peer)> {
        self.peers.iter().filter(move |(name, peer)| {
            match peer.session().filter(|session| session.has_caught_up()) {
                Some(session) => !session.has_flushed(number),
                None => self.state.record.is_current(name) || peer.proposed_from.is_some(),
            }
        })
    }

    /// The copies that a flush has waited for long enough. The record has to change before it can go on without them.
    pub fn overdue(&self, now: Duration) -> impl Iterator<Item = &String> {
        let is_waiting = self.awaited > 0 && self.is_serving();
        let overdue = self.missing(self.awaited).filter(move |(_, peer)| {
            is_waiting
                && !peer.session().is_some_and(Session::has_caught_up)
                && now >= peer.behind_since + GRACE
        });
        overdue.map(|(name, _)| name)
    }

    /// Returns whether the message made sense.
    pub(super) fn receive_as_primary(
        &mut self,
        name: &str,
        (message, data): (Message, &[u8]),
        now: Duration,
    ) -> io::Result<bool> {
        let (count, is_in_use) = (
            self.region_count(),
            self.used_at.is_some_and(|used| now < used + IN_USE),
        );
        let Some(session) = self.peers.get_mut(name).and_then(Peer::session_mut) else {
            return Ok(false);
        };
        if session.owes_answer() {
            self.stall_timeout
                .record(now.saturating_sub(session.heard_at), now);
        }
        session.heard_at = now;
        match (message, &session.question) {
            (Message::Flushed { number }, _) if number <= session.flush_sent => {
                session.flushed = number;
            }
            (Message::Checksums(theirs), Some(Question::Compare(ours))) if !theirs.is_empty() => {
                for (theirs, ours) in theirs.iter().zip(ours) {
                    if theirs != ours || *ours == UNKNOWN {
                        session.differing.insert(session.compared);
                    }
                    session.compared += 1;
                }
                session.question = None;
            }
            (Message::Replaced, Some(Question::Replace { began, .. })) => {
                let took = now.saturating_sub(*began);
                if is_in_use {
                    session.paused_until = now + took;
                } else if took > SLOW_REGION {
                    session.paused_until = now + took / 3;
                }
                session.question = None;
            }
            // A copy reports a write to a damaged region, also one that is part of its replacement.
            (Message::Damaged { region }, Some(Question::Replace { region: sent, .. }))
                if region == *sent => {}
            (Message::Damaged { region }, _)
                if region < count && session.differing.len() < DIFFERING_MAX =>
            {
                session.replace_later(region);
            }
            (message, _) => return self.receive_for_repair(name, (message, data)),
        }
        Ok(true)
    }

    /// Advances each session by a step. Returns whether anything is in progress.
    pub(super) fn lead(&mut self, links: &mut impl Links, now: Duration) -> io::Result<bool> {
        // A flush that has ended must not make a copy stale that leaves later.
        if self.is_flushed(self.awaited) {
            self.awaited = 0;
        }
        let (mut is_busy, mut after) = (self.awaited > 0, None::<String>);
        let count = self.region_count();
        while let Some(name) = self.next_busy(after.as_deref(), count) {
            is_busy = true;
            self.advance(&name, links, now)?;
            after = Some(name);
        }
        Ok(is_busy)
    }

    /// The next copy with something to do.
    fn next_busy(&self, after: Option<&str>, count: u64) -> Option<String> {
        let is_busy = |session: &Session| {
            session.owes_answer()
                || !session.differing.is_empty()
                || session.compared < count
                || !session.has_caught_up()
        };
        let mut later = self
            .peers
            .iter()
            .filter(|(name, _)| Some(name.as_str()) > after);
        later
            .find(|(_, peer)| peer.session().is_some_and(is_busy))
            .map(|(name, _)| name.clone())
    }

    fn advance(&mut self, name: &str, links: &mut impl Links, now: Duration) -> io::Result<()> {
        let count = self.region_count();
        let Some(session) = self.peers.get_mut(name).and_then(Peer::session_mut) else {
            return Ok(());
        };
        if session.owes_answer() && now >= session.heard_at + self.stall_timeout.get(now) {
            let heard_at = session.heard_at;
            self.close(name, links, heard_at);
        } else if session.question.is_some() || now < session.paused_until || self.repair.is_some()
        {
            // It waits.
        } else if let Some(region) = session.differing.first().copied() {
            if let Entry::Damaged(checksum) = self.regions.verify(region)? {
                self.start_repair(region, checksum, now);
                return Ok(());
            }
            self.regions.read(region, |offset, chunk| {
                links.send(name, &Message::Write { offset }, chunk);
            })?;
            session.send(name, &Message::Replace { region }, links, now);
            session.differing.remove(&region);
            session.question = Some(Question::Replace { region, began: now });
        } else if session.compared < count {
            let first = session.compared;
            let ours = self
                .regions
                .checksums(first, CHECKSUMS_MAX.min(count - first))?;
            session.send(
                name,
                &Message::Compare {
                    first,
                    count: ours.len() as u64,
                },
                links,
                now,
            );
            session.question = Some(Question::Compare(ours));
        } else if !session.has_caught_up() {
            self.flushes += 1;
            session.send(
                name,
                &Message::Flush {
                    number: self.flushes,
                    is_complete: true,
                },
                links,
                now,
            );
            session.complete_from = Some(self.flushes);
        }
        Ok(())
    }
}
