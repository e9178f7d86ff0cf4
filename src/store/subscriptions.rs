//! Groups watches by resource, so that a change wakes only the watches of its own resource.

use super::Key;
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use tokio::sync::watch;

/// What the watches of one resource share. Positions are sequence numbers of the history, and change under its lock.
#[derive(Debug)]
pub struct Subscription {
    /// No change of the resource is at or after this position.
    changed_until: AtomicU64,
    /// No change of the resource at or after this position was dropped.
    dropped_until: AtomicU64,
    wake: watch::Sender<()>,
}

impl Subscription {
    pub fn has_changes_from(&self, position: u64) -> bool {
        position < self.changed_until.load(Ordering::Relaxed)
    }

    pub fn has_lost_changes_from(&self, position: u64) -> bool {
        position < self.dropped_until.load(Ordering::Relaxed)
    }

    pub fn receiver(&self) -> watch::Receiver<()> {
        self.wake.subscribe()
    }

    pub fn wake(&self) {
        self.wake.send_replace(());
    }
}

/// The resources that have watches. The empty name stands for all resources.
#[derive(Debug, Default)]
pub struct Subscriptions(HashMap<String, Weak<Subscription>>);

/// The resource of a key or of all keys with a prefix; empty if they may have several.
fn resource(key: &str) -> &str {
    key.split_once('/').map_or("", |(resource, _)| resource)
}

impl Subscriptions {
    /// The subscription for keys with `prefix`. `history`: the positions of the changes that the history has now.
    pub fn subscribe(&mut self, prefix: &str, history: std::ops::Range<u64>) -> Arc<Subscription> {
        let name = resource(prefix);
        if let Some(known) = self.0.get(name).and_then(Weak::upgrade) {
            return known;
        }
        self.0.retain(|_, other| other.strong_count() > 0);
        let new = Arc::new(Subscription {
            changed_until: history.end.into(),
            dropped_until: history.start.into(),
            wake: watch::Sender::new(()),
        });
        self.0.insert(name.to_owned(), Arc::downgrade(&new));
        new
    }

    /// The subscriptions that include `key`.
    pub fn of(&self, key: &Key) -> impl Iterator<Item = Arc<Subscription>> {
        let names = [resource(&key.0), ""].into_iter();
        names.filter_map(|name| self.0.get(name)?.upgrade())
    }

    pub fn all(&self) -> impl Iterator<Item = Arc<Subscription>> {
        self.0.values().filter_map(Weak::upgrade)
    }

    pub fn record_change(&self, key: &Key, position: u64) {
        for one in self.of(key) {
            one.changed_until.store(position + 1, Ordering::Relaxed);
        }
    }

    pub fn record_drop(&self, key: &Key, position: u64) {
        for one in self.of(key) {
            one.dropped_until.store(position + 1, Ordering::Relaxed);
        }
    }

    /// Records that unknown changes before `position` are missing.
    pub fn record_gap(&self, position: u64) {
        for one in self.all() {
            one.dropped_until.store(position, Ordering::Relaxed);
        }
    }
}
