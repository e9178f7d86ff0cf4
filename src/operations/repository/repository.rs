//! An open repository: its records, and the right to add to them.

use crate::backend::{Backend, Folder};
use crate::chain::{Marker, Standing, StoredImage};
use crate::files::Files;
use crate::sealing::Sealer;
use crate::{Error, FileId, Identity, Snapshot};
use coracle_records::cluster_backup::Access;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;

pub struct Repository {
    pub files: Files,
    markers: Vec<Marker>,
    /// The oldest first.
    pub snapshots: Vec<Snapshot>,
    pub images: Vec<StoredImage>,
    /// Records whose content does not match their name.
    pub damaged: BTreeSet<(Folder, FileId)>,
    /// Whether some records have another password. Their chunks are unknown.
    pub(crate) has_foreign: bool,
    seen: BTreeSet<FileId>,
}

impl Repository {
    /// Reads the records, and writes nothing.
    pub async fn open(access: &Access) -> Result<Repository, Error> {
        let repository = Repository::read(access).await?;
        if repository.all_markers().is_empty() {
            return Err(repository.why_empty());
        }
        Ok(repository)
    }

    /// Opens the repository to write to it, and creates it if there is none.
    pub async fn open_or_create(access: &Access, own: &Identity) -> Result<Repository, Error> {
        let mut repository = Repository::read(access).await?;
        if repository.all_markers().is_empty() {
            // An interrupted creation may have left a damaged marker, but no snapshot.
            let has_backups = repository.damaged.iter().any(|at| at.0 != Folder::Markers);
            if repository.has_foreign || has_backups {
                return Err(repository.why_empty());
            }
            repository.files.backend.create().await?;
        }
        repository.begin_writing(own).await?;
        Ok(repository)
    }

    /// Makes this generation the writer in place of any other of its cluster. Only a person may decide that.
    pub async fn take_over(&mut self, own: &Identity) -> Result<(), Error> {
        match Standing::of(own, &self.all_markers()) {
            Standing::Writer => return Ok(()),
            Standing::OtherCluster => return Err(Error::OtherCluster),
            Standing::Heir | Standing::Forked | Standing::Superseded => {}
        }

        let marker = Marker {
            term: self.term().saturating_add(1),
            writer: own.clone(),
        };
        self.put_record(Folder::Markers, &marker).await?;
        self.markers.push(marker);

        // Another cluster may have done the same meanwhile.
        self.check_writer(own).await
    }

    /// The oldest first.
    pub fn snapshots(&self) -> &[Snapshot] {
        &self.snapshots
    }

    /// The records that cannot be read. One of them may have been the newest snapshot.
    pub fn damaged_files(&self) -> Vec<String> {
        let files = self.damaged.iter();
        files.map(|(folder, id)| folder.path(*id)).collect()
    }

    pub async fn begin_writing(&mut self, own: &Identity) -> Result<(), Error> {
        Standing::of(own, &self.all_markers()).may_write()?;
        self.take_over(own).await
    }

    /// Reads the new records, and fails if another writer has come.
    pub(crate) async fn check_writer(&mut self, own: &Identity) -> Result<(), Error> {
        self.refresh().await?;
        Standing::of(own, &self.all_markers()).may_write()
    }

    /// Gives a snapshot whose chunks are stored the next number, and makes it visible.
    pub async fn add_snapshot(
        &mut self,
        mut snapshot: Snapshot,
        own: &Identity,
    ) -> Result<(), Error> {
        self.check_writer(own).await?;
        let highest = self.snapshots.iter().map(|stored| stored.number).max();
        snapshot.number = highest.unwrap_or(0).saturating_add(1);
        snapshot.marker = Marker {
            term: self.term(),
            writer: own.clone(),
        };

        snapshot.id = self.put_record(Folder::Snapshots, &snapshot).await?;
        self.snapshots.push(snapshot);
        Ok(())
    }

    pub(crate) async fn add_image(&mut self, mut image: StoredImage) -> Result<(), Error> {
        let highest = self.copies_of(&image.id).first().map(|newest| newest.copy);
        image.copy = highest.unwrap_or(0).saturating_add(1);
        image.file = self.put_record(Folder::Images, &image).await?;
        self.images.push(image);
        Ok(())
    }

    /// The newest first.
    pub fn copies_of(&self, id: &str) -> Vec<&StoredImage> {
        let mut copies: Vec<_> = self.images.iter().filter(|image| image.id == id).collect();
        copies.sort_by_key(|image| std::cmp::Reverse(image.copy));
        copies
    }

    async fn read(access: &Access) -> Result<Repository, Error> {
        let mut repository = Repository {
            files: Files {
                backend: Backend::new(access)?.into(),
                sealer: Sealer::new(&access.key),
            },
            markers: Vec::new(),
            snapshots: Vec::new(),
            images: Vec::new(),
            damaged: BTreeSet::new(),
            has_foreign: false,
            seen: BTreeSet::new(),
        };
        repository.refresh().await?;
        Ok(repository)
    }

    /// It forgets no record, so that one incomplete list cannot make chunks look unused.
    async fn refresh(&mut self) -> Result<(), Error> {
        let markers = self.new_records(Folder::Markers).await?;
        let markers = markers.into_iter().map(|(_, marker): (_, Marker)| marker);
        self.markers.extend(markers);

        for (id, snapshot) in self.new_records(Folder::Snapshots).await? {
            self.snapshots.push(Snapshot { id, ..snapshot });
        }
        self.snapshots.sort_by_key(Snapshot::position);

        for (file, image) in self.new_records(Folder::Images).await? {
            self.images.push(StoredImage { file, ..image });
        }
        Ok(())
    }

    /// After an error, the next call reads them all again.
    async fn new_records<T: DeserializeOwned>(
        &mut self,
        folder: Folder,
    ) -> Result<Vec<(FileId, T)>, Error> {
        let mut listing = self.files.backend.list(folder).await?;
        listing.retain(|id, _| !self.seen.contains(id));

        let mut records = Vec::new();
        for &id in listing.keys() {
            match self.files.read(folder, id).await {
                Ok(Some(json)) => {
                    let record = serde_json::from_slice(&json).map_err(|_| Error::NewerFormat)?;
                    records.push((id, record));
                }
                // It was pruned meanwhile.
                Ok(None) => {}
                Err(Error::Damaged(_)) => drop(self.damaged.insert((folder, id))),
                Err(Error::WrongPassword) => self.has_foreign = true,
                Err(error) => return Err(error),
            }
        }
        self.seen.extend(records.iter().map(|(id, _)| *id));
        Ok(records)
    }

    async fn put_record(
        &mut self,
        folder: Folder,
        record: &(impl Serialize + Sync),
    ) -> Result<FileId, Error> {
        let json = serde_json::to_vec(record).map_err(Error::source_of)?;
        let id = self.files.write(folder, json).await?.id;
        self.seen.insert(id);
        Ok(id)
    }

    fn all_markers(&self) -> Vec<&Marker> {
        let repeated = self.snapshots.iter().map(|snapshot| &snapshot.marker);
        self.markers.iter().chain(repeated).collect()
    }

    fn term(&self) -> u64 {
        let terms = self.all_markers().into_iter().map(|marker| marker.term);
        terms.max().unwrap_or(0)
    }

    fn why_empty(&self) -> Error {
        match self.damaged_files().pop() {
            _ if self.has_foreign => Error::WrongPassword,
            Some(file) => Error::Damaged(file),
            None => Error::NoRepository,
        }
    }
}
