//! Waits for changes in directories, with inotify(7).

use nix::sys::inotify::{AddWatchFlags, InitFlags, Inotify};
use std::io;
use std::os::fd::AsFd;
use std::path::Path;
use tokio::net::unix::pipe::Receiver;

/// Events that end the watch of a directory.
const GONE: AddWatchFlags = AddWatchFlags::IN_DELETE_SELF
    .union(AddWatchFlags::IN_MOVE_SELF)
    .union(AddWatchFlags::IN_IGNORED)
    .union(AddWatchFlags::IN_UNMOUNT);

pub struct DirectoryWatch {
    inotify: Inotify,
    /// A copy of the descriptor, which the event loop polls like a pipe.
    readiness: Receiver,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WatchState {
    Active,
    /// A directory is gone, or the watch failed. A new directory at the same path needs a new watch.
    Lost,
}

impl DirectoryWatch {
    /// Events that may change a directory's files or the directory itself. A file counts when its writer closes it.
    pub const CONTENT: AddWatchFlags = AddWatchFlags::IN_CLOSE_WRITE
        .union(AddWatchFlags::IN_MOVED_TO)
        .union(AddWatchFlags::IN_MOVED_FROM)
        .union(AddWatchFlags::IN_CREATE)
        .union(AddWatchFlags::IN_DELETE)
        .union(AddWatchFlags::IN_DELETE_SELF)
        .union(AddWatchFlags::IN_MOVE_SELF);

    /// Fails if the kernel allows no more watches (`fs.inotify.max_user_instances`).
    pub fn new() -> io::Result<DirectoryWatch> {
        let inotify = Inotify::init(InitFlags::IN_NONBLOCK | InitFlags::IN_CLOEXEC)?;
        let readiness = Receiver::from_owned_fd_unchecked(inotify.as_fd().try_clone_to_owned()?)?;
        Ok(DirectoryWatch { inotify, readiness })
    }

    pub fn add(&self, directory: &Path, events: AddWatchFlags) -> nix::Result<()> {
        self.inotify
            .add_watch(directory, events | AddWatchFlags::IN_ONLYDIR)
            .map(drop)
    }

    /// Waits for a change since the last call. All pending events count as one.
    pub async fn changed(&self) -> WatchState {
        let mut state = None;
        loop {
            match self.readiness.try_io(|| Ok(self.inotify.read_events()?)) {
                Ok(events) if events.iter().any(|event| event.mask.intersects(GONE)) => {
                    state = Some(WatchState::Lost);
                }
                Ok(_) => state = state.or(Some(WatchState::Active)),
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => return WatchState::Lost,
                Err(_) => match state {
                    Some(state) => return state,
                    None if self.readiness.readable().await.is_err() => return WatchState::Lost,
                    None => {}
                },
            }
        }
    }
}
