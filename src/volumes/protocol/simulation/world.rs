//! The nodes, the network and raft of the simulation, and the model of what each block may hold.

use super::disk::{BLOCK, Card, Slot};
use crate::protocol::{Disk, Links, Message, Outcome, Replica, State};
use coracle_object::replication::{CopyState, Record};
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::time::Duration;

const NAMES: [&str; 3] = ["a", "b", "c"];
const STEPS: usize = 1500;
const BYTES_MAX: u64 = 8 * Slot::REGION_BYTES;
/// The bit that rot flips. No write has it.
const ROT: u64 = 1 << 62;

/// A safeguard that is taken out, to show that the simulation notices.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Flaw {
    /// A copy does what any primary says.
    Fencing,
    /// The primary goes on alone without waiting for raft.
    StaleMark,
    /// A copy answers a flush without getting it.
    Sync,
}

/// By sender and receiver, while the sender believes that the link is open.
type Queues = BTreeMap<(usize, usize), VecDeque<(Message, Vec<u8>)>>;

struct Network<'a>(usize, &'a mut Queues);

fn number_of(name: &str) -> usize {
    NAMES.iter().position(|known| *known == name).unwrap()
}

impl Links for Network<'_> {
    fn send(&mut self, peer: &str, message: &Message, data: &[u8]) {
        if let Some(queue) = self.1.get_mut(&(self.0, number_of(peer))) {
            queue.push_back((message.clone(), data.to_vec()));
        }
    }

    fn close(&mut self, peer: &str) {
        self.1.remove(&(self.0, number_of(peer)));
    }
}

/// A file system on a primary. Its writes have ascending numbers.
struct Mount {
    epoch: u64,
    /// What each block holds, if it has read or written it.
    seen: BTreeMap<u64, u64>,
    /// Flushes in progress, each with what it covers.
    flushes: Vec<(u64, BTreeMap<u64, u64>)>,
}

#[derive(Default)]
struct Node {
    disk: Slot,
    replica: Option<Replica<Slot>>,
    mount: Option<Mount>,
    is_cut_off: bool,
}

pub struct World {
    random: SmallRng,
    flaw: Option<Flaw>,
    now: Duration,
    nodes: [Node; 3],
    queues: Queues,
    /// All records that raft has committed, and proposals on their way.
    records: Vec<Record>,
    proposals: Vec<Record>,
    writes: u64,
    /// For each block, the epoch and the number of the last write that a flush has covered.
    flushed: BTreeMap<u64, (u64, u64)>,
    /// The epoch of each write.
    epochs: Vec<u64>,
    has_rot: bool,
    has_reported_loss: bool,
    /// Flushes, mounts and repaired regions.
    counts: [u64; 3],
}

impl World {
    pub fn new(seed: u64, flaw: Option<Flaw>) -> World {
        let mut random = SmallRng::seed_from_u64(seed);
        let mut record = Record::new("a", 5 * Slot::REGION_BYTES, random.random_range(2..=3));
        record.formatted_bytes = record.bytes;
        record.copies.extend(
            NAMES[1..record.wanted_copies]
                .iter()
                .map(|name| ((*name).to_owned(), CopyState::Stale(0))),
        );
        let nodes: [Node; 3] = Default::default();
        nodes[0].disk.0.borrow_mut().state = Some(State {
            node: "a".to_owned(),
            record: record.clone(),
            is_complete: true,
            has_unreported_loss: false,
        });
        World {
            has_rot: flaw.is_none() && random.random_ratio(1, 3),
            random,
            flaw,
            now: Duration::ZERO,
            nodes,
            queues: Queues::new(),
            records: vec![record],
            proposals: Vec::new(),
            writes: 0,
            flushed: BTreeMap::new(),
            epochs: vec![0],
            has_reported_loss: false,
            counts: [0; 3],
        }
    }

    /// Returns the numbers of flushes, mounts and repaired regions, and 1 if damage was reported.
    pub fn run(mut self) -> Result<[u64; 4], String> {
        for _ in 0..STEPS {
            if self.random.random_ratio(1, 25) {
                self.cause_fault();
            }
            self.step()?;
        }
        self.converge()?;
        let [flushes, mounts, repaired] = self.counts;
        Ok([flushes, mounts, repaired, u64::from(self.has_reported_loss)])
    }

    fn record(&self) -> &Record {
        self.records.last().unwrap()
    }

    fn commit(&mut self, change: impl FnOnce(&mut Record)) {
        self.records.push(self.record().changed(change));
    }

    /// Calls a running copy, and does what its process does after each event.
    fn with<T>(
        &mut self,
        node: usize,
        call: impl FnOnce(&mut Replica<Slot>, &mut Network, Duration) -> io::Result<T>,
    ) -> Option<T> {
        let (replica, mut network) = (
            self.nodes[node].replica.as_mut()?,
            Network(node, &mut self.queues),
        );
        let result = call(replica, &mut network, self.now)
            .and_then(|result| replica.tick(&mut network, self.now).map(|_| result));
        self.has_reported_loss |= replica.state.has_unreported_loss;
        self.counts[2] += std::mem::take(&mut replica.repaired);
        if result.is_err() {
            let loses_power = self.random.random();
            self.stop(node, loses_power);
            if !loses_power && self.is_redundant(node) {
                self.commit(|record| {
                    record.set_state(NAMES[node], CopyState::Failed(String::new()));
                });
            }
            return None;
        }
        let Node {
            replica: Some(replica),
            mount,
            ..
        } = &mut self.nodes[node]
        else {
            unreachable!()
        };
        mount.take_if(|mount| mount.epoch != replica.record().epoch || !replica.is_serving());
        if let Some(mount) = mount {
            for (_, covered) in mount
                .flushes
                .extract_if(.., |(number, _)| replica.is_flushed(*number))
            {
                self.counts[0] += 1;
                for (block, write) in covered {
                    let known = self.flushed.entry(block).or_default();
                    *known = (mount.epoch, write).max(*known);
                }
            }
        }
        result.ok()
    }

    fn stop(&mut self, node: usize, loses_power: bool) {
        (self.nodes[node].replica, self.nodes[node].mount) = (None, None);
        self.queues.retain(|(from, _), _| *from != node);
        let mut card = self.nodes[node].disk.0.borrow_mut();
        card.fails_after = None;
        if loses_power {
            card.lose_power(&mut self.random);
        }
    }

    fn start(&mut self, node: usize) {
        let mut disk = self.nodes[node].disk.clone();
        let stored = disk.0.borrow().state.clone();
        let state = stored.unwrap_or_else(|| State {
            node: NAMES[node].to_owned(),
            record: self.record().clone(),
            is_complete: false,
            has_unreported_loss: false,
        });
        if state.record.is_held_by(NAMES[node]) || self.record().is_held_by(NAMES[node]) {
            let opened = disk
                .grow(state.record.bytes)
                .and_then(|()| disk.save(&state))
                .and_then(|()| Replica::open(disk, state, self.now));
            self.nodes[node].replica = opened.ok();
        }
        if self.nodes[node].replica.is_none() {
            self.stop(node, true);
        }
    }

    fn has_other_complete_copy(&self, node: usize) -> bool {
        let is_complete = |name: &str| {
            self.nodes[number_of(name)]
                .disk
                .0
                .borrow()
                .state
                .as_ref()
                .is_some_and(|state| state.is_complete)
        };
        self.record()
            .current()
            .any(|name| name != NAMES[node] && is_complete(name))
    }

    /// Whether another copy has everything, so that this one may be destroyed.
    fn is_redundant(&self, node: usize) -> bool {
        // A proposal on its way could make the other one stale.
        let is_undisturbed = self
            .proposals
            .iter()
            .all(|proposal| proposal.version <= self.record().version);
        is_undisturbed && self.has_other_complete_copy(node)
    }

    fn cause_fault(&mut self) {
        let (node, other) = (
            self.random.random_range(0..3),
            self.random.random_range(0..3),
        );
        let name = NAMES[node];
        match self.random.random_range(0..16) {
            0 => self.stop(node, true),
            1 => self.stop(node, false),
            2 if self.random.random_ratio(1, 3) => (0..3).for_each(|node| self.stop(node, true)),
            3 | 4 => {
                self.nodes[node].disk.0.borrow_mut().fails_after =
                    Some(self.random.random_range(0..12));
            }
            5 => self.nodes[node].is_cut_off = true,
            6 => drop(self.queues.remove(&(node, other))),
            7..10 if self.record().is_current(name) => {
                self.commit(|record| record.make_primary(name));
            }
            10 => self.now += Duration::from_hours([0, 1, 7 * 24][other]) + Duration::from_mins(6),
            // One failure at a time: a copy that is being rebuilt has no other source.
            11 if self.is_redundant(node)
                && self.record().primary != name
                && self.flaw.is_none() =>
            {
                self.stop(node, true);
                *self.nodes[node].disk.0.borrow_mut() = Card::default();
            }
            12 if !self.record().is_held_by(name) => self
                .commit(|record| drop(record.copies.insert(name.to_owned(), CopyState::Stale(0)))),
            // Not after both other cards were lost before anybody has noticed: two copies do not promise that.
            12 if self.record().primary != name
                && self
                    .record()
                    .current()
                    .filter(|current| *current != name)
                    .count()
                    >= 2
                && self.has_other_complete_copy(node) =>
            {
                self.commit(|record| drop(record.copies.remove(name)));
            }
            13 => self
                .commit(|record| record.bytes = BYTES_MAX.min(record.bytes + Slot::REGION_BYTES)),
            14 => self.commit(|record| record.scrub_requests += 1),
            15 if self.has_rot => self.rot(node),
            _ => {}
        }
    }

    /// Flips a bit of the table, or of a region with a checksum.
    fn rot(&mut self, node: usize) {
        let mut card = self.nodes[node].disk.0.borrow_mut();
        let Card { data, table, .. } = &mut *card;
        let block = self.random.random_range(0..BYTES_MAX as usize / BLOCK);
        let entry = block / 4 * BLOCK..(block / 4 + 1) * BLOCK;
        if table.durable.get(entry.clone()).is_some_and(|bytes| {
            bytes != [0; BLOCK] && bytes[7] < 128 && table.cached[entry.clone()] == *bytes
        }) {
            let (content, at) = if self.random.random_ratio(1, 4) {
                (table, entry.start)
            } else {
                (data, block * BLOCK)
            };
            // Each copy rots in its own way.
            for bytes in [&mut content.cached, &mut content.durable] {
                bytes[at + 7] |= (ROT >> 56) as u8;
                bytes[at + 6] |= 1 << node;
            }
        }
    }

    fn step(&mut self) -> Result<(), String> {
        let (node, other) = (
            self.random.random_range(0..3),
            self.random.random_range(0..3),
        );
        let is_reachable = !self.nodes[node].is_cut_off;
        match self.random.random_range(0..32) {
            0 if self.nodes[node].replica.is_none() => self.start(node),
            1 if self.random.random_ratio(1, 3) => self.nodes[node].is_cut_off = false,
            2 | 3 => {
                self.now += Duration::from_millis(self.random.random_range(0..600));
                self.with(node, |_, _, _| Ok(()));
            }
            4..7 if is_reachable => {
                let age = if self.random.random_ratio(1, 3) {
                    self.random.random_range(0..self.records.len().min(4))
                } else {
                    0
                };
                self.tell(node, self.records[self.records.len() - 1 - age].clone());
            }
            7..10 if is_reachable || self.flaw == Some(Flaw::StaleMark) => self.propose(node),
            10 | 11 if !self.proposals.is_empty() => {
                let proposal = self
                    .proposals
                    .swap_remove(self.random.random_range(0..self.proposals.len()));
                self.store(proposal);
            }
            12..15 => self.connect(node, other),
            15..23 => (0..3).try_for_each(|node| self.use_volume(node))?,
            _ => {
                for (from, to) in [(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)] {
                    for _ in 0..self.random.random_range(0..6) {
                        self.deliver(from, to);
                    }
                }
            }
        }
        Ok(())
    }

    fn tell(&mut self, node: usize, record: Record) {
        self.with(node, |replica, network, now| {
            replica.set_record(record, network, now)
        });
        if self.nodes[node]
            .replica
            .as_ref()
            .is_some_and(|replica| !replica.record().is_held_by(NAMES[node]))
        {
            self.stop(node, false);
            *self.nodes[node].disk.0.borrow_mut() = Card::default();
        }
    }

    fn propose(&mut self, node: usize) {
        match self
            .with(node, |replica, _, now| Ok(replica.proposal(now)))
            .flatten()
        {
            Some(proposal) if self.flaw == Some(Flaw::StaleMark) && self.nodes[node].is_cut_off => {
                self.tell(node, proposal);
            }
            Some(proposal) if !self.proposals.contains(&proposal) => {
                if self.flaw.is_none() && proposal.version == self.record().version + 1 {
                    let allowed = self.record().check_transition(&proposal, NAMES[node]);
                    assert_eq!(allowed, Ok(()), "the API would refuse {proposal:?}");
                }
                self.proposals.push(proposal);
            }
            _ => {}
        }
    }

    fn store(&mut self, proposal: Record) {
        if proposal.version == self.record().version + 1 {
            self.records.push(proposal);
        }
        let version = self.record().version;
        self.proposals.retain(|proposal| proposal.version > version);
    }

    /// As the nodes do it: the primary opens a link when it has none.
    fn connect(&mut self, from: usize, to: usize) {
        let is_up =
            |node: usize| self.nodes[node].replica.is_some() && !self.nodes[node].is_cut_off;
        let is_primary = self.nodes[from]
            .replica
            .as_ref()
            .is_some_and(Replica::is_serving);
        if from != to
            && is_primary
            && is_up(from)
            && is_up(to)
            && !self.queues.contains_key(&(from, to))
        {
            self.queues
                .extend([((from, to), VecDeque::new()), ((to, from), VecDeque::new())]);
            let is_fenced = self.flaw != Some(Flaw::Fencing);
            for (node, peer) in [(to, from), (from, to)] {
                self.with(node, |replica, network, now| {
                    if node == to && !is_fenced {
                        replica.accept(NAMES[peer], &Message::Replaced);
                        return Ok(());
                    }
                    replica.connected(NAMES[peer], network, now);
                    Ok(())
                });
            }
        }
    }

    fn deliver(&mut self, from: usize, to: usize) {
        if self.nodes[from].is_cut_off
            || self.nodes[to].is_cut_off
            || !self.queues.contains_key(&(to, from))
        {
            return;
        }
        match self.queues.get_mut(&(from, to)).map(VecDeque::pop_front) {
            Some(Some((
                Message::Flush {
                    number,
                    is_complete: false,
                },
                _,
            ))) if self.flaw == Some(Flaw::Sync) => {
                Network(to, &mut self.queues).send(NAMES[from], &Message::Flushed { number }, &[]);
            }
            Some(Some((Message::Hello { .. }, _))) if self.flaw == Some(Flaw::Fencing) => {}
            Some(Some((message, data))) => {
                self.with(to, |replica, network, now| {
                    replica.receive(NAMES[from], (message, &data), network, now)
                });
            }
            Some(None) => {}
            None => {
                self.queues.remove(&(to, from));
                self.with(to, |replica, _, now| {
                    replica.disconnected(NAMES[from], now);
                    Ok(())
                });
            }
        }
    }

    fn use_volume(&mut self, node: usize) -> Result<(), String> {
        let Some(replica) = self.nodes[node]
            .replica
            .as_ref()
            .filter(|replica| replica.is_serving())
        else {
            return Ok(());
        };
        let Record { epoch, bytes, .. } = *replica.record();
        if self.nodes[node].mount.is_none() {
            self.nodes[node].mount = Some(Mount {
                epoch,
                seen: BTreeMap::new(),
                flushes: Vec::new(),
            });
            self.counts[1] += 1;
        }
        let blocks = self.random.random_range(1..=2);
        let first = self.random.random_range(0..=bytes / BLOCK as u64 - blocks);
        match self.random.random_range(0..4) {
            0 => {
                let covered = self.nodes[node].mount.as_ref().unwrap().seen.clone();
                let number = self.with(node, |replica, network, now| replica.flush(network, now));
                if let (Some(number), Some(mount)) = (number, &mut self.nodes[node].mount) {
                    mount.flushes.push((number, covered));
                }
                self.with(node, |_, _, _| Ok(()));
            }
            1 => return self.check_block(node, first, true),
            _ => {
                self.writes += 1;
                self.epochs.push(epoch);
                let data = self.writes.to_le_bytes().repeat(blocks as usize);
                let outcome = self.with(node, |replica, network, now| {
                    replica.write(first * BLOCK as u64, &data, network, now)
                });
                if let (Some(Outcome::Done), Some(mount)) = (outcome, &mut self.nodes[node].mount) {
                    mount
                        .seen
                        .extend((first..first + blocks).map(|block| (block, self.writes)));
                }
            }
        }
        Ok(())
    }

    /// A block holds what this mount has seen there, and nothing older than any flush in its epoch or before.
    fn check_block(&mut self, node: usize, block: u64, may_be_rotten: bool) -> Result<(), String> {
        let mut bytes = [0; BLOCK];
        let outcome = self.with(node, |replica, _, now| {
            replica.read(block * BLOCK as u64, &mut bytes, now)
        });
        let (write, Some(Outcome::Done), Some(mount)) = (
            u64::from_le_bytes(bytes),
            outcome,
            &mut self.nodes[node].mount,
        ) else {
            return Ok(());
        };
        if write & ROT != 0 {
            return if may_be_rotten || self.has_reported_loss {
                Ok(())
            } else {
                Err(format!("block {block} is rotten in silence"))
            };
        }
        if let Some(seen) = mount
            .seen
            .insert(block, write)
            .filter(|seen| *seen != write)
        {
            return Err(format!(
                "block {block} has changed from write {seen} to {write} under its file system"
            ));
        }
        let (epoch, flushed) = self.flushed.get(&block).copied().unwrap_or_default();
        if epoch <= mount.epoch
            && (self.epochs[write as usize], write) < (self.epochs[flushed as usize], flushed)
        {
            return Err(format!(
                "block {block} on {} has write {write}, but {flushed} was flushed",
                NAMES[node]
            ));
        }
        Ok(())
    }

    /// Without faults, all copies become current and equal.
    fn converge(&mut self) -> Result<(), String> {
        for round in 0..120 {
            if round % 40 == 39 {
                self.commit(|record| record.scrub_requests += 1);
            }
            self.settle();
        }
        (0..60).for_each(|_| self.settle());
        let record = self.record().clone();
        if record.current().count() < record.copies.len() {
            return Err(format!("not all copies have become current: {record:?}"));
        }
        let primary = number_of(&record.primary);
        self.use_volume(primary)?;
        (0..3).for_each(|_| self.settle());
        (0..record.bytes / BLOCK as u64)
            .try_for_each(|block| self.check_block(primary, block, false))?;
        let data = |name: &str| {
            self.nodes[number_of(name)].disk.0.borrow().data.cached[..record.bytes as usize]
                .to_vec()
        };
        match record
            .current()
            .find(|name| data(name) != data(&record.primary))
        {
            Some(name) => Err(format!("the copy on {name} differs")),
            None => Ok(()),
        }
    }

    fn settle(&mut self) {
        self.now += Duration::from_millis(200);
        for node in 0..3 {
            self.nodes[node].is_cut_off = false;
            self.nodes[node].disk.0.borrow_mut().fails_after = None;
            if self.nodes[node].replica.is_none() {
                self.start(node);
            }
            self.tell(node, self.record().clone());
            self.propose(node);
            while let Some(proposal) = self.proposals.pop() {
                self.store(proposal);
            }
            for other in 0..3 {
                self.connect(node, other);
                (0..4).for_each(|_| self.deliver(node, other));
            }
        }
    }
}
