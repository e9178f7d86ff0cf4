//! Summaries of large kinds' objects in memory, so that a question about names, labels or types reads no values.
//!
//! A summary is an object's JSON with only [`FIELDS`]. The index of a resource mirrors the engine's rows. It is built
//! when it is first needed, and nothing of it is on disk.

use super::engine::{Batch, Engine, EngineError, Rows};
use super::rows::{self, Row};
use super::{Key, ListOptions, Page, Revision, Store, StoreError, Stored, list};
use bytes::Bytes;
use coracle_object::json_text;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::Bound;

/// The resources whose objects are often large.
const RESOURCES: [&str; 3] = [
    "configmaps/",
    "customresourcedefinitions.apiextensions.k8s.io/",
    "secrets/",
];
/// These resources have no other fields that a selector can name.
const FIELDS: [&str; 4] = ["kind", "apiVersion", "metadata", "type"];
/// kubectl copies whole objects into an annotation. Such objects are read from the engine, as are those beyond a resource's limit.
const SUMMARY_BYTES_MAX: usize = 4 << 10;
const INDEX_BYTES_MAX: usize = 2 << 20;
/// One step of building an index reads this much, which takes a small board some milliseconds.
const STEP_BYTES: usize = 256 << 10;

#[derive(Debug, Default)]
pub(super) struct Summaries([Mutex<Index>; RESOURCES.len()]);

#[derive(Debug, Default)]
struct Index {
    entries: BTreeMap<Vec<u8>, Entry>,
    /// `entries` has all rows before this key, and no others.
    end: Vec<u8>,
    /// Counts the writes that a running step may have missed.
    missed_writes: u64,
    summary_bytes: usize,
}

#[derive(Debug)]
struct Entry {
    /// An encoded [`Row`].
    summary: Option<Bytes>,
    row_bytes: usize,
}

/// What a batch will change in the indexes.
pub(super) struct Updates(Vec<(Vec<u8>, Option<Entry>)>);

impl Entry {
    fn of(row: &[u8]) -> Entry {
        Entry {
            summary: summarize(row),
            row_bytes: row.len(),
        }
    }

    fn summary_bytes(&self) -> usize {
        self.summary.as_ref().map_or(0, Bytes::len)
    }
}

fn summarize(row: &[u8]) -> Option<Bytes> {
    let (revision, created, object) = Row::split(row).ok()?;
    let mut json = Vec::new();
    for (name, value) in FIELDS.into_iter().zip(json_text::fields(object, FIELDS)) {
        let Some(value) = value else {
            continue;
        };
        if json.len() + value.len() > SUMMARY_BYTES_MAX {
            return None;
        }
        json.push(if json.is_empty() { b'{' } else { b',' });
        for part in [b"\"", name.as_bytes(), b"\":", value] {
            json.extend_from_slice(part);
        }
    }
    json.first()?;
    json.push(b'}');

    let summary = Row {
        revision,
        created,
        json: json.into(),
    };
    Some(summary.encode().into_boxed_slice().into())
}

impl Index {
    fn set(&mut self, key: Vec<u8>, entry: Option<Entry>) {
        self.summary_bytes -= self
            .entries
            .remove(&key)
            .map_or(0, |old| old.summary_bytes());
        if let Some(mut entry) = entry {
            if self.summary_bytes + entry.summary_bytes() > INDEX_BYTES_MAX {
                entry.summary = None;
            }
            self.summary_bytes += entry.summary_bytes();
            self.entries.insert(key, entry);
        }
    }
}

impl Summaries {
    /// The resource and the index of an object's key, or of a prefix of such keys.
    fn index(&self, key: &[u8]) -> Option<(&'static str, &Mutex<Index>)> {
        let mut indexes = RESOURCES.into_iter().zip(&self.0);
        indexes.find(|(resource, _)| key.starts_with(resource.as_bytes()))
    }

    fn index_of_row(&self, row_key: &[u8]) -> Option<&Mutex<Index>> {
        Some(self.index(row_key.strip_prefix(&[rows::OBJECT])?)?.1)
    }

    pub(super) fn prepare(&self, batch: &Batch) -> Updates {
        let indexed = batch
            .rows
            .iter()
            .filter(|(key, _)| self.index_of_row(key).is_some());
        let updates = indexed.map(|(key, row)| (key.clone(), row.as_deref().map(Entry::of)));
        Updates(updates.collect())
    }

    /// Call this when the engine has the batch, and before its rows leave the write buffer.
    pub(super) fn apply(&self, updates: Updates) {
        for (key, entry) in updates.0 {
            let Some(mut index) = self.index_of_row(&key).map(Mutex::lock) else {
                continue;
            };
            if key < index.end {
                index.set(key, entry);
            } else {
                index.missed_writes += 1;
            }
        }
    }

    /// Like [`Engine::range`] within one resource, with summaries where the index has them.
    pub(super) fn range<'a>(&'a self, engine: &'a dyn Engine, from: &[u8], to: &[u8]) -> Rows<'a> {
        let index = self.index_of_row(from);
        let Some(index) = index.filter(|index| from < to && to <= index.lock().end.as_slice())
        else {
            return engine.range(from, to);
        };

        let (mut from, to) = (Bound::Included(from.to_vec()), to.to_vec());
        Box::new(std::iter::from_fn(move || {
            loop {
                let (key, summary) = {
                    let index = index.lock();
                    let mut rest = index
                        .entries
                        .range::<Vec<u8>, _>((from.as_ref(), Bound::Unbounded));
                    let (key, entry) = rest.next().filter(|(key, _)| **key < to)?;
                    (key.clone(), entry.summary.clone())
                };
                from = Bound::Excluded(key.clone());
                // A row that is gone by now was deleted after the list's revision, which the list undoes.
                if let Some(row) = summary.map(Ok).or_else(|| engine.get(&key).transpose()) {
                    return Some(row.map(|row| (key.into(), row)));
                }
            }
        }))
    }
}

impl Store {
    /// Whether the objects with this prefix have summaries.
    pub fn has_summaries(&self, prefix: &str) -> bool {
        self.shared.summaries.index(prefix.as_bytes()).is_some()
    }

    /// Does one short step of building the index for `prefix`. Returns whether it is complete.
    pub fn build_summaries(&self, prefix: &str) -> Result<bool, EngineError> {
        let Some((resource, index)) = self.shared.summaries.index(prefix.as_bytes()) else {
            return Ok(true);
        };
        let position = |index: &Index| (index.end.clone(), index.missed_writes);
        let before = position(&index.lock());
        let mut end = rows::objects_end(resource);
        if before.0 == end {
            return Ok(true);
        }

        let from = before.0.clone().max(rows::object_key(resource));
        let (mut entries, mut bytes) = (Vec::new(), 0);
        for row in self.shared.engine.range(&from, &end.clone()) {
            let (key, row) = row?;
            entries.push((key.to_vec(), Entry::of(&row)));
            bytes += row.len();
            if bytes >= STEP_BYTES {
                end = [&key[..], &[0]].concat();
                break;
            }
        }

        let mut index = index.lock();
        if position(&index) != before {
            return Ok(false);
        }
        for (key, entry) in entries {
            index.set(key, Some(entry));
        }
        index.end = end;
        Ok(bytes < STEP_BYTES)
    }

    /// Like [`Store::list`], but each item may be only a summary.
    pub fn list_summaries(&self, options: &ListOptions) -> Result<Page, StoreError> {
        list::list(&self.shared, options, list::Detail::Summary)
    }

    /// About how long the object of a summary is.
    pub fn estimate_length(&self, summary: &Stored) -> usize {
        let key = rows::object_key(&summary.key.0);
        let index = self.shared.summaries.index_of_row(&key);
        let known = index.and_then(|index| Some(index.lock().entries.get(&key)?.row_bytes));
        known.unwrap_or(0).max(summary.json.len())
    }

    /// The whole object of an item that a list at revision `at` has returned.
    pub fn complete(&self, summary: &Stored, at: Revision) -> Result<Bytes, StoreError> {
        let Key(key) = &summary.key;
        if let Some(row) = self.shared.row(&summary.key)?
            && row.revision == summary.revision
        {
            return Ok(row.json);
        }
        let mut earlier = self.shared.window().undo(at, key, |other| other == key)?;
        let row = earlier.remove(key).flatten();
        let missing = || EngineError(format!("{key}: a listed object is missing"));
        Ok(row.ok_or_else(missing)?.json)
    }
}
