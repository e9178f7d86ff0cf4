//! Waits for changes of the files in a log's directory.

use coracle_host::WatchState;
use nix::sys::inotify::AddWatchFlags;
use std::path::Path;
use std::time::Duration;

/// Polling interval if the kernel allows no more watches (`fs.inotify.max_user_instances`).
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Waits until files in a directory are written, created or renamed.
pub struct DirectoryWatch(Option<coracle_host::DirectoryWatch>);

impl DirectoryWatch {
    /// Watches the directory of `path`, because rotation creates new files there.
    pub fn for_log(path: &Path) -> DirectoryWatch {
        let made = || {
            let watch = coracle_host::DirectoryWatch::new().ok()?;
            let events =
                AddWatchFlags::IN_MODIFY | AddWatchFlags::IN_CREATE | AddWatchFlags::IN_MOVED_TO;
            watch.add(path.parent()?, events).ok()?;
            // Also watch the directory in memory if the log is there.
            let in_memory = super::memory::file_in_memory(path).ok();
            if let Some(directory) = in_memory.as_deref().and_then(Path::parent) {
                watch.add(directory, events).ok()?;
            }
            Some(watch)
        };
        DirectoryWatch(made())
    }

    /// Waits for a change since the last call, or for the polling interval if there is no watch.
    pub async fn changed(&mut self) {
        match &self.0 {
            None => tokio::time::sleep(POLL_INTERVAL).await,
            Some(watch) if watch.changed().await == WatchState::Lost => self.0 = None,
            Some(_) => {}
        }
    }
}
