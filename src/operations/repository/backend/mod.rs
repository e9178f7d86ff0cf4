//! Stores files in a directory, in an S3 bucket or on a REST server.
//!
//! All three have the layout that restic's REST server demands: four folders of files that never change, and whose name is
//! the SHA-256 of their content.

mod directory;
mod http;
mod rest;
mod s3;
mod signature;
mod transfer;

use crate::Error;
use crate::error::blocking;
use bytes::Bytes;
use coracle_records::cluster_backup::Access;
use data_encoding::HEXLOWER;
pub use directory::Directory;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
pub use transfer::{File, Operation, Outcome, Remote, Upload};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Folder {
    Markers,
    Snapshots,
    Images,
    Chunks,
    /// Only restic has these.
    Locks,
}

impl Folder {
    pub fn name(self) -> &'static str {
        match self {
            Folder::Markers => "keys",
            Folder::Snapshots => "snapshots",
            Folder::Images => "index",
            Folder::Chunks => "data",
            Folder::Locks => "locks",
        }
    }

    /// The path of a file. Chunks are spread over subfolders, because FAT limits the entries of one.
    pub fn path(self, id: FileId) -> String {
        match self {
            Folder::Chunks => format!("{}/{id:.2}/{id}", self.name()),
            _ => format!("{}/{id}", self.name()),
        }
    }
}

/// The SHA-256 of a file.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct FileId([u8; 32]);

impl FileId {
    pub fn of(content: &[u8]) -> FileId {
        let mut id = FileId::default();
        id.0.copy_from_slice(digest(&SHA256, content).as_ref());
        id
    }

    pub fn parse(name: &str) -> Option<FileId> {
        let bytes = HEXLOWER.decode(name.as_bytes()).ok()?;
        bytes.try_into().ok().map(FileId)
    }

    pub fn short(&self) -> String {
        format!("{self:.8}")
    }
}

impl fmt::Display for FileId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.pad(&HEXLOWER.encode(&self.0))
    }
}

impl fmt::Debug for FileId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, out)
    }
}

impl From<FileId> for String {
    fn from(id: FileId) -> String {
        id.to_string()
    }
}

impl TryFrom<String> for FileId {
    type Error = &'static str;

    fn try_from(name: String) -> Result<FileId, &'static str> {
        FileId::parse(&name).ok_or("not a SHA-256")
    }
}

/// The files of a folder, with their sizes if the server tells them. Files with other names are not ours.
pub type Listing = BTreeMap<FileId, Option<u64>>;

pub enum Backend {
    Directory(Directory),
    S3(s3::Bucket),
    Rest(rest::Server),
}

impl Backend {
    pub fn new(access: &Access) -> Result<Backend, Error> {
        let location = access.cluster_location();
        if location.starts_with('/') {
            let directory = Directory::new(access.repository.as_ref(), location.as_ref());
            Ok(Backend::Directory(directory))
        } else {
            Ok(match Remote::new(&location, &access.variables)? {
                Remote::S3(bucket) => Backend::S3(bucket),
                Remote::Rest(server) => Backend::Rest(server),
            })
        }
    }

    /// Prepares a new repository.
    pub async fn create(&self) -> Result<(), Error> {
        match self {
            Backend::Directory(_) => Ok(()),
            Backend::S3(bucket) => bucket.create().await,
            Backend::Rest(server) => server.create().await,
        }
    }

    /// A folder that does not exist is empty.
    pub async fn list(&self, folder: Folder) -> Result<Listing, Error> {
        match self {
            Backend::Directory(directory) => on_disk(directory, move |at| at.list(folder)).await,
            Backend::S3(bucket) => Ok(bucket.list(folder).await?.unwrap_or_default()),
            Backend::Rest(server) => server.list(folder).await,
        }
    }

    /// `None`: the file does not exist. Damage counts only if a second read shows it too.
    pub async fn get(&self, folder: Folder, id: FileId) -> Result<Option<Vec<u8>>, Error> {
        for _ in 0..2 {
            let found = match self {
                Backend::Directory(directory) => {
                    on_disk(directory, move |at| at.get(folder, id)).await?
                }
                Backend::S3(bucket) => bucket.get(folder, id).await?,
                Backend::Rest(server) => server.get(folder, id).await?,
            };
            let Some(content) = found else {
                return Ok(None);
            };

            let checked = blocking(move || Ok((FileId::of(&content) == id).then_some(content)));
            if let Some(content) = checked.await? {
                return Ok(Some(content));
            }
        }
        Err(Error::Damaged(folder.path(id)))
    }

    /// The file is durable once this has returned.
    pub async fn put(&self, folder: Folder, id: FileId, content: Bytes) -> Result<(), Error> {
        match self {
            Backend::Directory(directory) => {
                on_disk(directory, move |at| at.put(folder, id, &content)).await
            }
            Backend::S3(bucket) => bucket.put(folder, id, content).await,
            Backend::Rest(server) => server.put(folder, id, content).await,
        }
    }

    /// A file that does not exist counts as removed.
    pub async fn remove(&self, folder: Folder, id: FileId) -> Result<(), Error> {
        match self {
            Backend::Directory(directory) => {
                on_disk(directory, move |at| at.remove(folder, id)).await
            }
            Backend::S3(bucket) => bucket.remove(folder, id).await,
            Backend::Rest(server) => server.remove(folder, id).await,
        }
    }

    /// Removes what interrupted writes have left. Servers do that themselves.
    pub async fn remove_unfinished(&self) -> Result<(), Error> {
        match self {
            Backend::Directory(directory) => on_disk(directory, Directory::remove_unfinished).await,
            Backend::S3(_) | Backend::Rest(_) => Ok(()),
        }
    }
}

async fn on_disk<T: Send + 'static>(
    directory: &Directory,
    code: impl FnOnce(&Directory) -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    let directory = directory.clone();
    blocking(move || {
        directory.check()?;
        code(&directory)
    })
    .await
}
