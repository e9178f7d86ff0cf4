//! Snapshots of a cluster as files: all API objects at one revision, and the keys by which clients trust the cluster.
//!
//! - A snapshot is written atomically, encrypted if there is a passphrase or a `--secrets-key`. Then only its header (node, time,
//!   revision) is readable.
//! - Restoring verifies the whole file before it replaces anything. The node's next start creates a cluster from the
//!   restored store, at a revision that no client has seen.
//! - Memory use is independent of the state's size: a page of objects and one chunk. The revision is pinned in the store,
//!   so writes go on meanwhile.
//!
//! This module knows nothing of HTTP or the command line, and gets the time from its callers.

mod automatic;
mod cluster_files;
mod error;
mod files;
mod mount_points;
mod restore;
mod save;
mod schedule;
mod scheduled_snapshots;
mod snapshot_file;
mod snapshot_key;
#[cfg(test)]
mod tests;

pub use automatic::{before_restore, before_upgrade};
pub use cluster_files::fingerprint;
pub use error::BackupError;
pub use files::{AtomicFile, Destination, SnapshotEntry, directory, list};
pub use restore::{
    Amendments, REPLACED_PREFIX, RESTORE_DIRECTORY, REVISION_BUMP, RestoreResult, inspect, restore,
    resume_restore, verify, verify_stream,
};
pub use save::{Source, copy, to_file};
pub use schedule::{
    RETENTION, SCHEDULE, SECRET_KEY, SECRET_NAME, SECRET_NAMESPACE, SECRET_TYPE, Schedule,
};
pub use scheduled_snapshots::run;
pub use snapshot_file::{Reader, SnapshotHeader, Writer, abort_marker};
pub use snapshot_key::{Passphrase, SnapshotKey};

/// The header of a streamed snapshot with the [`SnapshotKey`] of the server's `--secrets-key`, as JSON. The stream is not
/// encrypted, so that the client can verify it, or choose a passphrase.
pub const LOCK_HEADER: &str = "coracle-snapshot-lock";

/// The query parameter with which a client asks that a failed stream ends with an [`abort_marker`]. Otherwise it breaks
/// off, so that a client that does not verify it notices the failure.
pub const ABORT_MARKER_PARAMETER: &str = "abortMarker";
