//! Directories for mounts inside of volumes with files from the API. Containers get such volumes read-only, so the
//! runtime cannot create them.

use super::{VolumeError, create_dir};
use crate::spec::ConfigError;
use crate::spec::budget::{Budget, INODE_BYTES};
use crate::spec::volumes::holds_files;
use k8s_openapi::api::core::v1::Pod;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::{Component, Path, PathBuf};

/// As upstream's.
const MODE: u32 = 0o755;
/// Linux mounts nothing at a longer path.
const PATH_BYTES_MAX: usize = 4096;

/// By volume with files: the paths in it at which containers of the pod mount other volumes.
pub fn inside_volumes(
    pod: &Pod,
    budget: &Budget,
) -> Result<BTreeMap<String, BTreeSet<PathBuf>>, ConfigError> {
    let mut found: BTreeMap<String, BTreeSet<PathBuf>> = BTreeMap::new();
    let Some(spec) = &pod.spec else {
        return Ok(found);
    };
    let with_files = spec.volumes.iter().flatten().filter(|v| holds_files(v));
    let with_files: BTreeSet<&String> = with_files.map(|volume| &volume.name).collect();
    let containers = spec.init_containers.iter().flatten();
    for container in containers.chain(&spec.containers) {
        let mounts = container.volume_mounts.as_deref().unwrap_or_default();
        // A volume that is mounted by a sub path may have a file there.
        let outer = mounts.iter().filter(|mount| {
            let has_sub_path = [&mount.sub_path, &mount.sub_path_expr]
                .into_iter()
                .flatten();
            has_sub_path.into_iter().all(String::is_empty)
        });
        let outer = outer.filter_map(|mount| Some((normal(&mount.mount_path)?, &mount.name)));
        let outer: HashMap<PathBuf, &String> = outer.collect();
        for point in mounts.iter().filter_map(|mount| normal(&mount.mount_path)) {
            // The nearest mount hides the others.
            let nearest = point
                .ancestors()
                .skip(1)
                .find_map(|at| Some((*outer.get(at)?, point.strip_prefix(at).ok()?)));
            if let Some((name, below)) = nearest.filter(|(name, _)| with_files.contains(name)) {
                budget.charge(below.components().count() * INODE_BYTES)?;
                found
                    .entry(name.clone())
                    .or_default()
                    .insert(below.to_owned());
            }
        }
    }
    Ok(found)
}

/// Without `.` and double slashes. `None`: the path leads upwards, or is too long.
fn normal(path: &str) -> Option<PathBuf> {
    let path = Path::new((path.len() <= PATH_BYTES_MAX).then_some(path)?);
    let leads_up = path.components().any(|part| part == Component::ParentDir);
    (!leads_up).then(|| path.components().collect())
}

/// Creates them in the volume's directory. Updates of its files keep them.
pub fn create(volume: &Path, points: &BTreeSet<PathBuf>) -> Result<(), VolumeError> {
    for point in points {
        let path = volume.join(point);
        // One of the volume's own files may be there.
        if !path.exists() {
            create_dir(&path, MODE)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn mounts_inside_of_volumes_are_found() {
        let mount = |name: &str, path: &str| json!({"name": name, "mountPath": path});
        let volumes =
            ["map", "file", "other", "up"].map(|name| json!({"name": name, "secret": {}}));
        let pod = json!({"spec": {"volumes": volumes, "containers": [{"name": "main", "volumeMounts": [
            mount("map", "/etc/app/"), mount("lists", "/etc/app/lists//new"), mount("other", "/etc/apple"),
            mount("up", "/etc/app/../x"),
            {"name": "file", "mountPath": "/etc/app/lists", "subPath": "f"},
        ]}]}});
        let found =
            inside_volumes(&serde_json::from_value(pod).unwrap(), &Budget::default()).unwrap();
        let of = |name: &str| found.get(name).cloned().unwrap_or_default();
        assert_eq!(of("map"), ["lists", "lists/new"].map(PathBuf::from).into());
        assert!(of("file").is_empty() && of("other").is_empty() && of("up").is_empty());
    }
}
