//! The host's device nodes for a container's `/dev`.

use crate::spec::devices::{ACCESS_LETTERS, Kind, MKNOD, Node, READ, WRITE};
use crate::types::MappedDevice;
use std::fs::{self, Metadata};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

/// Maximum device nodes found in a directory: all of a privileged container.
const DEVICES_MAX: usize = 4096;

/// The devices at `paths`. A link is followed, and the container gets the device under the link's name.
///
/// # Errors
/// Names the missing device.
pub fn from_paths(paths: &[PathBuf]) -> Result<Vec<Node>, String> {
    let inspect = |path: &PathBuf| {
        let found = fs::metadata(path)
            .map_err(|error| format!("device {}: {error}; is it plugged in?", path.display()))?;
        node(path, &found).ok_or_else(|| format!("{} is not a device", path.display()))
    };
    paths.iter().map(inspect).collect()
}

/// Devices that have their own paths in the container. A directory stands for all devices in it.
pub fn mapped(devices: &[MappedDevice]) -> Result<Vec<Node>, String> {
    let mut nodes = Vec::new();
    for device in devices {
        let access = parse_access(&device.access)?;
        let found = if device.host_path.is_dir() {
            below(&device.host_path)
        } else {
            from_paths(std::slice::from_ref(&device.host_path))?
        };
        nodes.extend(found.into_iter().map(|node| {
            let rest = node.path.strip_prefix(&device.host_path);
            let rest = rest.unwrap_or(Path::new(""));
            // Joining an empty path would append a slash.
            let path = device.path.components().chain(rest.components()).collect();
            Node {
                path,
                access,
                ..node
            }
        }));
    }
    Ok(nodes)
}

fn parse_access(letters: &str) -> Result<u32, String> {
    if letters.is_empty() {
        return Ok(MKNOD | READ | WRITE);
    }
    letters.chars().try_fold(0, |access, letter| {
        let known = ACCESS_LETTERS.iter().find(|(own, _)| *own == letter);
        let (_, flag) = known.ok_or_else(|| {
            format!("{letters:?} are not permissions for a device; use letters of rwm")
        })?;
        Ok(access | flag)
    })
}

/// All devices for a privileged container.
pub fn all() -> Vec<Node> {
    below(Path::new("/dev"))
}

/// The devices in a directory, except those that every container has of its own.
fn below(directory: &Path) -> Vec<Node> {
    let mut found = Vec::new();
    let mut directories = vec![directory.to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
            let (path, Ok(data)) = (entry.path(), entry.metadata()) else {
                continue;
            };
            let skipped = ["pts", "shm", "mqueue", "fd", "console", "ptmx"];
            if skipped.iter().any(|name| entry.file_name() == *name) || found.len() >= DEVICES_MAX {
                continue;
            }
            if data.is_dir() {
                directories.push(path);
            } else {
                found.extend(node(&path, &data));
            }
        }
    }
    found
}

/// `None` if it is not a device.
fn node(path: &Path, data: &Metadata) -> Option<Node> {
    let kind = data.file_type();
    let kind = match (kind.is_block_device(), kind.is_char_device()) {
        (true, _) => Kind::Block,
        (_, true) => Kind::Character,
        _ => return None,
    };
    Some(Node {
        path: path.to_owned(),
        kind,
        major: u32::try_from(nix::sys::stat::major(data.rdev())).ok()?,
        minor: u32::try_from(nix::sys::stat::minor(data.rdev())).ok()?,
        mode: data.mode() & 0o777,
        uid: data.uid(),
        gid: data.gid(),
        access: MKNOD | READ | WRITE,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn devices_get_their_paths_and_permissions() {
        let of = |host_path: &str, path: &str, access: &str| {
            mapped(&[MappedDevice {
                host_path: host_path.into(),
                path: path.into(),
                access: access.to_owned(),
            }])
        };
        let null = &of("/dev/null", "/dev/dongle", "rw").unwrap()[0];
        assert_eq!(null.path, Path::new("/dev/dongle"));
        assert_eq!((null.major, null.minor, null.access), (1, 3, READ | WRITE));
        assert_eq!(null.cgroup_entry()["access"], "rw");
        let all = of("/dev", "/dev/host", "").unwrap();
        let zero = all
            .iter()
            .find(|node| node.path == Path::new("/dev/host/zero"));
        assert_eq!(zero.unwrap().access, MKNOD | READ | WRITE);
        for (path, access, why) in [
            ("/dev/absent", "rw", "is it plugged in?"),
            ("/etc/passwd", "rw", "is not a device"),
            ("/dev/null", "rwx", "letters of rwm"),
        ] {
            let error = of(path, "/dev/x", access).unwrap_err();
            assert!(error.contains(why), "{error}");
        }
    }
}
