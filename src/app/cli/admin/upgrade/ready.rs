//! Reports that a node is Ready to the guard of an upgrade or to the service manager (`sd_notify(3)`).

use coracle_node::process::notify;
use coracle_upgrade::node::guard::{READY, is_on_trial};
use coracle_upgrade::node::{Record, State};
use std::path::{Path, PathBuf};

/// The upgrade record at the node's start, and whether the guard started the node.
#[derive(Debug)]
pub struct ReadyNotifier {
    data_dir: PathBuf,
    record: Option<Record>,
    on_trial: bool,
}

impl ReadyNotifier {
    /// Must be called before the node starts: a later record belongs to another upgrade.
    pub fn new(data_dir: &Path) -> ReadyNotifier {
        let record = Record::read(data_dir).unwrap_or_else(|error| {
            tracing::warn!("{error:#}");
            None
        });
        ReadyNotifier {
            data_dir: data_dir.to_owned(),
            record,
            on_trial: is_on_trial(data_dir),
        }
    }

    /// Whether anything waits for the node to become Ready.
    pub fn is_needed(&self) -> bool {
        notify::is_requested() || self.record.as_ref().is_some_and(|record| !record.ready)
    }

    /// Sends the notification and updates the upgrade record. Call it when the node is Ready.
    pub fn notify(&self) {
        if let Err(error) = notify::notify(READY) {
            tracing::warn!("cannot notify the service manager that the node is ready: {error}");
        }
        let Some(found) = &self.record else {
            return;
        };
        let Some(next) = found.after_ready(self.on_trial) else {
            return;
        };
        if !matches!(Record::read(&self.data_dir), Ok(Some(now)) if now == *found) {
            return;
        }
        if found.state != next.state {
            tracing::warn!("an upgrade failed: {}", next.why);
            let _ = std::fs::remove_file(&found.candidate);
        }
        if next.state == State::Installed {
            tracing::info!("upgraded to {}", next.version);
        }
        if let Err(error) = next.write(&self.data_dir) {
            tracing::warn!("{error:#}");
        }
    }
}
