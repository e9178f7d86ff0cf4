//! One attempt: checks the repository, uploads the missing images and a snapshot, and prunes.

use super::decide::samples;
use super::orders::{Contents, Orders, is_ready_node};
use super::{Server, problems};
use crate::snapshots::upload_state;
use coracle_backups::retention::Policy;
use coracle_records::cluster_backup::Report;
use coracle_records::imported_images::{self, Record};
use coracle_repository::backend::Folder;
use coracle_repository::chain::{Retention, is_sound};
use coracle_repository::error::blocking;
use coracle_repository::{Error, FileId, Repository, Snapshot};
use std::collections::BTreeSet;

pub struct Upload<'a> {
    pub server: &'a Server,
    pub orders: &'a Orders,
    pub contents: &'a Contents,
    /// Whether any change since the newest snapshot needs another one. It is cleared once that is done.
    pub is_snapshot_owed: &'a mut bool,
    /// Known from earlier attempts, and updated by this one.
    pub damaged_chunks: &'a mut BTreeSet<FileId>,
    /// It gets what the repository has, also if a part fails.
    pub report: &'a mut Report,
}

impl Upload<'_> {
    pub async fn run(mut self) -> Result<(), Error> {
        let (access, own) = (self.orders.access()?, &self.contents.identity);
        self.server.confirm_uploader().await?;
        let mut repository = if self.orders.may_create() {
            Repository::open_or_create(access, own).await?
        } else {
            let mut repository = Repository::open(access).await?;
            repository.begin_writing(own).await?;
            repository
        };

        // No part may keep the others from their work: pruning frees a full disk, and a lost image must not cost the snapshot.
        let checked = self.check(&repository).await;
        let images = self.upload_images(&mut repository).await;
        let snapshot = self.upload_snapshot(&mut repository).await;
        let pruned = self.prune(&mut repository).await;

        let sound = repository
            .images
            .iter()
            .filter(|image| self.has(&repository, &image.id));
        self.report.images = sound.map(|image| image.id.clone()).collect();
        snapshot.and(images).and(checked).and(pruned)
    }

    fn has(&self, repository: &Repository, image: &str) -> bool {
        let newest = repository.copies_of(image).into_iter().next();
        newest.is_some_and(|copy| is_sound(&copy.archive.chunks, self.damaged_chunks))
    }

    /// While their record is damaged, the cluster keeps those of the newest snapshot.
    fn wanted_images(&self, repository: &Repository) -> BTreeSet<String> {
        match (&self.contents.images, repository.snapshots.last()) {
            (Some(record), _) => record.images.iter().map(|image| image.id.clone()).collect(),
            (None, Some(newest)) => newest.images.clone(),
            (None, None) => BTreeSet::new(),
        }
    }

    async fn check(&mut self, repository: &Repository) -> Result<(), Error> {
        let samples = if *self.is_snapshot_owed {
            samples(&self.orders.order.settings.read_back)
        } else {
            0
        };
        let damaged = repository.find_damage(self.damaged_chunks, samples).await?;

        let chunks = damaged.difference(self.damaged_chunks);
        let mut files = repository.damaged_files();
        files.extend(chunks.map(|id| Folder::Chunks.path(*id)));
        if let Some(file) = files.first() {
            problems::report_damage(file);
        }
        *self.damaged_chunks = damaged;
        Ok(())
    }

    async fn upload_images(&self, repository: &mut Repository) -> Result<(), Error> {
        let record: &Record = self.contents.images.as_ref().ok_or_else(|| Error::Object {
            key: imported_images::STORE_KEY.to_owned(),
            cause: "its images are unknown".to_owned(),
        })?;

        let mut result = Ok(());
        for image in &record.images {
            if self.has(repository, &image.id) {
                continue;
            }
            let mut holders = Vec::new();
            for node in &image.holders {
                if is_ready_node(&self.server.source.store, node)? {
                    holders.push(node.clone());
                }
            }
            holders.sort_by_key(|node| *node != self.server.source.node);

            match repository
                .upload_image(&self.server.client, &image.id, &holders)
                .await
            {
                Ok(()) => tracing::info!("uploaded the image {}", record.title(image)),
                Err(cause @ (Error::NoHolder | Error::Api(_) | Error::Source(_))) => {
                    result = result.and(Err(Error::Image {
                        name: record.title(image).to_owned(),
                        cause: cause.into(),
                    }));
                }
                Err(error) => {
                    // Its chunks may be what leaves no room for the snapshot.
                    let _ = self.prune(repository).await;
                    return Err(error);
                }
            }
        }
        result
    }

    async fn upload_snapshot(&mut self, repository: &mut Repository) -> Result<(), Error> {
        if self.needs_snapshot(repository).await? {
            let Server {
                source, data_dir, ..
            } = self.server;
            let (state, header) = upload_state(repository, source, data_dir).await?;
            let paths = self.server.config_paths.clone();
            let packing = repository.files.write_blob_from(move |out| paths.pack(out));
            let (config_files, packed) = packing.await?;

            let snapshot = Snapshot {
                time: header.created,
                node: header.node,
                images: self.wanted_images(repository),
                omitted_files: packed.omitted,
                settings: self.orders.order.settings.clone(),
                revision: header.revision,
                contents: self.contents.digest.clone(),
                state,
                config_files,
                config_digest: packed.digest,
                ..Snapshot::default()
            };
            self.server.confirm_uploader().await?;
            repository
                .add_snapshot(snapshot, &self.contents.identity)
                .await?;
            tracing::info!("uploaded a snapshot of revision {}", header.revision);
        }

        *self.is_snapshot_owed = false;
        if let Some(newest) = repository.snapshots.last() {
            self.report.last_snapshot = Some(newest.time);
            self.report.contents.clone_from(&newest.contents);
            problems::report_omitted_files(&newest.omitted_files);
        }
        Ok(())
    }

    async fn needs_snapshot(&self, repository: &Repository) -> Result<bool, Error> {
        let Some(newest) = repository.snapshots.last() else {
            return Ok(true);
        };
        let is_as_reported = self.orders.report.last_snapshot == Some(newest.time)
            && newest.contents == self.contents.digest
            && is_sound(newest.chunks(), self.damaged_chunks);
        if self.orders.is_requested() || !is_as_reported {
            return Ok(true);
        }
        if !*self.is_snapshot_owed {
            return Ok(false);
        }

        // The report about a snapshot is no change.
        let is_report_next = self.orders.revision == newest.revision + 1;
        if self.server.source.store.revision().0 != newest.revision + u64::from(is_report_next) {
            return Ok(true);
        }
        let paths = self.server.config_paths.clone();
        let packed = blocking(move || paths.pack(&mut std::io::sink())).await?;
        Ok(packed.digest != newest.config_digest)
    }

    async fn prune(&self, repository: &mut Repository) -> Result<(), Error> {
        let rules = &self.orders.order.settings.keep;
        let options: Vec<String> = rules.iter().map(|rule| format!("--keep-{rule}")).collect();
        let policy = Policy::parse(options.iter().map(String::as_str));
        let retention = Retention {
            policy,
            images: &self.wanted_images(repository),
            damaged_chunks: self.damaged_chunks,
        };

        let chunks = repository.files.backend.list(Folder::Chunks).await?;
        self.server.confirm_uploader().await?;
        repository
            .prune(&self.contents.identity, &retention, chunks)
            .await?;

        if policy.is_none() && !rules.is_empty() {
            return Err(Error::Setting("retention"));
        }
        Ok(())
    }
}
