//! Waits for changes of the files in a log's directory, with inotify(7).
#![allow(unsafe_code)] // The event loop wants a promise about the descriptor.

use nix::sys::inotify::{AddWatchFlags, InitFlags, Inotify};
use std::os::fd::{AsFd, AsRawFd, RawFd};
use std::path::Path;
use std::time::Duration;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// Polling interval if the kernel allows no more watches (`fs.inotify.max_user_instances`).
const POLL_INTERVAL: Duration = Duration::from_millis(250);

struct InotifyFd(Inotify);

impl AsRawFd for InotifyFd {
    fn as_raw_fd(&self) -> RawFd {
        self.0.as_fd().as_raw_fd()
    }
}

/// Waits until files in a directory are written, created or renamed.
pub struct DirectoryWatch(Option<AsyncFd<InotifyFd>>);

impl DirectoryWatch {
    /// Watches the directory of `path`, because rotation creates new files there.
    pub fn for_log(path: &Path) -> DirectoryWatch {
        let made = || {
            let inotify = Inotify::init(InitFlags::IN_NONBLOCK | InitFlags::IN_CLOEXEC).ok()?;
            let flags =
                AddWatchFlags::IN_MODIFY | AddWatchFlags::IN_CREATE | AddWatchFlags::IN_MOVED_TO;
            inotify.add_watch(path.parent()?, flags).ok()?;
            // Also watch the directory in memory if the log is there.
            if let Some(memory) = super::memory::file_in_memory(path)
                .ok()
                .as_deref()
                .and_then(Path::parent)
            {
                inotify.add_watch(memory, flags).ok()?;
            }
            // SAFETY: the watch keeps the same descriptor open until it is dropped.
            unsafe { AsyncFd::register_with_interest(InotifyFd(inotify), Interest::READABLE) }.ok()
        };
        DirectoryWatch(made())
    }

    /// Waits for a change since the last call, or for the polling interval if there is no watch.
    pub async fn changed(&mut self) {
        let Some(watch) = &self.0 else {
            return tokio::time::sleep(POLL_INTERVAL).await;
        };
        loop {
            let Ok(mut guard) = watch.readable().await else {
                return tokio::time::sleep(POLL_INTERVAL).await;
            };
            let mut any = false;
            // Treat all pending events as one change.
            while let Ok(events) = guard.get_inner().0.read_events() {
                any |= !events.is_empty();
            }
            guard.clear_ready();
            if any {
                return;
            }
        }
    }
}
