//! Caches renewals of Leases in the leader's memory, so that they cost no write to disk.
//!
//! An update that changes only a Lease's `spec.renewTime` is acknowledged from memory. GET, LIST and WATCH show it. A
//! restart loses it, which looks as if the holder had renewed late.
//!
//! Clients see a Lease's resourceVersion as the stored revision plus the number of the renewal, so it only rises.
//! Compare-and-swap stays correct: each renewal has its own resourceVersion, and no renewal is accepted while a write
//! of the Lease to the store is in progress.

use crate::decode_stored;
use crate::encoding::encode::{encode, with_other_revision, with_revision};
use crate::kinds::Kind;
use crate::request::ResourcePath;
use crate::status::ApiResult;
use bytes::Bytes;
use coracle_object::json_fields::text;
use coracle_store::{Key, Revision, Store, Stored};
use parking_lot::{Mutex, MutexGuard};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::Notify;

/// The namespace of the nodes' heartbeats.
pub(crate) const NODE_LEASES: &str = "kube-node-lease";

/// Cached Leases: a few for each node and each elected leader. Renewals of further ones are written to the store.
const RENEWED_MAX: usize = 1024;

/// Marks the resourceVersion of a Lease. The bits below hold the stored revision and the number of the renewal (0: none
/// yet). It fits a positive `int64`, as which some clients parse it.
const LEASE_FLAG: u64 = 1 << 62;
const NUMBER_BITS: u32 = 30;
const RENEWAL_NUMBERS: u64 = 1 << NUMBER_BITS;
/// Renewals are cached only below this stored revision, which ten writes a second reach after ten years.
const BASE_REVISIONS: u64 = 1 << (62 - NUMBER_BITS);

fn lease_revision(base: Revision, number: u64) -> Revision {
    Revision(LEASE_FLAG | (base.0 << NUMBER_BITS) | number)
}

/// Renewal numbers follow the clock in steps of this many milliseconds, so that they also rise from one leader to the
/// next. The renewals of fifty nodes are slower than that. The numbers wrap after four years.
const STEP_MS: i64 = 125;

fn next_number(last: u64) -> u64 {
    let now = coracle_object::clock::now().as_millisecond() / STEP_MS;
    let now = u64::try_from(now).unwrap_or_default() % RENEWAL_NUMBERS;
    ((last + 1).max(now) % RENEWAL_NUMBERS).max(1)
}

/// The resourceVersion that clients see for an object stored at `revision`.
pub(crate) fn client_revision(kind: &Kind, revision: Revision) -> Revision {
    if is_lease(kind) && revision.0 < BASE_REVISIONS {
        lease_revision(revision, 0)
    } else {
        revision
    }
}

/// The stored revision behind a client's resourceVersion, which may come from a Lease.
pub(crate) fn stored_revision(version: u64) -> Revision {
    if version & LEASE_FLAG == 0 {
        return Revision(version);
    }
    Revision((version & (LEASE_FLAG - 1)) >> NUMBER_BITS)
}

/// A Lease that was renewed since it was stored.
struct CachedLease {
    /// The revision it was stored at. If the store has another one, this entry is outdated.
    base: Revision,
    /// The number and JSON of the last renewal.
    last: Option<(u64, Bytes)>,
    /// Writes to the store in progress.
    pending_writes: u32,
}

#[derive(Default)]
struct State {
    leases: BTreeMap<Key, CachedLease>,
    /// The number of the last renewal of any Lease.
    number: u64,
}

#[derive(Clone)]
pub(crate) struct LeaseCache {
    state: Arc<Mutex<State>>,
    /// Wakes watches of Leases.
    renewed: Arc<Notify>,
}

impl Default for LeaseCache {
    fn default() -> LeaseCache {
        let (leases, number) = (BTreeMap::new(), next_number(0));
        LeaseCache {
            state: Arc::new(Mutex::new(State { leases, number })),
            renewed: Arc::default(),
        }
    }
}

/// The renewals that one watch has still to send.
pub(crate) struct RenewalWatch {
    cache: LeaseCache,
    /// Prefix of the watched Leases' keys.
    prefix: String,
    /// The number of the last renewal that was sent.
    last_sent: u64,
}

impl RenewalWatch {
    /// Returns when there may be new renewals.
    pub async fn changed(&self) {
        loop {
            let renewed = self.cache.renewed.notified();
            tokio::pin!(renewed);
            // Registered before the check, so that a renewal in between wakes it.
            renewed.as_mut().enable();
            if self.cache.state().number != self.last_sent {
                return;
            }
            renewed.await;
        }
    }

    /// The Leases renewed since the last call, in order of renewal, each with its last renewal only.
    pub fn take(&mut self, store: &Store) -> ApiResult<Vec<Bytes>> {
        let mut found = Vec::new();
        {
            let state = self.cache.state();
            for (key, lease) in &state.leases {
                if let Some((number, json)) = &lease.last
                    && (*number > self.last_sent || state.number < self.last_sent)
                    && key.0.starts_with(&self.prefix)
                    // Otherwise the store has a newer version.
                    && store.get(key)?.is_some_and(|now| now.revision == lease.base)
                {
                    found.push((*number, json.clone()));
                }
            }
            self.last_sent = state.number;
        }
        found.sort_by_key(|(number, _)| *number);
        Ok(found.into_iter().map(|(_, json)| json).collect())
    }
}

/// Blocks renewals of a Lease while a write of it to the store is in progress.
#[must_use]
pub(crate) struct LeaseWriteGuard {
    cache: LeaseCache,
    key: Key,
}

impl Drop for LeaseWriteGuard {
    fn drop(&mut self) {
        let mut state = self.cache.state();
        let Some(lease) = state.leases.get_mut(&self.key) else {
            return;
        };
        lease.pending_writes = lease.pending_writes.saturating_sub(1);
        if lease.pending_writes == 0 && lease.last.is_none() {
            state.leases.remove(&self.key);
        }
    }
}

/// Whether a write to the store may go ahead.
pub(crate) enum LeaseWrite {
    /// It may: the object is not a Lease.
    Unrestricted,
    /// It may, as long as the guard is held.
    Guarded { _until_written: LeaseWriteGuard },
    /// It may not: the Lease was renewed since it was read.
    Conflict,
}

/// Whether a request is for Leases, which may be newer in the leader's memory than in the store.
pub(crate) fn is_lease_path(path: &ResourcePath) -> bool {
    path.group == "coordination.k8s.io" && path.resource == "leases"
}

pub(crate) fn is_lease(kind: &Kind) -> bool {
    kind.group == "coordination.k8s.io" && kind.plural == "leases"
}

impl LeaseCache {
    fn state(&self) -> MutexGuard<'_, State> {
        // Each change to the state is one assignment, so it stays consistent if a holder of the lock panics.
        self.state.lock()
    }

    /// Replaces a stored Lease by its last renewal.
    pub(crate) fn with_renewal(&self, kind: &Kind, mut stored: Stored) -> Stored {
        if is_lease(kind) {
            let state = self.state();
            let lease = state.leases.get(&stored.key);
            let lease = lease.filter(|lease| lease.base == stored.revision);
            stored.json = match lease.and_then(|lease| lease.last.as_ref()) {
                Some((_, json)) => json.clone(),
                None => with_other_revision(&stored.json, client_revision(kind, stored.revision)),
            };
        }
        stored
    }

    /// The resourceVersion of a list at `revision`. A watch from there gets all later renewals.
    pub(crate) fn list_revision(&self, kind: &Kind, revision: Revision) -> Revision {
        if is_lease(kind) && revision.0 < BASE_REVISIONS {
            lease_revision(revision, self.state().number)
        } else {
            revision
        }
    }

    /// Watches renewals of the Leases below `prefix`, from a client's resourceVersion on.
    pub(crate) fn watch_renewals(&self, prefix: &str, version: u64) -> RenewalWatch {
        let number = if version & LEASE_FLAG == 0 {
            0
        } else {
            version & (RENEWAL_NUMBERS - 1)
        };
        RenewalWatch {
            cache: self.clone(),
            prefix: prefix.to_owned(),
            last_sent: number,
        }
    }

    /// Accepts an update of `old` into the cache if it only renews the Lease and `old` is still current.
    pub(crate) fn renew(
        &self,
        kind: &Kind,
        store: &Store,
        old: &Stored,
        before: &Value,
        object: &Value,
    ) -> ApiResult<Option<Bytes>> {
        if !is_lease(kind) || !is_renewal(before, object) || old.revision.0 >= BASE_REVISIONS {
            return Ok(None);
        }
        let encoded = encode(object)?;
        let mut state = self.state();
        if state.leases.len() >= RENEWED_MAX && !state.leases.contains_key(&old.key) {
            drop_outdated(&mut state, store)?;
            if state.leases.len() >= RENEWED_MAX {
                return Ok(None);
            }
        }
        if store.get(&old.key)?.map(|now| now.revision) != Some(old.revision) {
            return Ok(None);
        }
        let number = next_number(state.number);
        let fresh = || CachedLease {
            base: old.revision,
            last: None,
            pending_writes: 0,
        };
        let lease = state.leases.entry(old.key.clone()).or_insert_with(fresh);
        if lease.pending_writes > 0 {
            return Ok(None);
        }
        if lease.base != old.revision {
            *lease = fresh();
        }
        if !lease.is_current(old, before) {
            return Ok(None);
        }
        let json = with_revision(&encoded, lease_revision(old.revision, number));
        lease.last = Some((number, json.clone()));
        state.number = number;
        self.renewed.notify_waiters();
        Ok(Some(json))
    }

    /// Call this before writing a change of `old` to the store.
    pub(crate) fn begin_write(&self, kind: &Kind, old: &Stored) -> ApiResult<LeaseWrite> {
        if !is_lease(kind) {
            return Ok(LeaseWrite::Unrestricted);
        }
        let object = decode_stored(&old.json)?;
        let mut state = self.state();
        let fresh = || CachedLease {
            base: old.revision,
            last: None,
            pending_writes: 0,
        };
        let lease = state.leases.entry(old.key.clone()).or_insert_with(fresh);
        if lease.base < old.revision {
            lease.base = old.revision;
            lease.last = None;
        }
        if !lease.is_current(old, &object) {
            return Ok(LeaseWrite::Conflict);
        }
        lease.pending_writes += 1;
        Ok(LeaseWrite::Guarded {
            _until_written: LeaseWriteGuard {
                cache: self.clone(),
                key: old.key.clone(),
            },
        })
    }
}

impl CachedLease {
    /// Whether `object` has the Lease's current resourceVersion.
    fn is_current(&self, old: &Stored, object: &Value) -> bool {
        let now = match &self.last {
            Some((number, _)) => lease_revision(self.base, *number),
            None if self.base.0 < BASE_REVISIONS => lease_revision(self.base, 0),
            None => self.base,
        };
        self.base == old.revision && text(object, "/metadata/resourceVersion") == now.0.to_string()
    }
}

/// Drops Leases that were changed or deleted in the store since.
fn drop_outdated(state: &mut State, store: &Store) -> ApiResult<()> {
    let mut outdated = Vec::new();
    for (key, lease) in &state.leases {
        let now = store.get(key)?.map(|stored| stored.revision);
        if now != Some(lease.base) && lease.pending_writes == 0 {
            outdated.push(key.clone());
        }
    }
    for key in outdated {
        state.leases.remove(&key);
    }
    Ok(())
}

/// Whether a client's update changes `spec.renewTime` only.
fn is_renewal(before: &Value, object: &Value) -> bool {
    let rest = |object: &Value| {
        let mut rest = object.clone();
        for (at, field) in [("/spec", "renewTime"), ("/metadata", "resourceVersion")] {
            if let Some(fields) = rest.pointer_mut(at).and_then(Value::as_object_mut) {
                fields.remove(field);
            }
        }
        rest
    };
    let renewed = |object: &Value| !text(object, "/spec/renewTime").is_empty();
    renewed(before) && renewed(object) && rest(before) == rest(object)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_a_changed_renew_time_is_a_renewal() {
        let lease = |holder: &str, time: &str| {
            json!({"metadata": {"name": "n", "resourceVersion": time.len().to_string()},
                "spec": {"holderIdentity": holder, "renewTime": time}})
        };
        for (object, want) in [
            (lease("a", "2026-01-01T00:00:10.000000Z"), true),
            (lease("a", "x"), true),
            (lease("b", "2026-01-01T00:00:10.000000Z"), false),
            (lease("a", ""), false),
            (json!({"spec": 3}), false),
        ] {
            let before = lease("a", "2026-01-01T00:00:00.000000Z");
            assert_eq!(is_renewal(&before, &object), want, "{object}");
        }
    }

    #[test]
    fn client_revisions_map_to_stored_ones() {
        for (base, number) in [(0, 0), (5, 1), (BASE_REVISIONS - 1, RENEWAL_NUMBERS - 1)] {
            let version = lease_revision(Revision(base), number);
            assert!(i64::try_from(version.0).is_ok());
            assert_eq!(stored_revision(version.0), Revision(base));
        }
        assert_eq!(stored_revision(7), Revision(7));
    }
}
