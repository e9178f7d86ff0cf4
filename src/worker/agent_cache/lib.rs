//! An agent's partial replica of the cluster's state: its pods and the objects they refer to, on its own disk, so that
//! pods can start without a server.
//!
//! [`transport`] sits between the kubelet and the servers and stores what passes: this node's pods, Services,
//! EndpointSlices, NetworkPolicies, Namespaces, and every object and token that the kubelet requests by name. If no
//! server answers, it responds from the replica. Events are stored until a server accepts them ([`events`]). `coracle
//! get --local` reads the replica through the node's `local_view`.
//!
//! - Servers' answers always have priority over the replica and update it.
//! - Only reads that accept an old state (`resourceVersion=0`, single objects) are answered from the replica; a request
//!   for the newest list waits for a server. After a list from the replica, a client must list again before it can
//!   watch.
//! - Pods are removed only when a server says so, and other objects with the last pod that refers to them.
//! - Secrets and tokens are encrypted.
//! - Updates are written to disk in batches. An unreadable replica is set aside, because it is only a copy.
//! - It does not decide about pods, and has no status that servers lack: the kubelet stores those
//!   (`kubelet/inventory/unreported.rs`).

mod buffered_engine;
mod events;
mod migration;
pub mod references;
mod request;
pub mod responses;
mod rows;
mod stream;
mod tokens;
pub mod transport;
mod urgency;

pub use migration::{database_directory, is_marked_for_migration, mark_for_migration};
pub use rows::Lookup;

use bytes::Bytes;
use coracle_node_health::storage::report_repair;
use coracle_store::disk::Disk;
use coracle_store::engine::EngineError;
use coracle_store::{Key, StdDisk, encryption_keys};
use rows::{DATABASE, Rows};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use urgency::Urgency;

/// Changes within this time are flushed together: a starting pod changes five times.
const FLUSH_AFTER: Duration = Duration::from_secs(1);

/// The directory of an agent's replica.
pub fn directory(data_dir: &Path) -> PathBuf {
    data_dir.join("replica")
}

pub fn verify_stopped(data_dir: &Path) -> Result<(), EngineError> {
    Rows::open(&directory(data_dir)).map(drop)
}

/// The replica. Clones share it.
#[derive(Debug, Clone)]
pub struct Replica {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    rows: Rows,
    /// Notified when there are unflushed writes.
    unflushed: Notify,
    /// Whether a failure was logged, which happens once.
    failed: AtomicBool,
}

impl Replica {
    /// Opens the replica in `directory`, or creates one. An unreadable replica is set aside: the servers have all of
    /// it.
    ///
    /// # Errors
    /// A new one cannot be written either.
    pub fn open(directory: &Path) -> Result<Replica, EngineError> {
        let rows = Rows::open(directory).or_else(|error| {
            let aside = directory.with_extension("damaged");
            std::fs::create_dir_all(&aside)?;
            StdDisk.set_engine_aside(&directory.join(DATABASE), &aside.join(DATABASE))?;
            for name in [encryption_keys::FILE, encryption_keys::COPY] {
                if directory.join(name).try_exists()? {
                    std::fs::rename(directory.join(name), aside.join(name))?;
                }
            }
            report_repair(format!(
                "the replica of the objects that this node's pods need was damaged ({error}); the servers fill a new one, and the old one is kept as {}",
                aside.display()
            ));
            Rows::open(directory)
        })?;
        Ok(Replica {
            inner: Arc::new(Inner {
                rows,
                unflushed: Notify::new(),
                failed: AtomicBool::new(false),
            }),
        })
    }

    /// Why it works again only after a restart.
    pub fn failure(&self) -> Option<String> {
        self.inner.rows.failure().map(|error| error.0)
    }

    /// Reads all rows. Blocks.
    pub fn verify(&self, reloads: bool, progress: &dyn Fn(u64)) -> Result<(), EngineError> {
        self.inner.rows.verify(reloads, progress)
    }

    /// Flushes changes soon after they are made, until `stop`. Idle while nothing changes.
    pub async fn run_flusher(self, stop: CancellationToken) {
        loop {
            tokio::select! {
                () = stop.cancelled() => break,
                () = self.inner.unflushed.notified() => {}
            }
            let _ = tokio::time::timeout(FLUSH_AFTER, stop.cancelled()).await;
            self.run_blocking(Rows::flush).await;
        }
        self.run_blocking(Rows::flush).await;
    }

    /// Looks up an object.
    pub async fn find(&self, key: &Key) -> Lookup {
        let key = key.clone();
        self.run_blocking(move |rows| rows.get(&key))
            .await
            .unwrap_or_default()
    }

    /// Objects whose keys start with `prefix`, sorted by key. `None`: they cannot be read.
    pub async fn list(&self, prefix: impl Into<String>) -> Option<Vec<(Key, Bytes)>> {
        let prefix = prefix.into();
        self.run_blocking(move |rows| rows.list(&prefix)).await
    }

    /// Stores an object; `None`: it does not exist.
    pub async fn store(&self, key: Key, json: Option<Bytes>) {
        self.update(move |rows| rows.put(&[(key, json)], Urgency::Now))
            .await;
    }

    /// Changes rows; the function returns whether it changed something.
    async fn update(
        &self,
        change: impl FnOnce(&Rows) -> Result<bool, EngineError> + Send + 'static,
    ) {
        if self.run_blocking(change).await == Some(true) {
            self.inner.unflushed.notify_one();
        }
    }

    /// Runs a function on the rows on a blocking thread; `None`: the disk failed.
    async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Rows) -> Result<T, EngineError> + Send + 'static,
    ) -> Option<T> {
        let inner = self.inner.clone();
        let done = tokio::task::spawn_blocking(move || work(&inner.rows)).await;
        let failure = match done {
            Ok(Ok(value)) => {
                self.inner.failed.store(false, Ordering::Relaxed);
                return Some(value);
            }
            Ok(Err(error)) => error.to_string(),
            Err(error) => error.to_string(),
        };
        if !self.inner.failed.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                "cannot write the replica, so pods may not start while no server answers: {failure}; check the disk of the data directory"
            );
        }
        None
    }
}
