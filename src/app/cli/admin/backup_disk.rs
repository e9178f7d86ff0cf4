//! Finds out whether a directory of this host would be lost together with the node's data.

use anyhow::Context;
use coracle_backups::disks::{self, BLOCK_DEVICES, Places};
use coracle_host::disks::mount_points::MountPoints;
use std::path::Path;

/// Says why the directory would not protect the cluster. Each claim's backup checks its own node too.
pub fn warning(directory: &Path, data_dir: &Path) -> Result<Option<String>, anyhow::Error> {
    let resolve = |path: &Path| {
        let resolved = path.canonicalize();
        resolved.with_context(|| {
            format!(
                "cannot find {}; run this command on a server that has the directory",
                path.display()
            )
        })
    };
    let (directory, data_dir) = (resolve(directory)?, resolve(data_dir)?);
    let name = directory.display();

    if MountPoints::read(&data_dir, Vec::new())?.is_in_memory(&directory) {
        return Ok(Some(format!(
            "{name} is in RAM, so the backups would be lost at the next reboot."
        )));
    }

    // Mounts below the data directory belong to pods, so only the store's disk counts.
    let places = Places {
        repository: &directory,
        data: &data_dir.join("store"),
        node: &data_dir,
    };
    let mounts = coracle_host::mounts::read()?;
    let is_shared = disks::are_shared(&places, &mounts, Path::new(BLOCK_DEVICES))?;
    Ok(is_shared.then(|| {
        format!(
            "{name} is on the same disk as this node's data, so the backups would be lost with it. If another disk belongs there, mount it first."
        )
    }))
}
