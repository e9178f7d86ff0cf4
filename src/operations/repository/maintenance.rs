//! Finds damaged chunks, and removes what is no longer needed.

use crate::backend::{Folder, Listing};
use crate::chain::{Chunk, Retention, is_sound};
use crate::{Error, FileId, Identity, Repository, Snapshot};
use rand::seq::IteratorRandom;
use std::collections::BTreeSet;

impl Repository {
    fn used_chunks(&self) -> impl Iterator<Item = &Chunk> {
        let of_images = self.images.iter().flat_map(|image| &image.archive.chunks);
        self.snapshots
            .iter()
            .flat_map(Snapshot::chunks)
            .chain(of_images)
    }

    /// Returns damaged chunks. It reads those that are listed wrongly, the `suspects`, and `samples` random ones each of
    /// the newest snapshot and of all.
    pub async fn find_damage(
        &self,
        suspects: &BTreeSet<FileId>,
        samples: usize,
    ) -> Result<BTreeSet<FileId>, Error> {
        let listing = self.files.backend.list(Folder::Chunks).await?;
        let is_suspect = |chunk: &&Chunk| {
            let listed = listing.get(&chunk.id);
            suspects.contains(&chunk.id)
                || listed.is_none_or(|bytes| bytes.is_some_and(|bytes| bytes != chunk.bytes))
        };

        // One damaged chunk decides about its blob, so the others are not read.
        let snapshots = self.snapshots.iter();
        let blobs = snapshots.flat_map(|snapshot| [&snapshot.state, &snapshot.config_files]);
        let blobs = blobs.chain(self.images.iter().map(|image| &image.archive));
        let first_suspects = blobs.filter_map(|blob| blob.chunks.iter().find(is_suspect));
        let mut chosen: BTreeSet<FileId> = first_suspects.map(|chunk| chunk.id).collect();

        let newest = self.snapshots.last().into_iter().flat_map(Snapshot::chunks);
        let mut sampled = newest.sample(&mut rand::rng(), samples);
        sampled.extend(self.used_chunks().sample(&mut rand::rng(), samples));
        chosen.extend(sampled.into_iter().map(|chunk| chunk.id));

        let mut damaged = BTreeSet::new();
        for id in chosen {
            match self.files.backend.get(Folder::Chunks, id).await {
                Ok(Some(_)) => {}
                Ok(None) | Err(Error::Damaged(_)) => drop(damaged.insert(id)),
                Err(error) => return Err(error),
            }
        }
        Ok(damaged)
    }

    /// Removes expired records, and then those of `chunks` that no record names. The caller has listed them before it made
    /// sure that it is the only uploader, so none of them belongs to a running upload.
    pub async fn prune(
        &mut self,
        own: &Identity,
        retention: &Retention<'_>,
        chunks: Listing,
    ) -> Result<(), Error> {
        self.check_writer(own).await?;
        match self.remove_unneeded(retention, chunks).await {
            // The server is append-only.
            Err(Error::Denied(_)) => Ok(()),
            result => result,
        }
    }

    async fn remove_unneeded(
        &mut self,
        retention: &Retention<'_>,
        mut chunks: Listing,
    ) -> Result<(), Error> {
        let backend = self.files.backend.clone();
        let expired = retention.expired(&self.snapshots, &self.images);
        let snapshots = self.snapshots.iter().map(|at| (Folder::Snapshots, at.id));
        let images = self.images.iter().map(|at| (Folder::Images, at.file));
        let mut records: Vec<_> = snapshots.chain(images).collect();
        records.retain(|(_, id)| expired.contains(id));

        let newest = self.snapshots.last();
        let has_backup = newest.is_some_and(|at| is_sound(at.chunks(), retention.damaged_chunks));
        if has_backup {
            records.extend(&self.damaged);
        }

        for (folder, id) in records {
            backend.remove(folder, id).await?;
            self.snapshots.retain(|snapshot| snapshot.id != id);
            self.images.retain(|image| image.file != id);
            self.damaged.remove(&(folder, id));
        }
        if self.has_foreign || !self.damaged.is_empty() {
            return Ok(());
        }

        for chunk in self.used_chunks() {
            chunks.remove(&chunk.id);
        }
        for id in chunks.into_keys() {
            backend.remove(Folder::Chunks, id).await?;
        }
        backend.remove_unfinished().await
    }
}
