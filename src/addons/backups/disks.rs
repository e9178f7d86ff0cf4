//! Finds out whether a repository would be lost together with the data that it saves.

use coracle_host::if_found;
use coracle_host::mounts::{Mount, containing};
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

/// It has a link for each block device, named `MAJOR:MINOR`.
pub const BLOCK_DEVICES: &str = "/sys/dev/block";
const LOOP_MAJOR: &str = "7:";
/// Of partitions, RAID, LVM and encryption, one on top of the other.
const LAYERS_MAX: u8 = 8;

/// Paths in a backup's container.
pub struct Places<'a> {
    pub repository: &'a Path,
    /// The claim, with the direct binds of a Compose project below it.
    pub data: &'a Path,
    /// Any directory on the disk of the node's data directory.
    pub node: &'a Path,
}

/// Whether the repository is on the file system or the disk of any of the data.
pub fn are_shared(places: &Places, mounts: &[Mount], block_devices: &Path) -> io::Result<bool> {
    let device_of = |path: &Path| {
        let device = containing(mounts, path).map(|mount| mount.device.as_str());
        device.ok_or_else(|| io::Error::other(format!("no mount has {}", path.display())))
    };
    let claim = device_of(places.data)?;
    let mut with_data = vec![claim];
    let binds = mounts
        .iter()
        .filter(|mount| mount.point.starts_with(places.data));
    with_data.extend(binds.map(|mount| mount.device.as_str()));
    // A replicated volume is a loop device, and its copy is in the data directory.
    if claim.starts_with(LOOP_MAJOR) {
        with_data.push(device_of(places.node)?);
    }

    let repository = disks(
        &block_devices.join(device_of(places.repository)?),
        LAYERS_MAX,
    )?;
    for device in with_data {
        if !disks(&block_devices.join(device), LAYERS_MAX)?.is_disjoint(&repository) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The whole disks below a device. A file system without a block device, such as NFS, counts as a disk of its own.
fn disks(link: &Path, layers_left: u8) -> io::Result<BTreeSet<PathBuf>> {
    let Some(mut device) = if_found(link.canonicalize())? else {
        return Ok([link.to_owned()].into());
    };
    if device.join("partition").try_exists()? {
        device.pop();
    }

    let mut below = BTreeSet::new();
    if let Some(layers_left) = layers_left.checked_sub(1) {
        for entry in if_found(device.join("slaves").read_dir())?
            .into_iter()
            .flatten()
        {
            below.extend(disks(&entry?.path(), layers_left)?);
        }
    }
    if below.is_empty() {
        below.insert(device);
    }
    Ok(below)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn partitions_and_layers_lead_to_their_disk() {
        let sys = tempfile::tempdir().unwrap();
        let sys = sys.path();
        for (number, device) in [
            ("179:1", "card/p1"),
            ("179:2", "card/p2"),
            ("8:1", "stick/p1"),
            ("254:0", "encrypted"),
            ("7:0", "loop"),
        ] {
            std::fs::create_dir_all(sys.join(device).join("slaves")).unwrap();
            symlink(device, sys.join(number)).unwrap();
            if device.contains('/') {
                std::fs::write(sys.join(device).join("partition"), "1").unwrap();
            }
        }
        symlink(sys.join("card/p2"), sys.join("encrypted/slaves/p2")).unwrap();

        // The devices of the claim, of a direct bind and of the repository. The data directory is on the card.
        for (claim, bind, repository, expected) in [
            ("179:2", "179:2", "179:2", true),
            ("179:2", "179:2", "179:1", true),
            ("254:0", "254:0", "179:1", true),
            ("7:0", "7:0", "179:2", true),
            ("179:2", "8:1", "8:1", true),
            ("0:40", "0:40", "0:40", true),
            ("179:2", "179:2", "8:1", false),
            ("7:0", "7:0", "8:1", false),
            ("8:1", "8:1", "179:2", false),
            ("0:40", "0:40", "0:41", false),
        ] {
            let table = [
                ("179:2", "/cache"),
                (claim, "/data"),
                (bind, "/data/project/db"),
                (repository, "/repository"),
            ];
            let table =
                table.map(|(device, point)| format!("2 1 {device} / {point} rw - ext4 a rw\n"));
            let mounts = coracle_host::mounts::parse(table.concat().as_bytes());
            let places = Places {
                repository: Path::new("/repository/default/c"),
                data: Path::new("/data"),
                node: Path::new("/cache"),
            };
            assert_eq!(
                are_shared(&places, &mounts, sys).unwrap(),
                expected,
                "{claim} {bind} {repository}"
            );
        }
    }
}
