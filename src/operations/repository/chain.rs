//! The repository's records, and the pure rules about them: who may write, and what is kept.

use crate::{Error, FileId};
use coracle_backups::retention::Policy;
use coracle_client::{Client, optional};
use coracle_records::backup_settings::Settings;
use coracle_records::generation;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ConfigMap, Namespace};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// One generation of one cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The UID of `kube-system`, which a restore keeps.
    pub cluster: String,
    pub generation: u64,
    pub ancestors: Vec<u64>,
}

impl Identity {
    /// `record` is the ConfigMap of the generation, which a cluster lacks until its first restore.
    pub fn new(system_namespace_uid: &str, record: Option<&ConfigMap>) -> Identity {
        let mut ancestors = record.map_or_default(generation::lineage);
        Identity {
            cluster: system_namespace_uid.to_owned(),
            generation: ancestors.pop().unwrap_or_default(),
            ancestors,
        }
    }

    pub async fn of_cluster(client: &Client) -> Result<Identity, Error> {
        let system: Namespace = client.get(None, generation::NAMESPACE).await?;
        let record = optional(
            client
                .get(Some(generation::NAMESPACE), generation::NAME)
                .await,
        )?;
        let uid = system.metadata.uid.unwrap_or_default();
        Ok(Identity::new(&uid, record.as_ref()))
    }
}

/// Says that a generation has begun to write. Each snapshot repeats it, so a marker's file can be lost.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Marker {
    /// Grows whenever another generation takes over.
    pub term: u64,
    pub writer: Identity,
}

/// A stream of bytes, in chunks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blob {
    pub chunks: Vec<Chunk>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Chunk {
    pub id: FileId,
    /// The size of its file.
    pub bytes: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Snapshot {
    #[serde(skip)]
    pub id: FileId,
    pub number: u64,
    pub time: Timestamp,
    /// The server that took it, and whose configuration files it has.
    pub node: String,
    /// The IDs of the imported images that the cluster had.
    pub images: BTreeSet<String>,
    /// Configuration files that it lacks, each with the reason.
    pub omitted_files: Vec<String>,
    /// Those of the order under which it was taken.
    pub settings: Settings,
    pub marker: Marker,
    pub revision: u64,
    /// See `Report::contents`.
    pub contents: String,
    pub state: Blob,
    /// A tar archive.
    pub config_files: Blob,
    pub config_digest: String,
}

impl Snapshot {
    /// Its size in the repository, without images.
    pub fn bytes(&self) -> u64 {
        self.chunks().map(|chunk| chunk.bytes).sum()
    }

    pub fn chunks(&self) -> impl Iterator<Item = &Chunk> {
        self.state.chunks.iter().chain(&self.config_files.chunks)
    }

    /// An upload that ends after its writer was superseded does not become the newest.
    pub(crate) fn position(&self) -> (u64, u64, FileId) {
        (self.marker.term, self.number, self.id)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredImage {
    #[serde(skip)]
    pub file: FileId,
    pub id: String,
    /// Grows when an upload replaces a damaged copy.
    pub copy: u64,
    pub archive: Blob,
}

/// How a generation relates to the repository's latest writers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Standing {
    Writer,
    /// It descends from them, and may take over, unless a person has taken the repository from it.
    Heir,
    Forked,
    Superseded,
    OtherCluster,
}

impl Standing {
    pub fn of(own: &Identity, markers: &[&Marker]) -> Standing {
        let has_written = markers
            .iter()
            .any(|marker| marker.writer.generation == own.generation);
        let towards = |writer: &Identity| {
            if writer.cluster != own.cluster {
                Standing::OtherCluster
            } else if writer.generation == own.generation {
                Standing::Writer
            } else if writer.ancestors.contains(&own.generation) {
                Standing::Superseded
            } else if own.ancestors.contains(&writer.generation) && !has_written {
                Standing::Heir
            } else {
                Standing::Forked
            }
        };

        let term = markers.iter().map(|marker| marker.term).max();
        let latest = markers.iter().filter(|marker| Some(marker.term) == term);
        let worst = latest.map(|marker| towards(&marker.writer)).max();
        worst.unwrap_or(Standing::Heir)
    }

    pub fn may_write(self) -> Result<(), Error> {
        match self {
            Standing::Writer | Standing::Heir => Ok(()),
            Standing::Forked => Err(Error::Forked),
            Standing::Superseded => Err(Error::Superseded),
            Standing::OtherCluster => Err(Error::OtherCluster),
        }
    }
}

/// What pruning keeps.
pub struct Retention<'a> {
    /// `None`: all snapshots.
    pub policy: Option<Policy>,
    /// The images that the cluster has now.
    pub images: &'a BTreeSet<String>,
    pub damaged_chunks: &'a BTreeSet<FileId>,
}

impl Retention<'_> {
    /// The files of the snapshots and images to remove. `snapshots` has the oldest first.
    pub fn expired(&self, snapshots: &[Snapshot], images: &[StoredImage]) -> BTreeSet<FileId> {
        let all: Vec<&Snapshot> = snapshots.iter().rev().collect();
        let mut sound = all.clone();
        sound.retain(|snapshot| is_sound(snapshot.chunks(), self.damaged_chunks));

        // A damaged snapshot expires as usual, but takes no sound one's place.
        let mut kept = Vec::new();
        for candidates in [&all, &sound] {
            kept.extend(candidates.first().copied());
            kept.extend(match self.policy {
                Some(policy) => policy.select(candidates, |snapshot| snapshot.time),
                None => candidates.clone(),
            });
        }
        let kept_ids: BTreeSet<FileId> = kept.iter().map(|snapshot| snapshot.id).collect();
        let needed: BTreeSet<&String> = kept.iter().flat_map(|kept| &kept.images).collect();

        let is_surplus = |image: &&StoredImage| {
            let is_replaced = images.iter().any(|other| {
                other.id == image.id
                    && other.copy > image.copy
                    && is_sound(&other.archive.chunks, self.damaged_chunks)
            });
            is_replaced || !needed.contains(&image.id) && !self.images.contains(&image.id)
        };
        let old = snapshots.iter().map(|snapshot| snapshot.id);
        old.filter(|id| !kept_ids.contains(id))
            .chain(images.iter().filter(is_surplus).map(|image| image.file))
            .collect()
    }
}

pub fn is_sound<'a>(
    chunks: impl IntoIterator<Item = &'a Chunk>,
    damaged: &BTreeSet<FileId>,
) -> bool {
    chunks.into_iter().all(|chunk| !damaged.contains(&chunk.id))
}
