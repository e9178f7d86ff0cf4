//! Finds the objects of a table by a property, such as a label or an owner, without reading all others.

use super::table::Watched;
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

/// Stores only the hash of a property, so an entry has 16 bytes. Callers check what they find.
#[derive(Debug)]
pub struct Index<T>(BTreeSet<(u64, Option<ByName<T>>)>);

#[derive(Debug)]
struct ByName<T>(Arc<T>);

impl<T> Default for Index<T> {
    fn default() -> Index<T> {
        Index(BTreeSet::new())
    }
}

fn hash(property: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    property.hash(&mut hasher);
    hasher.finish()
}

impl<T: Watched> Index<T> {
    pub fn insert(&mut self, property: impl Hash, object: &Arc<T>) {
        self.0
            .insert((hash(property), Some(ByName(object.clone()))));
    }

    pub fn remove(&mut self, property: impl Hash, object: &Arc<T>) {
        self.0
            .remove(&(hash(property), Some(ByName(object.clone()))));
    }

    /// All objects with the property and perhaps others, by namespace and name.
    pub fn find<P: Hash>(
        &self,
        property: P,
    ) -> impl Iterator<Item = &Arc<T>> + Clone + use<'_, T, P> {
        let wanted = hash(property);
        let entries = self.0.range((wanted, None)..);
        entries
            .map_while(move |(hash, object)| Some(&object.as_ref().filter(|_| *hash == wanted)?.0))
    }
}

impl<T: Watched> Ord for ByName<T> {
    fn cmp(&self, other: &ByName<T>) -> Ordering {
        let (own, other) = (self.0.metadata(), other.0.metadata());
        (&own.namespace, &own.name).cmp(&(&other.namespace, &other.name))
    }
}

impl<T: Watched> PartialOrd for ByName<T> {
    fn partial_cmp(&self, other: &ByName<T>) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<T: Watched> PartialEq for ByName<T> {
    fn eq(&self, other: &ByName<T>) -> bool {
        self.cmp(other).is_eq()
    }
}

impl<T: Watched> Eq for ByName<T> {}
