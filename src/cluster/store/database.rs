//! An open database: sled's pages have the small values, and a reference to the file of each large one.
//!
//! sled loads, caches and rewrites whole pages of up to 16 rows, so a large value there would cost many times its size.
//! A file is durable before a row refers to it, and is removed only when the row's replacement is durable. A crash
//! therefore leaves at worst files without a row, which go with the next write.

use super::digest_engine::all_rows;
use super::engine::{Batch, Engine, EngineError, Pair, Rows};
use super::sled_database::{self, SledDatabase};
use super::value_files::{Reference, ValueFiles};
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// From this size on, a file's inode, name and journal cost less than sled's rewrites of the value. Pods are smaller.
pub const LARGE_VALUE_BYTES: usize = 16 * 1024;

/// Where a database stores large values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Layout {
    /// In sled's pages, as up to data format 3.
    Pages,
    ValueFiles,
}

impl Layout {
    /// That of the database in `dir`. `None`: there is none.
    pub fn of(dir: &Path) -> Result<Option<Layout>, EngineError> {
        if !sled_database::exists(dir)? {
            return Ok(None);
        }
        let has_files = ValueFiles::of_database(dir).exists()?;
        Ok(Some(if has_files {
            Layout::ValueFiles
        } else {
            Layout::Pages
        }))
    }

    pub fn has_own_file(self, value_bytes: usize) -> bool {
        self == Layout::ValueFiles && value_bytes >= LARGE_VALUE_BYTES
    }
}

#[derive(Debug)]
pub struct Database {
    pub(super) pages: Arc<SledDatabase>,
    files: ValueFiles,
    layout: Layout,
    /// Locked during each write and flush.
    index: Mutex<FileIndex>,
    /// The size of the files that rows refer to.
    file_bytes: AtomicU64,
}

#[derive(Debug, Default)]
struct FileIndex {
    /// The rows that have a file, so that a write need not read the row that it replaces.
    references: BTreeMap<Vec<u8>, Reference>,
    /// Files without a row. An older state of the pages, which a power cut may bring back, can still refer to them.
    unused: Vec<u64>,
    next_number: u64,
}

impl FileIndex {
    fn read(pages: &SledDatabase, files: &ValueFiles) -> Result<FileIndex, EngineError> {
        let mut unused = BTreeSet::from_iter(files.numbers()?);
        let Some(highest) = unused.last().copied() else {
            return Ok(FileIndex::default());
        };

        let mut references = BTreeMap::new();
        for row in all_rows(pages, &[]) {
            let (key, row) = row?;
            if let Some(reference) = Reference::decode(&row) {
                unused.remove(&reference.number);
                references.insert(key.to_vec(), reference);
            }
        }
        Ok(FileIndex {
            references,
            unused: Vec::from_iter(unused),
            next_number: highest + 1,
        })
    }
}

impl Database {
    /// Opens the database in `dir`, or creates one with the layout `if_new`.
    pub fn open(dir: &Path, cache_bytes: u64, if_new: Layout) -> Result<Database, EngineError> {
        let files = ValueFiles::of_database(dir);
        let layout = Layout::of(dir)?.unwrap_or(if_new);
        if layout == Layout::ValueFiles {
            files.create_directory()?;
        }

        let pages = SledDatabase::open(dir, cache_bytes)?;
        let index = match layout {
            Layout::Pages => FileIndex::default(),
            Layout::ValueFiles => FileIndex::read(&pages, &files)?,
        };
        let file_bytes = index.references.values().map(|file| file.bytes).sum();
        Ok(Database {
            pages: Arc::new(pages),
            files,
            layout,
            index: Mutex::new(index),
            file_bytes: AtomicU64::new(file_bytes),
        })
    }

    pub fn layout(&self) -> Layout {
        self.layout
    }

    /// Makes the next reads reach the disk, except those from sled's own cache.
    pub fn drop_cached_pages(&self) {
        self.pages.drop_cached_pages();
        for reference in self.index.lock().references.values() {
            self.files.drop_cached_pages(reference.number);
        }
    }

    /// The value of a row of the pages. `None`: it has been deleted since.
    pub(super) fn resolve(&self, key: &[u8], mut row: Bytes) -> Result<Option<Bytes>, EngineError> {
        while let Some(reference) = Reference::decode(&row) {
            let error = match self.files.read(key, reference) {
                Ok(value) => return Ok(Some(value)),
                Err(error) => error,
            };
            // Readers take no lock, so a write may have replaced the row and removed its file.
            match self.pages.get(key)? {
                Some(current) if current == row => return Err(error),
                Some(current) => row = current,
                None => return Ok(None),
            }
        }
        Ok(Some(row))
    }

    /// The rows to write into the empty database `copy`. If both have files, these are linked and not read.
    pub fn rows_for_copy<'a>(&'a self, copy: &'a Database) -> Rows<'a> {
        if copy.layout == Layout::Pages {
            return all_rows(self, &[]);
        }

        copy.index.lock().next_number = self.index.lock().next_number;
        Box::new(all_rows(&*self.pages, &[]).map(move |row| {
            let (key, row) = row?;
            if let Some(reference) = Reference::decode(&row) {
                copy.files.link_from(&self.files, reference.number)?;
            }
            Ok((key, row))
        }))
    }

    /// Makes a copy durable, with its links.
    pub fn finish_copy(&self) -> Result<(), EngineError> {
        if self.layout == Layout::ValueFiles {
            self.files.sync_directory()?;
        }
        self.flush()
    }

    /// Replaces each large value by the reference to a new file.
    fn move_to_files(&self, batch: &mut Batch, index: &mut FileIndex) -> Result<(), EngineError> {
        let mut values = Vec::new();
        for (key, value) in &mut batch.rows {
            if let Some(value) = value
                && self.layout.has_own_file(value.len())
            {
                let reference = Reference::new(index.next_number, key, value);
                index.next_number += 1;
                let value = std::mem::replace(value, reference.encode());
                values.push((reference.number, value));
            }
        }
        if values.is_empty() {
            return Ok(());
        }

        self.files.write(&values).inspect_err(|_| {
            // A full disk gets its space back at once. What stays is removed after the next start.
            for (number, _) in &values {
                let _ = self.files.remove(*number);
            }
        })
    }

    fn flush_and_remove_unused(&self, index: &mut FileIndex) -> Result<(), EngineError> {
        self.pages.flush()?;
        while let Some(number) = index.unused.pop() {
            self.files.remove(number)?;
        }
        Ok(())
    }
}

/// [`Engine::range`], for a borrowed or a shared database.
pub fn range<'a>(database: impl Deref<Target = Database> + 'a, from: &[u8], to: &[u8]) -> Rows<'a> {
    // The fields are dropped in their order, so the pages are closed when the last reader of the database ends.
    struct Range<'a, D> {
        rows: Rows<'a>,
        database: D,
    }

    impl<D: Deref<Target = Database>> Iterator for Range<'_, D> {
        type Item = Result<Pair, EngineError>;

        fn next(&mut self) -> Option<Self::Item> {
            self.rows.find_map(|row| {
                let resolved = row.and_then(|(key, row)| {
                    let value = self.database.resolve(&key, row)?;
                    Ok(value.map(|value| (key, value)))
                });
                resolved.transpose()
            })
        }
    }

    let rows = sled_database::range(Arc::clone(&database.pages), from, to);
    Box::new(Range { rows, database })
}

impl Engine for Database {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        match self.pages.get(key)? {
            Some(row) => self.resolve(key, row),
            None => Ok(None),
        }
    }

    fn range(&self, from: &[u8], to: &[u8]) -> Rows<'_> {
        range(self, from, to)
    }

    fn write(&self, mut batch: Batch) -> Result<(), EngineError> {
        let mut index = self.index.lock();
        if !index.unused.is_empty() {
            self.flush_and_remove_unused(&mut index)?;
        }
        self.move_to_files(&mut batch, &mut index)?;

        let mut changes = BTreeMap::new();
        for (key, row) in &batch.rows {
            let reference = row.as_deref().and_then(Reference::decode);
            if reference.is_some()
                || index.references.contains_key(key)
                || changes.contains_key(key)
            {
                // Of several changes of a key the last one counts.
                let overwritten = changes.insert(key.clone(), reference).flatten();
                index.unused.extend(overwritten.map(|file| file.number));
            }
        }
        self.pages.write(batch)?;

        for (key, reference) in changes {
            if let Some(old) = index.references.remove(&key) {
                self.file_bytes.fetch_sub(old.bytes, Ordering::Relaxed);
                index.unused.push(old.number);
            }
            if let Some(new) = reference {
                self.file_bytes.fetch_add(new.bytes, Ordering::Relaxed);
                index.references.insert(key, new);
            }
        }
        Ok(())
    }

    fn flush(&self) -> Result<(), EngineError> {
        self.flush_and_remove_unused(&mut self.index.lock())
    }

    fn has_space(&self, extra_bytes: u64) -> bool {
        self.pages.has_space(extra_bytes)
    }

    fn value_file_bytes(&self) -> u64 {
        self.file_bytes.load(Ordering::Relaxed)
    }

    fn write_error(&self) -> Option<EngineError> {
        self.pages.write_error()
    }

    fn size_on_disk(&self) -> Result<u64, EngineError> {
        Ok(self.pages.size_on_disk()? + self.value_file_bytes())
    }
}
