//! A root directory with only the claim and the image in it.
//!
//! Running containers can replace any directory of the claim by a link at any time. In this root, such a link reaches
//! nothing of the host. The mounts end with the process.

use super::Request;
use crate::volumes::{VolumeError, disk};
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use nix::sys::statvfs::{FsFlags, statvfs};
use std::os::unix::fs::{chroot, symlink};
use std::path::{Path, PathBuf};
use std::{env, fs, io};

/// Relative to the jail, which is the working directory.
pub const CLAIM: &str = "claim";
pub const IMAGE: &str = "image";
/// An overlay without an upper directory needs two lower ones.
const EMPTY_LAYER: &str = "empty";
const NONE: Option<&str> = None;

pub struct Jail(PathBuf);

impl Jail {
    pub fn mount(request: &Request) -> Result<Jail, VolumeError> {
        let root = &request.scratch;
        mount_root(root).map_err(disk("mount a tmpfs on", root))?;
        mount_image(&request.layers).map_err(disk("mount the image in", root))?;
        mount_claim(request).map_err(disk("mount", &request.claim))?;
        Ok(Jail(root.clone()))
    }

    pub fn image(&self) -> PathBuf {
        self.0.join(IMAGE)
    }

    pub fn enter(self) -> Result<(), VolumeError> {
        remount(".", MsFlags::MS_RDONLY)
            .and_then(|()| chroot("."))
            .map_err(disk("change the root to", &self.0))
    }
}

fn mount_root(root: &Path) -> io::Result<()> {
    unshare(CloneFlags::CLONE_NEWNS)?;
    mount(NONE, "/", NONE, MsFlags::MS_REC | MsFlags::MS_SLAVE, NONE)?;
    let kind = Some("tmpfs");
    mount(kind, root, kind, MsFlags::empty(), Some("mode=0700"))?;
    env::set_current_dir(root)?;
    [CLAIM, IMAGE, EMPTY_LAYER]
        .iter()
        .try_for_each(fs::create_dir)
}

fn mount_image(layers: &[PathBuf]) -> io::Result<()> {
    // Short names, because mount(2) takes one page of options.
    let mut names = Vec::new();
    for (number, layer) in layers.iter().enumerate() {
        symlink(layer, number.to_string())?;
        names.push(number.to_string());
    }

    let options = format!("lowerdir={}:{EMPTY_LAYER}", names.join(":"));
    let kind = Some("overlay");
    let flags = MsFlags::MS_RDONLY | MsFlags::MS_NODEV;
    Ok(mount(kind, IMAGE, kind, flags, Some(options.as_str()))?)
}

fn mount_claim(request: &Request) -> io::Result<()> {
    mount(Some(&request.claim), CLAIM, NONE, MsFlags::MS_BIND, NONE)?;
    let is_read_only = request.is_read_only || statvfs(CLAIM)?.flags().contains(FsFlags::ST_RDONLY);
    let mut flags = MsFlags::MS_NODEV | MsFlags::MS_NOSUID | MsFlags::MS_NOEXEC;
    flags.set(MsFlags::MS_RDONLY, is_read_only);
    remount(CLAIM, flags)
}

fn remount(point: &str, flags: MsFlags) -> io::Result<()> {
    let flags = flags | MsFlags::MS_REMOUNT | MsFlags::MS_BIND;
    Ok(mount(NONE, point, NONE, flags, NONE)?)
}
