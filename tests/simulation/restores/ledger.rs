//! What the operator has ordered and clients were promised, kept apart from the code under test.

use coracle_store::{ListOptions, Store};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub struct Ledger {
    /// By generation ID: all that it stems from, or was chosen over.
    ancestors: BTreeMap<u64, BTreeSet<u64>>,
    pub rehearsals: BTreeSet<u64>,
    /// The generations that were ordered for the whole cluster, the oldest first.
    pub orders: Vec<u64>,
    /// The key of each acknowledged write, and its generation.
    pub writes: BTreeMap<String, u64>,
    /// The keys in the copies of stores that were given up.
    pub copied: BTreeSet<String>,
    pub violation: Option<String>,
}

impl Ledger {
    pub fn add_parents(&mut self, generation: u64, parents: impl IntoIterator<Item = u64>) {
        for parent in parents {
            let inherited = self.ancestors.get(&parent).cloned().unwrap_or_default();
            let ancestors = self.ancestors.entry(generation).or_default();
            ancestors.extend(inherited.into_iter().chain([parent]));
        }
    }

    pub fn latest_order(&self) -> u64 {
        self.orders.last().copied().unwrap_or(0)
    }

    /// Checks that a board may give up the generation `from` for `to`.
    pub fn check_move(&mut self, from: u64, to: u64, is_told_by_server: bool) {
        let is_ordered = self
            .ancestors
            .get(&to)
            .is_some_and(|all| all.contains(&from));
        let violation = if self.rehearsals.contains(&to) {
            "a living cluster yields to a rehearsal"
        } else if !is_ordered {
            "a store is given up without an order"
        } else if !is_told_by_server {
            "a store is given up on a witness's word"
        } else {
            return;
        };
        self.violation
            .get_or_insert(format!("{violation}: {from:x} for {to:x}"));
    }

    /// `stores`: the generation and the keys of each server at the end.
    pub fn check_writes(&self, stores: &[(u64, BTreeSet<String>)]) -> Result<(), String> {
        for (key, generation) in &self.writes {
            if stores
                .iter()
                .any(|(id, keys)| id == generation && !keys.contains(key))
            {
                return Err(format!("a write is lost in its own generation: {key}"));
            }
            if !self.copied.contains(key) && !stores.iter().any(|(_, keys)| keys.contains(key)) {
                return Err(format!(
                    "a store was dropped without a complete copy: {key}"
                ));
            }
        }
        Ok(())
    }
}

pub fn keys(store: &Store) -> Result<BTreeSet<String>, String> {
    let page = store
        .list(&ListOptions::default())
        .map_err(|e| e.to_string())?;
    Ok(page.items.into_iter().map(|item| item.key.0).collect())
}
