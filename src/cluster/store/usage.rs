//! The running total of what all objects weigh, for a limit on their sum. It is only kept in memory.

use super::engine::EngineError;
use super::rows::{self, Row};
use super::{Change, Store, StoreError, StoreState};
use parking_lot::{Mutex, MutexGuard};

/// The weight of an object, by its key and JSON.
pub type Weigh = fn(&str, &[u8]) -> u64;

/// Unreadable rows that a count skips before it fails. A few damaged rows must not stop all writes.
const UNREADABLE_ROWS_MAX: usize = 64;

/// `None` until somebody asks, and after the state was replaced.
#[derive(Debug, Default)]
pub(super) struct Usage(Mutex<Option<(Weigh, u64)>>);

impl Usage {
    fn lock(&self) -> MutexGuard<'_, Option<(Weigh, u64)>> {
        self.0.lock()
    }

    fn total(&self) -> Option<u64> {
        self.lock().map(|(_, total)| total)
    }

    /// The caller holds `applying`.
    pub(super) fn record<'c>(&self, changes: impl Iterator<Item = &'c Change>) {
        let Some((weigh, mut total)) = *self.lock() else {
            return;
        };
        for change in changes {
            let weight = |json: Option<&[u8]>| json.map_or(0, |json| weigh(&change.key.0, json));
            total += weight(change.after.as_deref());
            total = total.saturating_sub(weight(change.before.as_deref()));
        }
        *self.lock() = Some((weigh, total));
    }

    /// The caller holds `applying`.
    pub(super) fn forget(&self) {
        *self.lock() = None;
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
        let shared = &*self.shared;
        if let Some(total) = shared.usage.total() {
            return Ok(total);
        }
        let applying = shared.applying.lock();
        let _applying = applying;
        if let Some(total) = shared.usage.total() {
            return Ok(total);
        }
        let total = count(shared, weigh)?;
        *shared.usage.lock() = Some((weigh, total));
        Ok(total)
    }
}

fn count(shared: &StoreState, weigh: Weigh) -> Result<u64, EngineError> {
    let buffered = shared.dirty().rows.clone();
    let mut total = 0;
    for (key, row) in &buffered {
        total += row.as_ref().map_or(0, |row| weigh(key, &row.json));
    }
    let mut unreadable = 0;
    let (from, to) = (rows::object_key(""), rows::objects_end(""));
    for row in shared.engine.range(&from, &to) {
        match row.and_then(|(key, row)| Ok((rows::key_of_object(key)?.0, Row::decode(row)?))) {
            Ok((key, _)) if buffered.contains_key(&key) => {}
            Ok((key, row)) => total += weigh(&key, &row.json),
            Err(_) if unreadable < UNREADABLE_ROWS_MAX => unreadable += 1,
            Err(error) => return Err(error),
        }
    }
    Ok(total)
}
