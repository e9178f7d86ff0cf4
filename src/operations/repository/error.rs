//! Why a repository cannot be used. No message has a credential.

use coracle_client::ClientError;
use coracle_records::imported_images::DamagedRecord;
use std::io;
use std::path::{Path, PathBuf};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("invalid repository: {0}")]
    Location(&'static str),
    #[error("invalid certificates or proxy for the repository: {0}")]
    Connection(String),
    #[error("cannot reach the repository's server: {0}")]
    Unreachable(String),
    #[error("the repository's server refuses access ({0}); check its credentials and permissions")]
    Denied(String),
    #[error("the repository's server answers {0}")]
    Server(String),
    #[error("the repository is full ({0})")]
    Full(String),
    #[error("{} is not an existing directory", .0.display())]
    NoDirectory(PathBuf),
    #[error("no disk is mounted at {}", .0.display())]
    NotMounted(PathBuf),
    #[error("{}: {cause}", path.display())]
    File { path: PathBuf, cause: io::Error },

    #[error("the repository has no backups of a cluster")]
    NoRepository,
    #[error("the password does not open the repository")]
    WrongPassword,
    #[error("a newer version of Coracle has written to the repository; upgrade this one")]
    NewerFormat,
    #[error(
        "the repository has the backups of another cluster; bring that back with `coracle restore`, or choose another repository"
    )]
    OtherCluster,
    #[error(
        "a cluster that was restored from this one has taken the repository over; stop one of the two, or continue here with `coracle backup --take-over`"
    )]
    Superseded,
    #[error(
        "another copy of this cluster has written to the repository; continue here with `coracle backup --take-over`"
    )]
    Forked,
    #[error("the repository's file {0} is damaged or missing")]
    Damaged(String),

    #[error("{key} is damaged or missing ({cause})")]
    Object { key: String, cause: String },
    #[error("invalid {0} in the order")]
    Setting(&'static str),
    #[error("no ready server has the repository: {0}")]
    NoServer(Box<Error>),
    #[error("the leader has not published the cluster's generation yet")]
    UnknownGeneration,
    #[error("another server has taken the upload over")]
    Replaced,
    #[error("cannot read the data to upload: {0}")]
    Source(String),
    #[error("too little free space for a temporary copy of the snapshot")]
    NoSpoolSpace,
    /// The store's snapshot cannot be written or read.
    #[error(transparent)]
    Snapshot(Box<dyn std::error::Error + Send + Sync>),
    #[error(transparent)]
    Api(#[from] ClientError),

    #[error(transparent)]
    ImageRecord(#[from] DamagedRecord),
    #[error("image {name}: {cause}")]
    Image { name: String, cause: Box<Error> },
    #[error("no node is ready")]
    NoReadyNode,
    #[error("no ready node has it")]
    NoHolder,
    #[error("the repository does not have it")]
    ImageMissing,
    #[error("no ready node has the architecture {0}")]
    NoArchitecture(String),
    #[error("node {node} cannot import it: {cause}")]
    Import { node: String, cause: String },
}

impl Error {
    /// Whether another try may succeed although nobody has changed anything.
    pub fn is_transient(&self) -> bool {
        matches!(
            self,
            Error::Unreachable(_)
                | Error::Server(_)
                | Error::Api(_)
                | Error::Source(_)
                | Error::NoReadyNode
                | Error::NoHolder
                | Error::Import { .. }
        )
    }

    pub fn file(path: &Path) -> impl FnOnce(io::Error) -> Error + '_ {
        move |cause| match cause.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                Error::Full(cause.to_string())
            }
            _ => Error::File {
                path: path.to_owned(),
                cause,
            },
        }
    }

    pub fn source_of(cause: impl std::fmt::Display) -> Error {
        Error::Source(cause.to_string())
    }
}

/// Runs code that waits for a disk or needs much CPU time.
pub async fn blocking<T: Send + 'static>(
    code: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    let result = coracle_containment::spawn_blocking(code).await;
    result.map_err(Error::source_of)?
}
