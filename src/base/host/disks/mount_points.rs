//! Notices that a backup would land on the node's own disk, because the intended one is not mounted.

use super::Disks;
use crate::mounts::{self, Mount};
use std::io;
use std::path::{Path, PathBuf};

/// Where systems mount sticks and shares.
const MOUNT_DIRECTORIES: [&str; 3] = ["/media", "/mnt", "/run/media"];
/// Where systems, and not people, mount file systems in RAM. The same goes for [`MOUNT_DIRECTORIES`] and `/run/user/UID`.
const MEMORY_DIRECTORIES: [&str; 7] = [
    "/",
    "/dev",
    "/dev/shm",
    "/run",
    "/run/lock",
    "/tmp",
    "/var/tmp",
];

/// The host's mounts, and where it expects some.
pub struct MountPoints {
    disks: Disks,
    data_dir: PathBuf,
}

impl MountPoints {
    /// `known` are the places where earlier snapshots have found a disk.
    pub fn read(data_dir: &Path, known: Vec<PathBuf>) -> io::Result<MountPoints> {
        Ok(MountPoints {
            disks: Disks::read()?.with_remembered(known),
            data_dir: resolve(data_dir),
        })
    }

    /// The mount point of the file system that has `path`.
    pub fn containing(&self, path: &Path) -> Option<&Path> {
        mounts::containing(self.disks.mounts(), &resolve(path)).map(|mount| mount.point.as_path())
    }

    /// Whether `path` is in RAM that nobody has mounted for it.
    pub fn is_in_memory(&self, path: &Path) -> bool {
        mounts::containing(self.disks.mounts(), &resolve(path)).is_some_and(|mount| {
            let mut usual = MEMORY_DIRECTORIES.iter().chain(&MOUNT_DIRECTORIES);
            matches!(mount.kind.as_str(), "tmpfs" | "ramfs" | "devtmpfs")
                && (usual.any(|point| mount.point == Path::new(point))
                    || mount.point.parent() == Some(Path::new("/run/user")))
        })
    }

    /// The directory above `path` that should have a disk, and has none.
    pub fn unmounted(&self, path: &Path) -> Option<PathBuf> {
        let path = resolve(path);
        let expected = self.disks.missing(&path).map(|disk| disk.point);
        let usual = self.usual_mount_point(&path);

        // A running node shows that its own directory is where it belongs.
        let is_own =
            |point: &PathBuf| path.starts_with(&self.data_dir) && self.data_dir.starts_with(point);
        [expected, usual]
            .into_iter()
            .flatten()
            .find(|point| !is_own(point))
    }

    /// The directory in one of [`MOUNT_DIRECTORIES`] that `path` is in, unless a disk is mounted for it.
    fn usual_mount_point(&self, path: &Path) -> Option<PathBuf> {
        let parent = MOUNT_DIRECTORIES
            .iter()
            .map(Path::new)
            .find(|parent| path.starts_with(parent))?;
        let point: PathBuf = path
            .components()
            .take(parent.components().count() + 1)
            .collect();

        // Some systems keep their mount points in memory.
        let is_subdirectory = point != parent && (point != path || point.is_dir());
        let is_disk = |mount: &Mount| {
            let only_has_points = mount.point == parent && mount.kind == "tmpfs" && is_subdirectory;
            mount.point.starts_with(parent) && !only_has_points
        };
        (!mounts::containing(self.disks.mounts(), path).is_some_and(is_disk)).then_some(point)
    }
}

/// The absolute path, with the links of its existing part followed.
fn resolve(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let resolved = path.ancestors().find_map(|above| {
        let rest = path.strip_prefix(above).ok()?;
        Some(above.canonicalize().ok()?.join(rest))
    });
    resolved.unwrap_or(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_point_without_its_disk_is_found() {
        let disks = Disks::new(
            b"/dev/a /disks/nas ext4\n/dev/b /disks/ssd ext4\n",
            mounts::parse(
                b"1 1 8:1 / / rw - ext4 /dev/sda1 rw\n\
                  2 1 8:2 / /disks/ssd rw - ext4 /dev/b rw\n\
                  4 1 0:9 / /media rw - tmpfs tmpfs rw\n\
                  5 1 0:8 / /media/ram rw - tmpfs tmpfs rw\n\
                  3 1 8:3 / /media/pi/STICK rw - vfat /dev/c rw\n",
            ),
        );
        let host = MountPoints {
            disks: disks.with_remembered(["/disks/usb", "/disks/ssd"].map(PathBuf::from)),
            data_dir: "/media/plain/coracle".into(),
        };
        for (path, expected) in [
            ("/disks/nas/daily/file", Some("/disks/nas")),
            ("/disks/usb", Some("/disks/usb")),
            ("/media/stick/cluster.snapshot", Some("/media/stick")),
            ("/run/media/stick/file", Some("/run/media/stick")),
            ("/media/plain/elsewhere", Some("/media/plain")),
            ("/media/plain/coracle/snapshots", None),
            ("/media/pi/STICK/file", None),
            ("/disks/ssd/file", None),
            ("/disks/other", None),
        ] {
            let found = host.unmounted(Path::new(path));
            assert_eq!(found.as_deref(), expected.map(Path::new), "{path}");
        }

        for (path, expected) in [
            ("/media/stick", true),
            ("/media/ram/backups", false),
            ("/media/pi/STICK", false),
            ("/tmp", false),
        ] {
            assert_eq!(host.is_in_memory(Path::new(path)), expected, "{path}");
        }
    }
}
