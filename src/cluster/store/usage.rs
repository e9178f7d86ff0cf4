//! The running total of what all objects weigh, for a limit on their sum. It is only kept in memory.

use super::engine::EngineError;
use super::rows::{self, Row};
use super::{Change, Store, StoreError, StoreState};
use parking_lot::Mutex;
use std::collections::BTreeMap;

/// The weight of an object, by its key and JSON.
pub type Weigh = fn(&str, &[u8]) -> u64;

/// Unreadable rows that a count skips before it fails. A few damaged rows must not stop all writes.
const UNREADABLE_ROWS_MAX: usize = 64;

/// The objects of one resource in one namespace.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CollectionUsage {
    pub weight: u64,
    pub objects: u64,
}

#[derive(Debug)]
struct Totals {
    weigh: Weigh,
    weight: u64,
    collections: BTreeMap<String, CollectionUsage>,
}

fn collection(key: &str) -> &str {
    key.rsplit_once('/').unwrap_or_default().0
}

impl Totals {
    fn add(&mut self, key: &str, weight: u64) {
        let usage = self
            .collections
            .entry(collection(key).to_owned())
            .or_default();
        usage.weight += weight;
        usage.objects += 1;
        self.weight += weight;
    }

    fn remove(&mut self, key: &str, weight: u64) {
        self.weight = self.weight.saturating_sub(weight);
        match self.collections.get_mut(collection(key)) {
            Some(usage) if usage.objects > 1 => {
                usage.weight = usage.weight.saturating_sub(weight);
                usage.objects -= 1;
            }
            _ => drop(self.collections.remove(collection(key))),
        }
    }
}

/// `None` until somebody asks, and after the state was replaced.
#[derive(Debug, Default)]
pub(super) struct Usage(Mutex<Option<Totals>>);

impl Usage {
    fn read<T>(&self, read: impl Fn(&Totals) -> T) -> Option<T> {
        self.0.lock().as_ref().map(read)
    }

    /// The caller holds `applying`.
    pub(super) fn record<'c>(&self, changes: impl Iterator<Item = &'c Change>) {
        let Some(weigh) = self.read(|totals| totals.weigh) else {
            return;
        };
        for change in changes {
            let key = &change.key.0;
            let [before, after] =
                [&change.before, &change.after].map(|json| Some(weigh(key, json.as_ref()?)));
            if let Some(totals) = &mut *self.0.lock() {
                if let Some(weight) = after {
                    totals.add(key, weight);
                }
                if let Some(weight) = before {
                    totals.remove(key, weight);
                }
            }
        }
    }

    /// The caller holds `applying`.
    pub(super) fn forget(&self) {
        *self.0.lock() = None;
    }
}

impl Store {
    /// Notifies of every applied change.
    pub fn subscribe(&self) -> tokio::sync::watch::Receiver<super::Revision> {
        self.shared.changes.subscribe()
    }

    /// The sum of `weigh` over all objects. The first call reads them one by one and holds up writes meanwhile; from then
    /// on each change updates the sum. All calls must pass the same function.
    pub fn total_weight(&self, weigh: Weigh) -> Result<u64, StoreError> {
        self.read_totals(weigh, |totals| totals.weight)
    }

    /// The heaviest collections, each as `RESOURCE/NAMESPACE` or `RESOURCE`, in the manner of [`Store::total_weight`].
    pub fn largest_collections(
        &self,
        weigh: Weigh,
        count: usize,
    ) -> Result<Vec<(String, CollectionUsage)>, StoreError> {
        self.read_totals(weigh, |totals| {
            let mut all: Vec<_> = totals.collections.iter().collect();
            all.sort_by_key(|(_, usage)| std::cmp::Reverse(usage.weight));
            let largest = all.into_iter().take(count);
            largest
                .map(|(name, usage)| (name.clone(), *usage))
                .collect()
        })
    }

    fn read_totals<T>(&self, weigh: Weigh, read: impl Fn(&Totals) -> T) -> Result<T, StoreError> {
        let shared = &*self.shared;
        if let Some(result) = shared.usage.read(&read) {
            return Ok(result);
        }
        coracle_containment::block_in_place(|| {
            let _applying = shared.applying.lock();
            if let Some(result) = shared.usage.read(&read) {
                return Ok(result);
            }
            let totals = count(shared, weigh)?;
            let result = read(&totals);
            *shared.usage.0.lock() = Some(totals);
            Ok(result)
        })
    }
}

fn count(shared: &StoreState, weigh: Weigh) -> Result<Totals, EngineError> {
    let buffered = shared.dirty().rows.clone();
    let mut totals = Totals {
        weigh,
        weight: 0,
        collections: BTreeMap::new(),
    };
    for (key, row) in &buffered {
        if let Some(row) = row {
            totals.add(key, weigh(key, &row.json));
        }
    }
    let mut unreadable = 0;
    let (from, to) = (rows::object_key(""), rows::objects_end(""));
    for row in shared.engine.range(&from, &to) {
        match row.and_then(|(key, row)| Ok((rows::key_of_object(key)?.0, Row::decode(row)?))) {
            Ok((key, _)) if buffered.contains_key(&key) => {}
            Ok((key, row)) => totals.add(&key, weigh(&key, &row.json)),
            Err(_) if unreadable < UNREADABLE_ROWS_MAX => unreadable += 1,
            Err(error) => return Err(error),
        }
    }
    Ok(totals)
}
