//! Applies `fsGroup` to volumes.
//! <https://kubernetes.io/docs/tasks/configure-pod-container/security-context/#configure-volume-permission-and-ownership-change-policy-for-pods>

use super::{VolumeError, disk, set_mode};
use crate::spec::volumes::CsiVolume;
use coracle_host::deep_walk::walk;
use k8s_openapi::api::core::v1::Pod;
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::Path;

/// Masks of upstream's `volume_linux.go`.
const READ_WRITE: u32 = 0o660;
const READ_ONLY: u32 = 0o440;
const DIRECTORY: u32 = 0o2110;

/// A pod's `fsGroup` and its change policy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Ownership {
    pub group: Option<u32>,
    /// `fsGroupChangePolicy: OnRootMismatch`.
    pub on_root_mismatch: bool,
}

impl Ownership {
    pub fn of(pod: &Pod) -> Ownership {
        let context = pod.spec.as_ref().and_then(|s| s.security_context.as_ref());
        Ownership {
            group: context
                .and_then(|c| c.fs_group)
                .and_then(|group| u32::try_from(group).ok()),
            on_root_mismatch: context
                .and_then(|c| c.fs_group_change_policy.as_deref())
                .is_some_and(|policy| policy == "OnRootMismatch"),
        }
    }

    pub fn of_csi_volume(pod: &Pod, volume: &CsiVolume) -> Ownership {
        if volume.keeps_owners {
            Ownership::default()
        } else {
            Ownership::of(pod)
        }
    }

    /// Changes the group of everything at and below `root`. The root comes last: an interrupted change leaves its old
    /// group, so the change is repeated.
    pub fn apply(&self, root: &Path, read_only: bool) -> Result<(), VolumeError> {
        let Some(group) = self.group else {
            return Ok(());
        };
        let mask = if read_only { READ_ONLY } else { READ_WRITE };
        if self.on_root_mismatch {
            let found = fs::metadata(root).map_err(disk("look at", root))?;
            let mode = mask | DIRECTORY;
            if found.gid() == group && found.mode() & mode == mode {
                return Ok(());
            }
        }
        let mut too_deep = None;
        for entry in walk(root, |_| true) {
            let changed = entry.map_err(disk("list", root));
            match changed.and_then(|entry| change_group(&entry.path(), group, mask)) {
                // A container made it, so it must not keep the next one from starting.
                Err(VolumeError::Disk { cause, .. })
                    if cause.kind() == ErrorKind::InvalidFilename =>
                {
                    too_deep = Some(cause);
                }
                changed => changed?,
            }
        }
        if let Some(error) = too_deep {
            tracing::warn!(volume = %root.display(), %error, "fsGroup not applied to the deepest files");
        }
        change_group(root, group, mask)
    }
}

fn change_group(path: &Path, group: u32, mask: u32) -> Result<(), VolumeError> {
    let found = match fs::symlink_metadata(path) {
        Ok(found) => found,
        // A user of the volume has deleted it meanwhile.
        Err(cause) if cause.kind() == ErrorKind::NotFound => return Ok(()),
        Err(cause) => return Err(disk("look at", path)(cause)),
    };
    if found.gid() != group {
        lchown(path, None, Some(group)).map_err(disk("change the group of", path))?;
    }
    if found.is_symlink() {
        return Ok(());
    }
    let mask = if found.is_dir() {
        mask | DIRECTORY
    } else {
        mask
    };
    // Setting the same mode would still write the inode. A change of the group clears the set-ID bits.
    if found.gid() == group && found.mode() & mask == mask {
        return Ok(());
    }
    set_mode(path, (found.mode() | mask) & 0o7777)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::{PermissionsExt, symlink};

    #[test]
    #[ignore = "needs root"]
    fn everything_below_is_given_and_links_are_not_followed() {
        let dir = tempfile::tempdir().unwrap();
        let outside = dir.path().join("outside");
        fs::write(&outside, "").unwrap();
        let root = dir.path().join("v");
        fs::create_dir_all(root.join("a")).unwrap();
        fs::write(root.join("a/f"), "").unwrap();
        set_mode(&root.join("a/f"), 0o600).unwrap();
        symlink(&outside, root.join("link")).unwrap();
        let give = |on_root_mismatch| Ownership {
            group: Some(4321),
            on_root_mismatch,
        };
        give(false).apply(&root, false).unwrap();
        let of = |path: &str| {
            let found = fs::symlink_metadata(root.join(path)).unwrap();
            (found.gid(), found.permissions().mode() & 0o7777)
        };
        assert_eq!(of("a/f"), (4321, 0o660));
        assert_eq!(of("a"), (4321, 0o2775));
        assert_eq!(of("."), (4321, 0o2775));
        assert_eq!(of("link").0, 4321);
        assert_eq!(
            fs::metadata(&outside).unwrap().gid(),
            nix::unistd::getegid().as_raw()
        );
        set_mode(&root.join("a/f"), 0o600).unwrap();
        give(true).apply(&root, false).unwrap();
        assert_eq!(
            of("a/f"),
            (4321, 0o600),
            "the root is right, so nothing is touched"
        );
        give(false).apply(&root, false).unwrap();
        assert_eq!(of("a/f"), (4321, 0o660));
    }
}
