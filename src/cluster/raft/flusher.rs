//! Writes the applied state to the engine in the background.

use crate::FREE_BYTES_MIN;
use crate::log::disk_stall::DiskStall;
use coracle_node_health::storage;
use coracle_store::Applier;
use coracle_store::digest_engine::DigestEngine;
use coracle_store::disk::{Disk, blocking};
use coracle_store::engine::{Engine, EngineError};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Each further attempt renews it.
const DELAY_SHOWN: Duration = Duration::from_mins(10);

/// Flushes the state when changes have waited for `wait`, so that a restart replays little, and before their buffer is
/// full. Sleeps while idle.
pub async fn run(
    disk: Arc<dyn Disk>,
    applier: Arc<Applier>,
    rows: Arc<DigestEngine>,
    stall: Arc<DiskStall>,
    wait: Duration,
    stop: CancellationToken,
) {
    let (mut changes, mut has_failed) = (applier.subscribe(), false);
    loop {
        let waited = async {
            changes.changed().await.is_ok() && {
                tokio::select! {
                    biased;
                    () = applier.half_full(), if !has_failed => {}
                    () = tokio::time::sleep(wait) => {}
                }
                // Reads block their threads until a batch is written, so on a stalled disk it would stop the whole node.
                stall.await_current_flush().await;
                true
            }
        };
        let waited = tokio::select! {
            () = stop.cancelled() => return,
            waited = waited => waited,
        };
        if !waited {
            return;
        }
        changes.mark_unchanged();
        let (applier, rows) = (Arc::clone(&applier), Arc::clone(&rows));
        let flush = move || {
            if applier.should_delay_flush(FREE_BYTES_MIN) {
                storage::report_problem(
                    "the store cannot finish the deletion of many objects, which first needs twice their size in free space".to_owned(),
                    "free some space on the node's disk",
                    DELAY_SHOWN,
                );
                return Err(EngineError::disk_full());
            }
            applier.flush()?;
            // The engine reports a failure itself, and the flush has succeeded.
            drop(rows.shrink());
            Ok(())
        };
        let flushed = blocking(&*disk, flush).await;
        has_failed = flushed.is_err();
        if let Err(e) = flushed {
            // Acknowledged writes are safe: the log keeps them until a flush succeeds.
            tracing::warn!("cannot flush the state, keeping it in the log: {e}");
        }
    }
}
