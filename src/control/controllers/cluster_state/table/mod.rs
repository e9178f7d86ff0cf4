//! The objects of one kind, each in the newest known version.
//!
//! Updates come from the watch and, earlier, from the results of our own writes. Versions are compared by
//! resourceVersion, because all kinds share one revision counter
//! (<https://kubernetes.io/docs/reference/using-api/api-concepts/#resource-versions>).

use super::index::Index;
use coracle_client::informer::Event;
use coracle_client::{object_path, version_of};
use coracle_object::selector::LabelSelector;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use k8s_openapi::{Metadata, Resource};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Namespace and name. The namespace is empty for cluster-scoped kinds.
pub type Key = (String, String);

/// An object type that a table can hold.
pub trait Watched: Metadata<Ty = ObjectMeta> + Clone + std::fmt::Debug {}
impl<T: Metadata<Ty = ObjectMeta> + Clone + std::fmt::Debug> Watched for T {}

/// An object before and after a change.
#[derive(Debug)]
pub struct Diff<T> {
    pub old: Option<Arc<T>>,
    pub new: Option<Arc<T>>,
}

/// The labels by which an object selects others.
type Selector<T> = fn(&T) -> Option<&BTreeMap<String, String>>;

/// Bounded by the number of objects in the store.
#[derive(Debug)]
pub struct Table<T> {
    objects: BTreeMap<Key, Arc<T>>,
    /// By the uid of the controller.
    owned: Index<T>,
    /// By namespace, label and its value.
    labelled: Index<T>,
    /// By namespace and one label of the object's selector, with its value.
    selecting: Index<T>,
    selector: Selector<T>,
    /// The latest revision received from the watch.
    watch_revision: u64,
    known: bool,
}

impl<T> Default for Table<T> {
    fn default() -> Table<T> {
        Table {
            objects: BTreeMap::new(),
            owned: Index::default(),
            labelled: Index::default(),
            selecting: Index::default(),
            selector: |_| None,
            watch_revision: 0,
            known: false,
        }
    }
}

pub fn key(meta: &ObjectMeta) -> Key {
    (
        meta.namespace.clone().unwrap_or_default(),
        meta.name.clone().unwrap_or_default(),
    )
}

fn namespace_of(meta: &ObjectMeta) -> &str {
    meta.namespace.as_deref().unwrap_or_default()
}

pub fn labels(meta: &ObjectMeta) -> &BTreeMap<String, String> {
    static NONE: BTreeMap<String, String> = BTreeMap::new();
    meta.labels.as_ref().unwrap_or(&NONE)
}

/// Frees the spare capacity of decoded lists, and the managers of everything but the status.
fn shrink_to_fit(meta: &mut ObjectMeta) {
    if let Some(managers) = &mut meta.managed_fields {
        managers.retain(|manager| manager.subresource.as_deref() == Some("status"));
        managers.shrink_to_fit();
    }
    if let Some(owners) = &mut meta.owner_references {
        owners.shrink_to_fit();
    }
    if let Some(finalizers) = &mut meta.finalizers {
        finalizers.shrink_to_fit();
    }
}

/// The object's revision. Objects without one count as oldest.
fn revision(meta: &ObjectMeta) -> u64 {
    let version = meta.resource_version.as_deref();
    version.and_then(|v| v.parse().ok()).unwrap_or(0)
}

/// The owner reference with `controller: true`.
pub fn controller(meta: &ObjectMeta) -> Option<&OwnerReference> {
    let owners = meta.owner_references.iter().flatten();
    owners.into_iter().find(|o| o.controller == Some(true))
}

/// Names an object for the breaker of crash loops.
#[derive(Debug)]
pub struct ObjectId {
    /// In the API.
    pub path: String,
    /// Empty if the object is not in the table.
    pub version: String,
}

impl<T: Watched + Resource> Table<T> {
    pub fn identify(&self, key: &Key) -> ObjectId {
        let namespace = Some(key.0.as_str()).filter(|name| !name.is_empty());
        let version = self.get(key).map(|object| version_of(object.metadata()));
        ObjectId {
            path: object_path(
                T::GROUP,
                T::VERSION,
                T::URL_PATH_SEGMENT,
                namespace,
                Some(&key.1),
                None,
            ),
            version: version.unwrap_or_default(),
        }
    }
}

impl<T: Watched> Table<T> {
    /// An empty table that can answer [`Table::selecting`].
    pub fn with_selector(self, selector: Selector<T>) -> Table<T> {
        Table { selector, ..self }
    }

    /// Whether all objects have been listed.
    pub fn is_synced(&self) -> bool {
        self.known
    }

    pub fn get(&self, key: &Key) -> Option<&Arc<T>> {
        self.objects.get(key)
    }

    pub fn count(&self) -> usize {
        self.objects.len()
    }

    pub fn iter(&self) -> impl Iterator<Item = &Arc<T>> {
        self.objects.values()
    }

    /// Objects in a namespace, by name.
    pub fn in_namespace<'a>(&'a self, namespace: &'a str) -> impl Iterator<Item = &'a Arc<T>> {
        let from = (namespace.to_owned(), String::new());
        let range = self.objects.range(from..);
        range
            .take_while(move |(key, _)| key.0 == namespace)
            .map(|(_, object)| object)
    }

    /// Objects whose controller has this uid, by name.
    pub fn owned_by<'a>(&'a self, uid: &'a str) -> impl Iterator<Item = &'a Arc<T>> {
        let found = self.owned.find(uid);
        found.filter(move |object| {
            controller(object.metadata()).is_some_and(|owner| owner.uid == uid)
        })
    }

    /// Objects in a namespace that have all these labels, by name. Reads only those with the rarest label.
    pub fn with_labels<'a>(
        &'a self,
        namespace: &'a str,
        labels: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> impl Iterator<Item = &'a Arc<T>> {
        let labels: Vec<_> = labels.into_iter().collect();
        let find =
            |(label, value): (&'a str, &'a str)| self.labelled.find((namespace, label, value));
        let rarest = labels.iter().copied().map(find).reduce(shorter);
        let all = rarest.is_none().then(|| self.in_namespace(namespace));
        let found = rarest
            .into_iter()
            .flatten()
            .chain(all.into_iter().flatten());
        found.filter(move |object| {
            let meta = object.metadata();
            let value = |label| Some(meta.labels.as_ref()?.get(label)?.as_str());
            namespace_of(meta) == namespace
                && labels
                    .iter()
                    .all(|(label, wanted)| value(*label) == Some(wanted))
        })
    }

    /// Objects in a namespace that match the selector, by name.
    pub fn selected<'a>(
        &'a self,
        namespace: &'a str,
        selector: &'a LabelSelector,
    ) -> impl Iterator<Item = &'a Arc<T>> {
        let found = self.with_labels(namespace, selector.required_labels());
        found.filter(|object| selector.matches(labels(object.metadata())))
    }

    /// Objects whose selector matches the object with this metadata.
    pub fn selecting<'a>(&'a self, other: &'a ObjectMeta) -> impl Iterator<Item = &'a Arc<T>> {
        let (namespace, labels) = (namespace_of(other), labels(other));
        let found = labels
            .iter()
            .flat_map(move |(label, value)| self.selecting.find((namespace, label, value)));
        found.filter(move |object| {
            let mut required = (self.selector)(object).into_iter().flatten();
            namespace_of(object.metadata()) == namespace
                && required.all(|(label, value)| labels.get(label) == Some(value))
        })
    }

    /// Applies a watch event.
    pub fn apply(&mut self, event: Event<T>) -> Vec<Diff<T>> {
        self.known |= matches!(event, Event::Restarted(_));
        let removed_at = match &event {
            Event::Deleted(object) => {
                let at = revision(object.metadata());
                self.watch_revision = self.watch_revision.max(at);
                at
            }
            // Objects that a new list lacks are gone, whatever their revision.
            _ => u64::MAX,
        };
        let (removed, updated) = event.split(self.objects.keys(), |object| key(object.metadata()));
        let mut diffs = Vec::new();
        for object in updated {
            self.watch_revision = self.watch_revision.max(revision(object.metadata()));
            diffs.extend(self.set(object));
        }
        for key in removed {
            diffs.extend(self.remove(&key, removed_at));
        }
        diffs
    }

    /// Applies an object that a write returned. Ignored if the watch is already past this revision, because the object
    /// may have been deleted since.
    pub fn apply_written(&mut self, object: T) -> Option<Diff<T>> {
        if revision(object.metadata()) > self.watch_revision {
            self.set(object)
        } else {
            None
        }
    }

    /// Applies a deletion that the API has confirmed.
    pub fn apply_deleted(&mut self, key: &Key, uid: &str) -> Option<Diff<T>> {
        let held = self.objects.get(key)?;
        let same = held.metadata().uid.as_deref() == Some(uid);
        let at = revision(held.metadata());
        same.then(|| self.remove(key, at)).flatten()
    }

    fn set(&mut self, mut object: T) -> Option<Diff<T>> {
        shrink_to_fit(object.metadata_mut());
        let key = key(object.metadata());
        let old = self.objects.get(&key).cloned();
        if let Some(old) = &old
            && revision(object.metadata()) <= revision(old.metadata())
        {
            return None;
        }
        if let Some(old) = &old {
            self.unindex(old);
        }
        let new = Arc::new(object);
        self.index(&new);
        self.objects.insert(key, new.clone());
        Some(Diff {
            old,
            new: Some(new),
        })
    }

    /// `at`: the revision of the deletion. A newer object of the same name stays.
    fn remove(&mut self, key: &Key, at: u64) -> Option<Diff<T>> {
        if revision(self.objects.get(key)?.metadata()) > at {
            return None;
        }
        let old = self.objects.remove(key)?;
        self.unindex(&old);
        Some(Diff {
            old: Some(old),
            new: None,
        })
    }

    fn index(&mut self, object: &Arc<T>) {
        let meta = object.metadata();
        if let Some(owner) = controller(meta) {
            self.owned.insert(&owner.uid, object);
        }
        for (label, value) in labels(meta) {
            self.labelled
                .insert((namespace_of(meta), label, value), object);
        }
        let required = (self.selector)(object).into_iter().flatten();
        let required = required.map(|(label, value)| (namespace_of(meta), label, value));
        if let Some(rarest) = required.min_by_key(|label| self.selecting.find(*label).count()) {
            self.selecting.insert(rarest, object);
        }
    }

    fn unindex(&mut self, object: &Arc<T>) {
        let meta = object.metadata();
        if let Some(owner) = controller(meta) {
            self.owned.remove(&owner.uid, object);
        }
        for (label, value) in labels(meta) {
            self.labelled
                .remove((namespace_of(meta), label, value), object);
        }
        for (label, value) in (self.selector)(object).into_iter().flatten() {
            self.selecting
                .remove((namespace_of(meta), label, value), object);
        }
    }
}

/// The iterator with fewer items, found in the time of that one.
fn shorter<I: Iterator + Clone>(first: I, second: I) -> I {
    let mut rest = second.clone();
    if first.clone().all(|_| rest.next().is_some()) {
        first
    } else {
        second
    }
}

impl<T: Watched> Diff<T> {
    /// The new object, or the old one if it was deleted.
    pub fn latest(&self) -> Option<&Arc<T>> {
        self.new.as_ref().or(self.old.as_ref())
    }

    pub fn key(&self) -> Option<Key> {
        self.latest().map(|object| key(object.metadata()))
    }

    /// The controllers of this kind that own the object, or did before the change.
    pub fn controllers(&self, kind: &str) -> Vec<Key> {
        let mut keys = Vec::new();
        for object in [&self.old, &self.new].into_iter().flatten() {
            let meta = object.metadata();
            if let Some(owner) = controller(meta).filter(|owner| owner.kind == kind) {
                let key = (
                    meta.namespace.clone().unwrap_or_default(),
                    owner.name.clone(),
                );
                if !keys.contains(&key) {
                    keys.push(key);
                }
            }
        }
        keys
    }
}

#[cfg(test)]
mod tests;
