//! Three nodes with a volume, in virtual time: power cuts at any write, killed processes, failing and replaced cards, rot,
//! lost and late messages, late records and proposals, and a controller that replaces the primary at any moment.
//!
//! `VOLUME_SEEDS=10000` runs more seeds.

mod disk;
mod world;

use super::{Links, Message, Replica, State};
use coracle_object::replication::{CopyState, Record};
use disk::Slot;
use proptest::prelude::*;
use std::time::Duration;
use world::{Flaw, World};

#[test]
fn no_flushed_write_is_lost() {
    let seeds = std::env::var("VOLUME_SEEDS").map_or(300, |seeds| seeds.parse().unwrap());
    let mut sums = [0; 4];
    for seed in 0..seeds {
        let counts = World::new(seed, None)
            .run()
            .unwrap_or_else(|why| panic!("seed {seed}: {why}"));
        sums = std::array::from_fn(|index| sums[index] + counts[index]);
    }
    let [flushes, mounts, repaired, lost] = sums;
    println!(
        "{seeds} seeds: {flushes} flushes, {mounts} mounts, {repaired} regions repaired, {lost} seeds with reported damage"
    );
    assert!(
        flushes > 20 * seeds && mounts > 3 * seeds && repaired > seeds / 10 && lost < repaired / 2
    );
}

#[test]
fn each_safeguard_is_needed() {
    for flaw in [Flaw::Fencing, Flaw::StaleMark, Flaw::Sync] {
        let failure = (0..300).find_map(|seed| {
            World::new(seed, Some(flaw))
                .run()
                .err()
                .filter(|why| why.starts_with("block"))
        });
        assert!(failure.is_some(), "{flaw:?}");
    }
}

/// The messages that were sent.
impl Links for Vec<(Message, Vec<u8>)> {
    fn send(&mut self, _: &str, message: &Message, data: &[u8]) {
        self.push((message.clone(), data.to_vec()));
    }
    fn close(&mut self, _: &str) {}
}

/// The primary `a` or the secondary `b` of an empty volume.
fn copy_on(node: &str) -> Replica<Slot> {
    let mut record = Record::new("a", 128, 2);
    record.copies.insert("b".to_owned(), CopyState::Current);
    let mut disk = Slot::default();
    super::Disk::grow(&mut disk, record.bytes).unwrap();
    let state = State {
        node: node.to_owned(),
        record,
        is_complete: true,
        has_unreported_loss: false,
    };
    Replica::open(disk, state, Duration::ZERO).unwrap()
}

#[test]
fn a_damaged_region_is_sent_once() {
    let (now, mut sent, mut replacements) = (Duration::ZERO, Vec::new(), 0);
    let mut copies = [(copy_on("b"), "a"), (copy_on("a"), "b")];
    let card = copies[0].0.regions.disk.0.clone();
    for (copy, peer) in &mut copies {
        copy.connected(peer, &mut sent, now);
    }
    for round in 0..20 {
        if round == 10 {
            card.borrow_mut().data.cached[40] ^= 1;
            copies[0].0.sweep.scrub_now(now);
        }
        for (copy, peer) in &mut copies {
            for (message, data) in std::mem::take(&mut sent) {
                replacements += u32::from(matches!(message, Message::Replace { .. }));
                copy.receive(peer, (message, &data), &mut sent, now)
                    .unwrap();
            }
            copy.tick(&mut sent, now).unwrap();
        }
    }
    assert_eq!((card.borrow().data.cached[40], replacements), (0, 1));
}

proptest! {
    /// The disk panics at an access outside the volume.
    #[test]
    fn any_message_stays_inside_the_volume(is_primary: bool, messages in prop::collection::vec((0..11_u8, any::<bool>(), any::<[u64; 2]>(), 0..4_usize), 0..20)) {
        let (node, peer) = if is_primary { ("a", "b") } else { ("b", "a") };
        let (mut replica, mut sent, now) = (copy_on(node), Vec::new(), Duration::ZERO);
        for (kind, is_small, numbers, blocks) in messages {
            replica.connected(peer, &mut sent, now);
            if !is_primary {
                replica.receive(peer, (Message::Hello { epoch: 1, bytes: 128 }, &[]), &mut sent, now).unwrap();
            }
            replica.tick(&mut sent, now).unwrap();
            let bytes = postcard::to_stdvec(&(kind, numbers.map(|number| if is_small { number % 140 } else { number }))).unwrap();
            if let Ok(message) = postcard::from_bytes(&bytes) {
                replica.receive(peer, (message, &vec![1; blocks * 8]), &mut sent, now).unwrap();
                replica.tick(&mut sent, now).unwrap();
            }
        }
    }
}
