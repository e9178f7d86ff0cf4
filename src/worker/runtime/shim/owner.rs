//! Enters the namespaces of another pod's shim.

use crate::mount_api::clone_mount_tree;
use crate::protocol::PID_FILE;
use coracle_host::if_found;
use nix::sched::{CloneFlags, setns};
use std::fs::{self, File};
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

pub struct Owner {
    /// Its run directory.
    directory: PathBuf,
    /// Its directory in `/proc`.
    process: PathBuf,
}

impl Owner {
    /// `None`: there is no such link, so the pod has a namespace of its own.
    pub fn behind(link: &Path) -> io::Result<Option<Owner>> {
        let Some(directory) = if_found(fs::read_link(link))? else {
            return Ok(None);
        };
        let pid = fs::read_to_string(directory.join(PID_FILE))?;
        let process = Path::new("/proc").join(pid.trim());
        Ok(Some(Owner { directory, process }))
    }

    pub fn enter_network(&self) -> io::Result<()> {
        self.enter("ns/net", CloneFlags::CLONE_NEWNET)
    }

    /// Returns a detached mount of its `/dev/shm`.
    pub fn enter_ipc(&self) -> io::Result<OwnedFd> {
        self.enter("ns/ipc", CloneFlags::CLONE_NEWIPC)?;

        // The kernel copies only the mounts of the caller's namespace.
        let own = File::open("/proc/self/ns/mnt")?;
        self.enter("ns/mnt", CloneFlags::CLONE_NEWNS)?;
        let shm =
            File::open(self.directory.join("shm")).and_then(|shm| clone_mount_tree(&shm.into()));
        setns(own, CloneFlags::CLONE_NEWNS)?;
        shm
    }

    fn enter(&self, namespace: &str, kind: CloneFlags) -> io::Result<()> {
        Ok(setns(File::open(self.process.join(namespace))?, kind)?)
    }
}
