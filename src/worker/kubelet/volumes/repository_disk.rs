//! Tells a backup's pod where its repository's directory is, because a container does not see the host's mount points.

use super::VolumePath;
use crate::spec::backups::runs_backup_steps;
use coracle_host::disks::mount_points::MountPoints;
use k8s_openapi::api::core::v1::Pod;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;

const VOLUME: &str = "repository";

/// The pod does not wait for the disk of such a volume, because it has to fail with the reason.
pub fn is_repository(pod: &Pod, volume: &str) -> bool {
    volume == VOLUME && runs_backup_steps(pod)
}

/// `UNMOUNTED` is the mount point that lacks its disk. Both variables are empty if all is well.
pub async fn variables(
    pod: &Pod,
    places: &BTreeMap<String, VolumePath>,
    data_dir: &Path,
) -> io::Result<Vec<String>> {
    let Some(place) = places.get(VOLUME).filter(|_| runs_backup_steps(pod)) else {
        return Ok(Vec::new());
    };

    // The directory may be on a share that does not answer.
    let (directory, data_dir) = (place.path.clone(), data_dir.to_owned());
    let reading = coracle_containment::spawn_blocking(move || {
        let host = MountPoints::read(&data_dir, Vec::new())?;
        let unmounted = host.unmounted(&directory).unwrap_or_default();
        let in_memory = if host.is_in_memory(&directory) {
            "yes"
        } else {
            ""
        };
        Ok(vec![
            format!("UNMOUNTED={}", unmounted.display()),
            format!("IN_MEMORY={in_memory}"),
        ])
    });
    reading.await.map_err(io::Error::other)?
}
