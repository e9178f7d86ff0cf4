//! Imports the image archives in folders of this node, such as those on its SD card. Garbage collection keeps their
//! images while the archives are there, because an offline site could not pull them again.
//!
//! Single archives, such as those of a release, are imported on request and kept in the same way.

use crate::Images;
use crate::import::Importer;
use coracle_host::folder_watch::Watch;
use coracle_host::writers;
use coracle_oci::ImageError;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// Endings of archives: `docker save` and OCI layouts, also compressed.
const ENDINGS: [&str; 5] = [".tar", ".tar.gz", ".tgz", ".tar.zst", ".oci"];
/// Copying an archive takes several writes.
const SETTLE: Duration = Duration::from_secs(1);
const SETTLE_MAX: Duration = Duration::from_mins(10);

/// The content of an imported archive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Imported {
    size: u64,
    modified_seconds: i64,
    /// IDs of its images.
    images: Vec<String>,
}

/// All methods but [`ImageArchives::follow`] block.
pub struct ImageArchives {
    folders: Vec<PathBuf>,
    images: Arc<Images>,
    /// Where the table is stored, so that a start need not read the archives again.
    record: PathBuf,
    /// Locked during an import.
    state: Mutex<State>,
}

type Table = BTreeMap<PathBuf, Imported>;

struct State {
    imported: Table,
    /// Archives outside the folders.
    requested: BTreeSet<PathBuf>,
    /// The table cannot tell yet which archives are new. They may be older than the cluster's images.
    is_age_unknown: bool,
}

impl ImageArchives {
    /// Archives in `requested_dir` that an earlier process has imported stay requested.
    pub fn new(
        folders: Vec<PathBuf>,
        requested_dir: &Path,
        images: Arc<Images>,
        data_dir: &Path,
    ) -> ImageArchives {
        let record = data_dir.join("image-archives.json");
        // Without the record, all archives are imported again.
        let stored = fs::read(&record).ok();
        let imported = (stored.as_ref()).and_then(|bytes| serde_json::from_slice(bytes).ok());
        let is_age_unknown = imported.is_none() && (stored.is_some() || images.is_new);
        let mut imported: Table = imported.unwrap_or_default();

        let mut requested = BTreeSet::new();
        for (path, archive) in imported.clone() {
            let file = crate::migration::archive_file(path);
            if file.starts_with(requested_dir) {
                for id in &archive.images {
                    images.offers.attribute_to_release(id);
                }
                imported.insert(file.clone(), archive);
                requested.insert(file);
            }
        }

        ImageArchives {
            folders,
            images,
            record,
            state: Mutex::new(State {
                imported,
                requested,
                is_age_unknown,
            }),
        }
    }

    pub fn images(&self) -> &Arc<Images> {
        &self.images
    }

    /// Imports an archive unless its images are here, and keeps them until [`ImageArchives::retain_requested`] leaves it out.
    pub fn import(&self, path: &Path) -> Result<(), ImageError> {
        let mut state = self.state.lock();
        let archive = self.import_changed(path, &state)?;

        let mut table = state.imported.clone();
        table.insert(path.to_owned(), archive);
        state.requested.insert(path.to_owned());
        self.keep(&mut state, table);
        Ok(())
    }

    /// Leaves the images of all other requested archives to garbage collection.
    pub fn retain_requested(&self, paths: &BTreeSet<PathBuf>) {
        let mut state = self.state.lock();
        let mut table = state.imported.clone();
        table.retain(|path, _| paths.contains(path) || !state.requested.contains(path));
        state.requested.retain(|path| paths.contains(path));
        self.keep(&mut state, table);
    }

    /// Imports new and changed archives one by one. Those that cannot be imported are tried again with the next change
    /// in a folder.
    pub fn import_all(&self) {
        let mut state = self.state.lock();
        let in_folders = self.folders.iter().flat_map(|folder| archives(folder));
        let mut table = Table::new();
        for path in in_folders.chain(state.requested.iter().cloned()) {
            match self.import_changed(&path, &state) {
                Ok(archive) => {
                    table.insert(path, archive);
                }
                // The end of the copy is another change.
                Err(_) if writers::check_none(&path).is_err() => {}
                Err(error) => tracing::warn!("cannot import {}: {error}", path.display()),
            }
        }

        // An archive that cannot be read at the moment is not gone, so its images stay.
        for (path, known) in &state.imported {
            if path.try_exists().is_err() {
                table.insert(path.clone(), known.clone());
            }
        }
        state.is_age_unknown = false;
        self.keep(&mut state, table);
    }

    fn import_changed(&self, path: &Path, state: &State) -> Result<Imported, ImageError> {
        let table = &state.imported;
        let unreadable = |source| ImageError::Io {
            action: "read",
            path: path.to_owned(),
            source,
        };
        let data = fs::metadata(path).map_err(unreadable)?;
        if let Some(known) = table.get(path)
            && (known.size, known.modified_seconds) == (data.size(), data.mtime())
            && known.images.iter().all(|id| self.is_intact(id))
        {
            return Ok(known.clone());
        }

        writers::check_none(path).map_err(unreadable)?;
        let mut file = File::open(path).map_err(unreadable)?;
        let images = if self.folders.iter().any(|folder| path.starts_with(folder)) {
            // Only a new image moves the cluster's tag, not one that is imported again after damage or a new date.
            let is_new = |id: &str| {
                let mut known = table.values().flat_map(|archive| &archive.images);
                !state.is_age_unknown && known.all(|known| known != id)
            };
            let importer = Importer::Person(&is_new);
            self.images.import_with(&mut file, importer, &|_| {})?
        } else {
            // A release names its images by digest, and a rollback needs the tags as they were.
            self.images.import_keeping_tags(&mut file)?
        };
        tracing::info!("imported {} image(s) of {}", images.len(), path.display());
        Ok(Imported {
            size: data.size(),
            modified_seconds: data.mtime(),
            images: images.into_iter().map(|image| image.id).collect(),
        })
    }

    fn is_intact(&self, id: &str) -> bool {
        matches!(self.images.find(id), Ok(Some(image)) if self.images.damaged_layer(&image).is_none())
    }

    /// Protects the table's images from garbage collection, and stores it.
    fn keep(&self, state: &mut State, table: Table) {
        let images = table.values().flat_map(|archive| &archive.images);
        self.images.keep(images.cloned().collect());

        if table != state.imported
            && let Err(error) = self.store(&table)
        {
            tracing::warn!("cannot write {}: {error}", self.record.display());
        }
        state.imported = table;
    }

    /// A half-written record is as good as none.
    fn store(&self, table: &Table) -> io::Result<()> {
        fs::write(&self.record, serde_json::to_vec(table)?)
    }

    /// Follows changes in the folders.
    pub async fn follow(self: Arc<Self>) {
        let mut watch = Watch::new();
        loop {
            // A missing folder appears in one that exists.
            let existing = self
                .folders
                .iter()
                .filter_map(|folder| folder.ancestors().find_map(|path| path.canonicalize().ok()));
            if watch.set(existing.collect::<BTreeSet<_>>()) {
                tokio::select! {
                    () = watch.changed() => {}
                    () = self.images.damage_found() => {}
                }
                watch.settled(SETTLE, SETTLE_MAX).await;
            }

            let archives = self.clone();
            let importing = tokio::task::spawn_blocking(move || archives.import_all());
            if importing.await.is_err() {
                // The process ends.
                return;
            }
        }
    }
}

fn archives(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let is_archive = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        // FAT may store names in upper case.
        let name = name.to_lowercase();
        !name.starts_with('.') && ENDINGS.iter().any(|ending| name.ends_with(ending))
    };
    let mut found: Vec<PathBuf> = entries
        .map(|entry| entry.path())
        .filter(is_archive)
        .collect();
    found.sort();
    found
}
