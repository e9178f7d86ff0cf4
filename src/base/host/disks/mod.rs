//! Decides whether a path needs a disk that is not mounted. The data directory, pods' volumes and snapshots all ask here.

mod device;
pub mod mount_points;
mod mounting;

pub use device::BlockDevice;

use crate::if_found;
use crate::mounts::{self, Mount};
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::{Component, Path, PathBuf};
use std::{fmt, io};

pub const FSTAB: &str = "/etc/fstab";
/// The kernel's limit for one path.
const LINKS_MAX: u32 = 40;
/// Other file systems may hang, or have no meaningful size.
const LOCAL: [&str; 14] = [
    "bcachefs", "btrfs", "exfat", "ext2", "ext3", "ext4", "f2fs", "fuseblk", "ntfs3", "overlay",
    "tmpfs", "vfat", "xfs", "zfs",
];

/// Why a disk is expected at a mount point.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    Fstab,
    /// An entry with `noauto`, which only a person mounts.
    FstabNoAuto,
    /// The caller has seen one there.
    Remembered,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MissingDisk {
    pub point: PathBuf,
    pub origin: Origin,
    /// The device that is still mounted there, although it was unplugged.
    unplugged: Option<BlockDevice>,
}

impl fmt::Display for MissingDisk {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let point = self.point.display();
        match self.origin {
            _ if self.unplugged.is_some() => write!(out, "the disk at {point} was unplugged"),
            Origin::Remembered => write!(out, "the disk at {point} is no longer mounted"),
            _ => write!(out, "the disk that {FSTAB} has for {point} is not mounted"),
        }
    }
}

/// The host's mounts, and where it expects some.
pub struct Disks {
    mounts: Vec<Mount>,
    expected: Vec<(PathBuf, Origin)>,
    is_unplugged: fn(&BlockDevice) -> bool,
}

impl Disks {
    /// Blocks.
    pub fn read() -> io::Result<Disks> {
        let fstab = if_found(std::fs::read(FSTAB));
        let fstab =
            fstab.map_err(|error| io::Error::new(error.kind(), format!("{FSTAB}: {error}")))?;
        Ok(Disks {
            is_unplugged: BlockDevice::is_unplugged,
            ..Disks::new(&fstab.unwrap_or_default(), mounts::read()?)
        })
    }

    /// From the text of fstab(5). No device counts as unplugged.
    pub fn new(fstab: &[u8], mounts: Vec<Mount>) -> Disks {
        let lines = fstab.split(|byte| *byte == b'\n');
        Disks {
            mounts,
            expected: lines.filter_map(parse_entry).collect(),
            is_unplugged: |_| false,
        }
    }

    /// Also expects disks at these mount points.
    pub fn with_remembered(mut self, points: impl IntoIterator<Item = PathBuf>) -> Disks {
        let points = points.into_iter().map(|point| (point, Origin::Remembered));
        self.expected.extend(points);
        self
    }

    pub fn mounts(&self) -> &[Mount] {
        &self.mounts
    }

    /// Whether the resolved `path` can be touched without waiting for a server.
    pub fn is_local(&self, path: &Path) -> bool {
        mounts::containing(&self.mounts, path)
            .is_none_or(|mount| LOCAL.contains(&mount.kind.as_str()))
    }

    /// Blocks. The outermost disk that `path` should lie on, and does not.
    pub fn missing(&self, path: &Path) -> Option<MissingDisk> {
        let path = self.resolve(path);
        let actual = mounts::containing(&self.mounts, &path);
        let missing = self.expected_above(&path).filter_map(|(point, origin)| {
            let unplugged = match actual.filter(|mount| mount.point.starts_with(&point)) {
                Some(mount) if mount.point == point => {
                    Some(BlockDevice::of(mount).filter(self.is_unplugged)?)
                }
                // Another disk is closer to the path.
                Some(_) => return None,
                None => None,
            };
            Some(MissingDisk {
                point,
                origin,
                unplugged,
            })
        });
        missing.min_by_key(|disk| disk.point.as_os_str().len())
    }

    /// Blocks. The mount that has `path`, if it is an expected one.
    pub fn expected_mount(&self, path: &Path) -> Option<&Mount> {
        let path = self.resolve(path);
        let mount = mounts::containing(&self.mounts, &path)?;
        let is_expected = self
            .expected_above(&path)
            .any(|(point, _)| point == mount.point);
        is_expected.then_some(mount)
    }

    fn expected_above(&self, path: &Path) -> impl Iterator<Item = (PathBuf, Origin)> {
        let all = self.expected.iter();
        all.map(move |(point, origin)| (self.resolve(point), *origin))
            // In a chroot the root is no mount point.
            .filter(move |(point, _)| point.parent().is_some() && path.starts_with(point))
    }

    /// Follows links, also those that lead nowhere, as a link to a missing disk does. It reads nothing from a server.
    fn resolve(&self, path: &Path) -> PathBuf {
        let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        let mut links_left = LINKS_MAX;
        self.resolve_from(PathBuf::new(), &path, &mut links_left)
    }

    fn resolve_from(&self, mut resolved: PathBuf, path: &Path, links_left: &mut u32) -> PathBuf {
        for part in path.components() {
            if part == Component::ParentDir {
                resolved.pop();
                continue;
            }
            resolved.push(part);

            let is_on_root = mounts::containing(&self.mounts, &resolved)
                .is_some_and(|mount| mount.point.parent().is_none());
            if *links_left > 0
                && (is_on_root || self.is_local(&resolved))
                && let Ok(target) = resolved.read_link()
            {
                *links_left -= 1;
                resolved.pop();
                resolved = self.resolve_from(resolved, &target, links_left);
            }
        }
        resolved
    }
}

fn parse_entry(line: &[u8]) -> Option<(PathBuf, Origin)> {
    let mut fields = line
        .split(u8::is_ascii_whitespace)
        .filter(|field| !field.is_empty());
    fields.next().filter(|device| !device.starts_with(b"#"))?;
    let point = PathBuf::from(OsString::from_vec(mounts::unescape(fields.next()?)));

    let options = fields.nth(1).unwrap_or_default();
    let mut options = options.split(|byte| *byte == b',');
    let origin = if options.any(|option| option == b"noauto") {
        Origin::FstabNoAuto
    } else {
        Origin::Fstab
    };
    // Swap has a word in its place.
    point.is_absolute().then_some((point, origin))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    const ROOT: &str = "1 0 8:1 / / rw - ext4 /dev/sda1 rw\n";

    fn disks(fstab: &str, mounted: &str) -> Disks {
        let table = format!("{ROOT}{mounted}");
        Disks::new(fstab.as_bytes(), mounts::parse(table.as_bytes()))
    }

    #[test]
    fn a_disk_that_is_not_mounted_is_found() {
        let disks = disks(
            "/dev/a / ext4\n# /dev/b /t/old ext4\nUUID=1\t/t/my\\040disk/  ext4 nofail\r\n/dev/s none swap sw\n\
             /dev/c /t/data ext4\n/dev/d /t/a/b ext4\n/dev/e /t/a ext4\n/dev/f /t/stick vfat user,noauto 0 0\n",
            "2 1 8:2 / /t/data rw - ext4 /dev/c rw\n3 1 8:3 / /t/a/c rw - ext4 /dev/g rw",
        );
        let disks = disks.with_remembered(["/t/usb".into(), "/t/a".into()]);

        for (path, expected) in [
            ("/t/my disk/coracle", Some(("/t/my disk", Origin::Fstab))),
            ("/t/data/../a/b/c", Some(("/t/a", Origin::Fstab))),
            ("/t/stick", Some(("/t/stick", Origin::FstabNoAuto))),
            ("/t/usb/films", Some(("/t/usb", Origin::Remembered))),
            ("/t/a/c/d", None),
            ("/t/data/coracle", None),
            ("/t/old/coracle", None),
            ("/t/my disk2", None),
            ("/t", None),
            ("none", None),
        ] {
            let found = disks.missing(Path::new(path));
            assert_eq!(
                found.map(|disk| (disk.point, disk.origin)),
                expected.map(|(point, origin)| (PathBuf::from(point), origin)),
                "{path}"
            );
        }
    }

    #[test]
    fn links_are_followed_although_they_lead_nowhere() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().canonicalize().unwrap();
        symlink("./second", root.join("first")).unwrap();
        symlink(root.join("real/ssd/coracle"), root.join("second")).unwrap();
        symlink("real", root.join("mnt")).unwrap();
        symlink("loop", root.join("loop")).unwrap();
        let fstab = format!("/dev/b {}/mnt/ssd ext4", root.display());

        let without = disks(&fstab, "");
        let found = without.missing(&root.join("first/storage")).unwrap();
        assert_eq!(found.point, root.join("real/ssd"));
        assert_eq!(without.missing(&root.join("loop")), None);
        assert_eq!(without.expected_mount(&root.join("first")), None);

        let mounted = format!("2 1 8:2 / {}/real/ssd rw - ext4 /dev/b rw", root.display());
        let with = disks(&fstab, &mounted);
        assert_eq!(with.missing(&root.join("first")), None);
        assert_eq!(with.expected_mount(&root.join("first")).unwrap().id, 2);
    }

    #[test]
    fn the_mount_of_an_unplugged_disk_counts_as_missing() {
        let disks = Disks {
            is_unplugged: |_| true,
            ..disks(
                "/dev/a / ext4\nUUID=1 /t/ssd ext4\nnas:/ /t/nas nfs",
                "2 1 8:17 / /t/ssd rw - ext4 /dev/sdb1 rw\n3 1 0:9 / /t/nas rw - nfs4 nas:/ rw",
            )
        };
        let found = disks.missing(Path::new("/t/ssd/coracle")).unwrap();
        assert_eq!(found.to_string(), "the disk at /t/ssd was unplugged");
        assert_eq!(disks.missing(Path::new("/t/nas/films")), None);
        assert_eq!(disks.missing(Path::new("/t")), None);
    }
}
