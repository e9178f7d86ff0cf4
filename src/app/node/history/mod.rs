//! The node's history: opens and saves its record. Servers also add the cluster's problems, and answer readers.

pub mod api;
mod problems;

use crate::{Node, NodeConfig};
use coracle_history::recorder::{Recorder, Settings};
use nix::sys::statfs::{TMPFS_MAGIC, statfs};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

/// In the run directory and in the data directory.
const DIRECTORY: &str = "history";
/// Containers that fail together are saved together.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// A failing card must not hold up the node's stop.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

impl Node {
    pub(crate) async fn start_history(
        &mut self,
        config: &NodeConfig,
    ) -> Result<Recorder, anyhow::Error> {
        let settings = Settings {
            node: config.node_name.clone(),
            run_dir: config.run_dir.join(DIRECTORY),
            card_dir: config.data_dir.join(DIRECTORY),
            is_run_dir_in_memory: statfs(&config.run_dir)
                .is_ok_and(|it| it.filesystem_type() == TMPFS_MAGIC),
            // Without it, an empty run directory still tells a boot.
            boot_id: procfs::sys::kernel::random::boot_id().unwrap_or_default(),
            version: coracle_upgrade::stamp::own_version().to_string(),
        };
        let opening = coracle_containment::spawn_blocking(move || {
            Recorder::open(settings, coracle_object::clock::now())
        });
        let recorder = opening.await?;

        self.run("history", keep_saving(recorder.clone(), self.stop.clone()));
        Ok(recorder)
    }
}

async fn keep_saving(recorder: Recorder, stop: CancellationToken) {
    let saving = async {
        let (began, mut counted_seconds) = (Instant::now(), 0);
        loop {
            let seconds = began.elapsed().as_secs() - counted_seconds;
            counted_seconds += seconds;
            let writer = recorder.clone();
            let _ = coracle_containment::spawn_blocking(move || writer.save(seconds)).await;
            sleep(PAUSE_MIN).await;
            recorder.changed().await;
        }
    };
    stop.run_until_cancelled(saving).await;

    let closing = coracle_containment::spawn_blocking(move || recorder.close());
    if timeout(CLOSE_TIMEOUT, closing).await.is_err() {
        tracing::warn!("the history was not saved in time; a reboot now loses its last hours");
    }
}
