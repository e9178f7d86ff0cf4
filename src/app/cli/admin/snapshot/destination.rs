//! Checks where `coracle snapshot save` writes, and remembers which directories had a disk of their own.

use coracle_host::disks::mount_points::MountPoints;
use coracle_node::data_dir::private_file;
use coracle_verbs::confirm;
use nix::unistd::{AccessFlags, access};
use std::path::{Path, PathBuf};

/// In the data directory.
const KNOWN_FILE: &str = "snapshot-mounts.json";
const KNOWN_MAX: usize = 32;

/// Refuses a directory that does not exist.
pub fn check_exists(path: &Path) -> Result<(), anyhow::Error> {
    let absolute = std::path::absolute(path)?;
    let is_directory = path.as_os_str().as_encoded_bytes().ends_with(b"/");
    let directory = match absolute.parent() {
        Some(parent) if !is_directory => parent,
        _ => &absolute,
    };
    anyhow::ensure!(
        directory.try_exists()?,
        "the directory {} does not exist; if it is on a stick or a share, mount that, and otherwise create it",
        directory.display()
    );
    Ok(())
}

/// Asks before a snapshot is saved below a mount point without its disk.
pub fn check_mounted(path: &Path, data_dir: &Path, force: bool) -> Result<(), anyhow::Error> {
    // Another computer, or another user, has no data directory to remember anything in.
    let file = access(data_dir, AccessFlags::W_OK).map(|()| data_dir.join(KNOWN_FILE));
    let meaning = "lists the disks of earlier snapshots and is damaged; delete it";
    let stored: Vec<PathBuf> = match &file {
        Ok(file) => private_file::read(file, meaning)?.unwrap_or_default(),
        Err(_) => Vec::new(),
    };

    let host = MountPoints::read(data_dir, stored.clone())?;
    let mut known = stored.clone();
    if let Some(point) = host.unmounted(path) {
        if !force {
            let warning = format!(
                "No disk is mounted at {}, so the snapshot would be lost with this host's own disk. Mount it first.",
                point.display()
            );
            confirm::ask(&warning, "--force")?;
        }
        known.retain(|known| *known != point);
    }

    if let Some(point) = host.containing(path)
        && host.containing(data_dir) != Some(point)
        && !known.iter().any(|known| known == point)
    {
        known.insert(0, point.to_owned());
        known.truncate(KNOWN_MAX);
    }
    if let Some(file) = file.ok().filter(|_| known != stored) {
        // A full or failing card is the best reason to save a snapshot elsewhere.
        if let Err(error) = private_file::write(&file, &known) {
            eprintln!("warning: cannot remember the snapshot's disk: {error:#}");
        }
    }
    Ok(())
}
