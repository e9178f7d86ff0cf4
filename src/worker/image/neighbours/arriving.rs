//! The layers that this node is getting, for nodes that ask for them.

use super::choose::Choice;
use super::messages::LayerState;
use crate::tar_record::RecordedLayer;
use coracle_oci::digest::Digest;
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use tokio::sync::watch;

/// Maximum number of other nodes remembered as rivals for one layer.
const RIVALS_MAX: usize = 128;

#[derive(Debug, Default)]
pub struct ArrivingLayers {
    table: Mutex<Table>,
}

#[derive(Debug, Default)]
struct Table {
    /// Layers whose turn has come.
    claimed: BTreeMap<Digest, Arc<ArrivingLayer>>,
    /// Layers of running pulls that reach a registry, with the number of these pulls.
    planned: BTreeMap<Digest, usize>,
}

/// A layer that this node is about to get or is getting.
#[derive(Debug)]
pub struct ArrivingLayer {
    /// It comes from a registry if no node has it.
    pub fetches: bool,
    election: Mutex<FetcherElection>,
    /// The number of nodes that pass it on before it arrives here.
    hops: AtomicU8,
    /// Set as soon as bytes arrive.
    data: watch::Sender<Option<RecordedLayer>>,
}

/// Which node fetches the layer, if several could.
#[derive(Debug, Default)]
struct FetcherElection {
    /// Nodes that have told this one that they want to fetch it too.
    rivals: BTreeSet<u64>,
    /// This node fetches it.
    is_won: bool,
}

impl ArrivingLayer {
    fn election(&self) -> MutexGuard<'_, FetcherElection> {
        self.election.lock()
    }

    /// Decides with the rivals known so far. Nodes that ask later learn the result.
    pub fn decide(&self, choose: impl FnOnce(&[u64]) -> Choice) -> Choice {
        let mut election = self.election();
        let rivals: Vec<u64> = election.rivals.iter().copied().collect();
        let choice = choose(&rivals);
        election.is_won = choice == Choice::Registry;
        choice
    }

    /// The answer to the node `from`, which may want to fetch the layer too.
    pub fn state_for(&self, from: u64, fetches: bool) -> LayerState {
        let hops = self.hops();
        if self.data.borrow().is_some() {
            return LayerState::Arriving { hops };
        }
        if !self.fetches {
            return LayerState::Absent;
        }
        let mut election = self.election();
        if election.is_won {
            return LayerState::Arriving { hops };
        }
        if fetches && election.rivals.len() < RIVALS_MAX {
            election.rivals.insert(from);
        }
        LayerState::Claimed
    }

    pub fn hops(&self) -> u8 {
        self.hops.load(Ordering::Relaxed)
    }

    pub fn set_hops(&self, hops: u8) {
        self.hops.store(hops, Ordering::Relaxed);
    }

    /// Shows the data to followers, or hides it after a failure.
    pub fn set_data(&self, data: Option<RecordedLayer>) {
        self.data.send_replace(data);
    }

    pub fn data(&self) -> watch::Receiver<Option<RecordedLayer>> {
        self.data.subscribe()
    }
}

impl ArrivingLayers {
    // The table is valid even if another thread panicked with the lock held.
    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock()
    }

    /// Announces that this node gets the layer now, until the result is dropped. Only one claim per layer may exist.
    pub fn claim(self: &Arc<Self>, diff_id: &Digest, fetches: bool) -> Claim {
        let layer = Arc::new(ArrivingLayer {
            fetches,
            election: Mutex::default(),
            hops: AtomicU8::new(0),
            data: watch::Sender::new(None),
        });
        self.table()
            .claimed
            .insert(diff_id.clone(), Arc::clone(&layer));
        Claim {
            all: Arc::clone(self),
            diff_id: diff_id.clone(),
            layer,
        }
    }

    /// Announces that a pull will get these layers, until the result is dropped.
    pub fn plan(self: &Arc<Self>, diff_ids: &[Digest]) -> Plan {
        let mut table = self.table();
        for diff_id in diff_ids {
            *table.planned.entry(diff_id.clone()).or_default() += 1;
        }
        Plan {
            all: Arc::clone(self),
            diff_ids: diff_ids.to_vec(),
        }
    }

    pub fn get(&self, diff_id: &Digest) -> Option<Arc<ArrivingLayer>> {
        self.table().claimed.get(diff_id).cloned()
    }

    pub fn is_planned(&self, diff_id: &Digest) -> bool {
        self.table().planned.contains_key(diff_id)
    }
}

/// Withdraws the announcement when dropped. Nodes that wait for the layer are then refused.
pub struct Claim {
    all: Arc<ArrivingLayers>,
    diff_id: Digest,
    pub layer: Arc<ArrivingLayer>,
}

impl Drop for Claim {
    fn drop(&mut self) {
        let mut table = self.all.table();
        if let Some(layer) = table.claimed.get(&self.diff_id)
            && Arc::ptr_eq(layer, &self.layer)
        {
            table.claimed.remove(&self.diff_id);
        }
        drop(table);
        // Wakes nodes that wait for it.
        self.layer.data.send_modify(|_| {});
    }
}

pub struct Plan {
    all: Arc<ArrivingLayers>,
    diff_ids: Vec<Digest>,
}

impl Drop for Plan {
    fn drop(&mut self) {
        let mut table = self.all.table();
        for diff_id in &self.diff_ids {
            if let Some(count) = table.planned.get_mut(diff_id) {
                *count -= 1;
                if *count == 0 {
                    table.planned.remove(diff_id);
                }
            }
        }
    }
}
