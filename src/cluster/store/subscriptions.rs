//! Groups watches by resource, and by a namespace or a field within it, so that a change wakes only the watches that it concerns.

use super::Change;
use coracle_object::json_text;
use parking_lot::{Mutex, MutexGuard};
use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use tokio::sync::watch;

/// The objects of a resource that have a certain text in a field, such as the pods of a node.
#[derive(Debug, Clone, Copy)]
pub struct FieldValue<'v> {
    /// A JSON pointer. Each pointer that is watched makes the resource's changes a little slower.
    pub pointer: &'static str,
    pub value: &'v str,
}

/// State that the watches of the same objects share. Positions are sequence numbers of the history, and change under its lock.
#[derive(Debug)]
pub struct Subscription {
    /// The history's end when this was created. Any change before it may concern the objects.
    start: u64,
    /// The positions of the objects' changes since `start` that the history has, in order.
    changes: Mutex<VecDeque<u64>>,
    /// No change of the objects at or after this position was dropped.
    dropped_until: AtomicU64,
    /// The position of the next change that each watch will read.
    cursors: Mutex<Vec<Weak<AtomicU64>>>,
    wake: watch::Sender<()>,
}

impl Subscription {
    /// The first position at or after `position` whose change may concern the objects.
    pub fn next_change(&self, position: u64) -> Option<u64> {
        if position < self.start {
            return Some(position);
        }
        let changes = self.changes();
        let earlier = changes.partition_point(|change| *change < position);
        changes.get(earlier).copied()
    }

    pub fn has_lost_changes_from(&self, position: u64) -> bool {
        position < self.dropped_until.load(Ordering::Relaxed)
    }

    pub fn add_cursor(&self, position: u64) -> Arc<AtomicU64> {
        let cursor = Arc::new(AtomicU64::new(position));
        let mut cursors = self.cursors.lock();
        cursors.retain(|other| other.strong_count() > 0);
        cursors.push(Arc::downgrade(&cursor));
        cursor
    }

    /// Whether a watch that can go on has not read the change at `position`.
    pub fn has_unread(&self, position: u64) -> bool {
        let cursors = self.cursors.lock();
        let mut positions = cursors
            .iter()
            .filter_map(Weak::upgrade)
            .map(|cursor| cursor.load(Ordering::Relaxed));
        positions.any(|next| next <= position && !self.has_lost_changes_from(next))
    }

    pub fn receiver(&self) -> watch::Receiver<()> {
        self.wake.subscribe()
    }

    pub fn wake(&self) {
        self.wake.send_replace(());
    }

    fn drop_until(&self, position: u64) {
        self.dropped_until.store(position, Ordering::Relaxed);
        let mut changes = self.changes();
        while changes.front().is_some_and(|change| *change < position) {
            changes.pop_front();
        }
    }

    fn changes(&self) -> MutexGuard<'_, VecDeque<u64>> {
        self.changes.lock()
    }
}

type ByName = HashMap<String, Weak<Subscription>>;

/// The objects that have watches.
#[derive(Debug, Default)]
pub struct Subscriptions {
    /// By the result of [`resource`] or [`namespace`]. The empty name stands for all resources.
    resources: ByName,
    indexes: Vec<Index>,
}

/// The watched values of one field of a resource.
#[derive(Debug)]
struct Index {
    resource: String,
    pointer: &'static str,
    values: ByName,
}

/// The resource of a key or of all keys with a prefix; empty if they may have several.
fn resource(key: &str) -> &str {
    key.split_once('/').map_or("", |(resource, _)| resource)
}

/// The start of a key or prefix up to the end of its namespace, such as `secrets/default/`.
fn namespace(key: &str) -> Option<&str> {
    let (end, _) = key.match_indices('/').nth(1)?;
    key.get(..=end)
}

impl Subscriptions {
    /// The subscription for keys with `prefix`. `history`: the positions of the changes that the history has now.
    pub fn subscribe(
        &mut self,
        prefix: &str,
        field: Option<FieldValue<'_>>,
        history: std::ops::Range<u64>,
    ) -> Arc<Subscription> {
        let (by_name, name) = match (resource(prefix), field) {
            ("", _) => (&mut self.resources, ""),
            (resource, None) => (&mut self.resources, namespace(prefix).unwrap_or(resource)),
            (resource, Some(field)) => (self.index(resource, field.pointer), field.value),
        };
        if let Some(known) = by_name.get(name).and_then(Weak::upgrade) {
            return known;
        }
        by_name.retain(|_, other| other.strong_count() > 0);
        let new = Arc::new(Subscription {
            start: history.end,
            changes: Mutex::default(),
            dropped_until: history.start.into(),
            cursors: Mutex::default(),
            wake: watch::Sender::new(()),
        });
        by_name.insert(name.to_owned(), Arc::downgrade(&new));
        new
    }

    #[expect(clippy::indexing_slicing, reason = "the index was just found or added")]
    fn index(&mut self, resource: &str, pointer: &'static str) -> &mut ByName {
        let is_it = |index: &Index| index.resource == resource && index.pointer == pointer;
        let at = self.indexes.iter().position(is_it).unwrap_or_else(|| {
            self.indexes.push(Index {
                resource: resource.to_owned(),
                pointer,
                values: ByName::new(),
            });
            self.indexes.len() - 1
        });
        &mut self.indexes[at].values
    }

    /// The subscriptions that include the object before or after a change.
    pub fn of<'a>(&'a self, change: &'a Change) -> impl Iterator<Item = Arc<Subscription>> + 'a {
        let name = resource(&change.key.0);
        let names = [namespace(&change.key.0), Some(name), Some("")];
        let whole = names.map(|name| self.resources.get(name?));
        let indexes = self.indexes.iter();
        let parts = indexes
            .filter(move |index| index.resource == name)
            .flat_map(|index| {
                let [before, after] = [&change.before, &change.after]
                    .map(|json| Some(json_text::text(json.as_ref()?, index.pointer)));
                let before = before.filter(|before| Some(before) != after.as_ref());
                [before, after].map(|value| index.values.get(&*value?))
            });
        whole
            .into_iter()
            .chain(parts)
            .filter_map(|subscription| subscription?.upgrade())
    }

    pub fn all(&self) -> impl Iterator<Item = Arc<Subscription>> {
        let parts = self.indexes.iter().flat_map(|index| index.values.values());
        self.resources
            .values()
            .chain(parts)
            .filter_map(Weak::upgrade)
    }

    pub fn record_change(&self, change: &Change, position: u64) {
        for one in self.of(change) {
            one.changes().push_back(position);
        }
    }

    pub fn record_drop(&self, change: &Change, position: u64) {
        for one in self.of(change) {
            one.drop_until(position + 1);
        }
    }

    /// Records that unknown changes before `position` are missing.
    pub fn record_gap(&self, position: u64) {
        for one in self.all() {
            one.drop_until(position);
        }
    }
}
