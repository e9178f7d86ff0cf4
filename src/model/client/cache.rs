//! A cache of watched objects, like client-go's `Store`: the chosen fields of each object by its key.

use super::informer::Event;
use std::collections::BTreeMap;

/// `V` has only the necessary fields. Bounded by the number of objects in the cluster, or by `MAX`: further objects are
/// ignored.
#[derive(Debug)]
pub struct ObjectCache<K, V, const MAX: usize = { usize::MAX }> {
    objects: BTreeMap<K, V>,
    is_synced: bool,
    is_over_limit: bool,
}

impl<K, V, const MAX: usize> Default for ObjectCache<K, V, MAX> {
    fn default() -> Self {
        ObjectCache {
            objects: BTreeMap::new(),
            is_synced: false,
            is_over_limit: false,
        }
    }
}

impl<K: Ord + Clone, V, const MAX: usize> ObjectCache<K, V, MAX> {
    /// Whether all objects have been listed.
    pub fn is_synced(&self) -> bool {
        self.is_synced
    }

    /// Whether an object was ignored because of `MAX`.
    pub fn is_over_limit(&self) -> bool {
        self.is_over_limit
    }

    pub fn objects(&self) -> &BTreeMap<K, V> {
        &self.objects
    }

    /// Applies a watch event. `fields`: what to keep of an object; `None` if it is irrelevant, as if it were deleted.
    pub fn apply<T>(
        &mut self,
        event: Event<T>,
        key: impl Fn(&T) -> K,
        fields: impl Fn(T) -> Option<V>,
    ) {
        self.update(event, key, fields, |_, _| false, |_, _, _| {});
    }

    /// The same, and calls `on_change` with the key, the old and the new fields of each object whose fields change.
    /// Equal fields are not replaced.
    pub fn apply_changes<T>(
        &mut self,
        event: Event<T>,
        key: impl Fn(&T) -> K,
        fields: impl Fn(T) -> Option<V>,
        on_change: impl FnMut(&K, Option<&V>, Option<&V>),
    ) where
        V: PartialEq,
    {
        self.update(event, key, fields, V::eq, on_change);
    }

    fn update<T>(
        &mut self,
        event: Event<T>,
        key: impl Fn(&T) -> K,
        fields: impl Fn(T) -> Option<V>,
        is_same: impl Fn(&V, &V) -> bool,
        mut on_change: impl FnMut(&K, Option<&V>, Option<&V>),
    ) {
        self.is_synced |= matches!(event, Event::Restarted(_));
        let (removed, updated) = event.split(self.objects.keys(), &key);
        let removed = removed.into_iter().map(|key| (key, None));
        let updated = updated
            .into_iter()
            .map(|object| (key(&object), fields(object)));
        for (key, new) in removed.chain(updated) {
            let old = self.objects.get(&key);
            match (old, &new) {
                (None, None) => continue,
                (Some(old), Some(new)) if is_same(old, new) => continue,
                (None, Some(_)) if self.objects.len() >= MAX => {
                    self.is_over_limit = true;
                    continue;
                }
                _ => on_change(&key, old, new.as_ref()),
            }
            match new {
                Some(new) => self.objects.insert(key, new),
                None => self.objects.remove(&key),
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Object = (&'static str, Option<u8>);
    type Numbers = ObjectCache<&'static str, u8, 2>;

    /// Applies the event and returns the changes.
    fn apply(
        cache: &mut Numbers,
        event: Event<Object>,
    ) -> Vec<(&'static str, Option<u8>, Option<u8>)> {
        let mut changes = Vec::new();
        let on_change = |key: &&'static str, old: Option<&u8>, new: Option<&u8>| {
            changes.push((*key, old.copied(), new.copied()));
        };
        cache.apply_changes(event, |object| object.0, |object| object.1, on_change);
        changes
    }

    #[test]
    fn reports_only_changes() {
        let mut cache = Numbers::default();
        assert!(!cache.is_synced());
        let list = vec![("a", Some(1)), ("b", Some(2)), ("irrelevant", None)];
        let all = [("a", None, Some(1)), ("b", None, Some(2))];
        assert_eq!(apply(&mut cache, Event::Restarted(list)), all);
        assert!(cache.is_synced());
        for (event, change) in [
            (Event::Applied(("a", Some(1))), None),
            (
                Event::Applied(("a", Some(3))),
                Some(("a", Some(1), Some(3))),
            ),
            (
                Event::Restarted(vec![("a", Some(3))]),
                Some(("b", Some(2), None)),
            ),
            (Event::Applied(("a", None)), Some(("a", Some(3), None))),
            (Event::Deleted(("a", Some(3))), None),
        ] {
            let text = format!("{event:?}");
            assert_eq!(apply(&mut cache, event), Vec::from_iter(change), "{text}");
        }
        assert!(cache.objects().is_empty());
    }

    #[test]
    fn ignores_objects_above_the_limit() {
        let mut cache = Numbers::default();
        let list = vec![("a", Some(1)), ("b", Some(2))];
        apply(&mut cache, Event::Restarted(list));
        apply(&mut cache, Event::Applied(("b", Some(3))));
        assert!(!cache.is_over_limit());
        apply(&mut cache, Event::Applied(("c", Some(4))));
        assert!(cache.is_over_limit());
        assert_eq!(*cache.objects(), BTreeMap::from([("a", 1), ("b", 3)]));
        apply(&mut cache, Event::Deleted(("a", None)));
        apply(&mut cache, Event::Applied(("c", Some(4))));
        assert_eq!(*cache.objects(), BTreeMap::from([("b", 3), ("c", 4)]));
    }
}
