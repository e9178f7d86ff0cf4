//! Why the follower cannot go on.

use super::choice::BlockedReason;
use super::settings::InvalidSetting;
use crate::download::DownloadError;
use coracle_channel::index::IndexError;
use coracle_channel::render::RenderError;
use coracle_channel::space::SpaceError;
use coracle_client::ClientError;
use coracle_oci::ImageError;
use coracle_upgrade::BinaryError;

#[derive(Debug, thiserror::Error)]
pub enum SiteError {
    #[error("another server has changed the site's state")]
    Outdated,
    #[error("the Secret kube-system/coracle-release-state is invalid: {0}")]
    State(serde_json::Error),
    #[error("node {0} has not stored the site's state in the cluster yet")]
    FormerFollower(String),
    #[error(transparent)]
    Setting(#[from] InvalidSetting),
    #[error(transparent)]
    Api(#[from] ClientError),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),

    #[error("{0:#}")]
    Source(anyhow::Error),
    #[error("the directory has no channel.json on node {0}")]
    NoChannel(String),
    #[error(transparent)]
    Index(#[from] IndexError),
    #[error(transparent)]
    Blocked(#[from] BlockedReason),
    #[error(transparent)]
    Download(#[from] DownloadError),
    #[error(transparent)]
    Render(#[from] RenderError),
    #[error("it needs Coracle {0} or later")]
    Unsupported(String),

    #[error("the image {name} was not imported: {cause}")]
    Import {
        name: String,
        cause: Box<ImageError>,
    },
    #[error(transparent)]
    Pull(Box<ImageError>),
    #[error("the image {image} is not built for {architecture}, which node {node} has")]
    Architecture {
        image: String,
        architecture: String,
        node: String,
    },
    #[error("the image {image} has not reached node {node}: {cause}")]
    Delivery {
        image: String,
        node: String,
        cause: String,
    },
    #[error("node {0} cannot find the release's images by digest")]
    NoDigests(String),
    #[error("cannot bring its running release to all nodes: {0}")]
    Supply(Box<SiteError>),
    #[error("the binary {name} was refused: {cause}")]
    Binary { name: String, cause: BinaryError },
    #[error("its dry run has failed: {message}")]
    DryRun { message: String, is_final: bool },
    #[error("{workload}: {cause}")]
    RolloutStopped {
        workload: String,
        cause: &'static str,
    },
    #[error("the cluster's status is unknown")]
    NoStatus,
}

impl SiteError {
    /// Whether the release is the cause, and not the present state of the site.
    pub fn is_final(&self) -> bool {
        match self {
            SiteError::Import { cause, .. } => {
                !self.is_disk_full()
                    && !matches!(
                        **cause,
                        ImageError::InvalidConfig { .. }
                            | ImageError::Io { .. }
                            | ImageError::Aborted(_)
                    )
            }
            SiteError::Binary { cause, .. } => cause.is_permanent(),
            SiteError::DryRun { is_final, .. } => *is_final,
            SiteError::Architecture { .. } => true,
            _ => false,
        }
    }

    /// Whether the follower's own disk is the cause.
    pub fn is_disk_full(&self) -> bool {
        match self {
            SiteError::Import { cause, .. } | SiteError::Pull(cause) => matches!(
                **cause,
                ImageError::DiskFull { .. } | ImageError::InsufficientDisk { .. }
            ),
            SiteError::Download(DownloadError::Space(SpaceError::Full { .. })) => true,
            _ => false,
        }
    }
}
