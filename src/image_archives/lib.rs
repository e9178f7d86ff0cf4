//! Imports the image archives in folders of this node, such as those on its SD card. Garbage collection keeps their
//! images while the archives are there, because an offline site could not pull them again.

use coracle_image::Images;
use coracle_manifests::watch::Watch;
use coracle_manifests::writers;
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

pub struct ImageArchives {
    folders: Vec<PathBuf>,
    images: Arc<Images>,
    /// Where the table below is stored, so that a start need not read the archives again.
    record: PathBuf,
    imported: BTreeMap<PathBuf, Imported>,
}

impl ImageArchives {
    pub fn new(folders: Vec<PathBuf>, images: Arc<Images>, data_dir: &Path) -> ImageArchives {
        let record = data_dir.join("image-archives.json");
        // Without the record, all archives are imported again.
        let stored = fs::read(&record).ok();
        let imported = stored.and_then(|bytes| serde_json::from_slice(&bytes).ok());
        ImageArchives {
            folders,
            images,
            record,
            imported: imported.unwrap_or_default(),
        }
    }

    /// Imports new and changed archives one by one. Those that cannot be imported are tried again with the next change
    /// in a folder. Blocks.
    pub fn import(&mut self) {
        let mut found = BTreeMap::new();
        for path in self.folders.iter().flat_map(|folder| archives(folder)) {
            let Ok(data) = fs::metadata(&path) else {
                continue;
            };
            let now = (data.size(), data.mtime());
            let present = |id: &String| matches!(self.images.find(id), Ok(Some(image)) if self.images.damaged_layer(&image).is_none());
            let known = self.imported.get(&path).filter(|known| {
                (known.size, known.modified_seconds) == now && known.images.iter().all(present)
            });
            if let Some(known) = known {
                found.insert(path, known.clone());
                continue;
            }
            // The end of the copy is another change.
            if writers::check_none(&path).is_err() {
                continue;
            }
            match self.import_one(&path) {
                Ok(images) => {
                    tracing::info!("imported {} image(s) of {}", images.len(), path.display());
                    let (size, modified_seconds) = now;
                    found.insert(
                        path,
                        Imported {
                            size,
                            modified_seconds,
                            images,
                        },
                    );
                }
                Err(error) => tracing::warn!("cannot import {}: {error}", path.display()),
            }
        }
        // An archive that cannot be read at the moment is not gone, so its images stay.
        for (path, known) in &self.imported {
            if path.try_exists().is_err() {
                found.insert(path.clone(), known.clone());
            }
        }
        let images = found
            .values()
            .flat_map(|archive| archive.images.iter().cloned());
        self.images.keep(images.collect());
        if found != self.imported {
            self.imported = found;
            if let Err(error) = self.store() {
                tracing::warn!("cannot write {}: {error}", self.record.display());
            }
        }
    }

    fn import_one(&self, path: &Path) -> Result<Vec<String>, anyhow::Error> {
        let images = self.images.import(&mut File::open(path)?, &|_| {})?;
        Ok(images.into_iter().map(|image| image.id).collect())
    }

    /// A half-written record is as good as none.
    fn store(&self) -> io::Result<()> {
        fs::write(&self.record, serde_json::to_vec(&self.imported)?)
    }

    /// Follows changes in the folders.
    pub async fn follow(mut self) {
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
            let importing = tokio::task::spawn_blocking(move || {
                self.import();
                self
            });
            match importing.await {
                Ok(archives) => self = archives,
                // The process ends.
                Err(_) => return,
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
