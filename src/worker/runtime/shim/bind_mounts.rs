//! A container's bind mounts: the pod's volumes, directories for the volumes that its image declares, and the pod's own
//! files (`/etc/hosts` and others).

use super::confinement::{KERNEL_FILE_SYSTEMS, check_target, normalize};
use super::launch::LaunchContext;
use super::root::resolve_in_container;
use crate::types::{ContainerSpec, Mount};
use coracle_image::copy_directory;
use std::fs;
use std::io;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};

/// All bind mounts, parents before children, so that no mount hides another. Links of the image are resolved in the
/// targets, because libcontainer refuses dangling links, for which runc creates the file.
pub fn build(context: &LaunchContext<'_>, container: &ContainerSpec) -> Result<Vec<Mount>, String> {
    let mut mounts = container.mounts.clone();
    for mount in &mut mounts {
        mount.target = normalize(&mount.target);
    }
    mounts.sort_by_key(depth);
    let mut targets = TargetResolver::new(&container.root_fs.merged);
    for mount in &mut mounts {
        mount.target = targets.add(&mount.target)?;
    }
    let of_image = image_volumes(context, container, &targets)?;
    let read_only = container.security.read_only_root;
    for (name, target, read_only) in [
        ("shm", "/dev/shm", false),
        ("hosts", "/etc/hosts", read_only),
        ("hostname", "/etc/hostname", read_only),
        ("resolv.conf", "/etc/resolv.conf", read_only),
    ] {
        let target = targets.resolve(Path::new(target))?;
        if can_mount_at(&mounts, &target) {
            mounts.push(Mount {
                source: context.pod_directory.join(name),
                target,
                read_only,
                ..Mount::default()
            });
        }
    }
    mounts.extend(of_image);
    mounts.iter().try_for_each(check_target)?;
    mounts.sort_by_key(depth);
    Ok(mounts)
}

fn depth(mount: &Mount) -> usize {
    mount.target.components().count()
}

/// Resolves paths in a container: links of the image are followed, except below other mounts.
struct TargetResolver<'a> {
    root: &'a Path,
    /// Mounts' requested paths and their resolved ones.
    mounted: Vec<(PathBuf, PathBuf)>,
}

impl TargetResolver<'_> {
    fn new(root: &Path) -> TargetResolver<'_> {
        // Image volumes must not cover these. For example, systemd images declare `/sys/fs/cgroup`.
        let kernel = KERNEL_FILE_SYSTEMS.map(|path| (path.into(), path.into()));
        let mounted = kernel.into();
        TargetResolver { root, mounted }
    }

    fn resolve(&self, path: &Path) -> Result<PathBuf, String> {
        let deepest_first = self.mounted.iter().rev();
        let mut below = deepest_first
            .filter_map(|(requested, at)| Some((at, path.strip_prefix(requested).ok()?)));
        match below.next() {
            Some((at, rest)) => Ok(at.components().chain(rest.components()).collect()),
            None => resolve_in_container(self.root, path),
        }
    }

    /// Resolves and adds a mount's path. Add parents first.
    fn add(&mut self, path: &Path) -> Result<PathBuf, String> {
        let found = self.resolve(path)?;
        self.mounted.push((path.to_owned(), found.clone()));
        Ok(found)
    }
}

/// Whether `target` can be mounted without creating it in a volume, which may be a directory of the host. False if a
/// volume has the same target, because it has precedence.
fn can_mount_at(volumes: &[Mount], target: &Path) -> bool {
    let above = volumes
        .iter()
        .filter_map(|volume| Some((volume, target.strip_prefix(&volume.target).ok()?)))
        .min_by_key(|(_, rest)| rest.components().count());
    above.is_none_or(|(volume, rest)| {
        let found = fs::symlink_metadata(volume.source.join(rest));
        !rest.as_os_str().is_empty() && found.is_ok_and(|found| !found.is_symlink())
    })
}

/// Writable directories for the volumes that the image declares, with the image's content at their paths. Paths at or
/// below a volume of the pod are skipped.
fn image_volumes(
    context: &LaunchContext<'_>,
    container: &ContainerSpec,
    targets: &TargetResolver<'_>,
) -> Result<Vec<Mount>, String> {
    let root = &container.root_fs.merged;
    let directory = container.root_fs.upper.with_file_name("volumes");
    // An interrupted start may have left the directory.
    if !container.volumes.is_empty() && directory.exists() {
        coracle_host::remove_dir_all(&directory)
            .map_err(|e| format!("removing {}: {e}", directory.display()))?;
    }
    let mut mounts: Vec<Mount> = Vec::new();
    for path in &container.volumes {
        let path = Path::new("/").join(path);
        let target = resolve_in_container(root, &path)?;
        let in_image = root.join(target.strip_prefix("/").unwrap_or(&target));
        let mut mounted = targets.mounted.iter();
        let is_covered =
            mounted.any(|(requested, at)| path.starts_with(requested) || target.starts_with(at));
        let is_twice = mounts.iter().any(|mount| mount.target == target);
        if is_covered || is_twice || target == Path::new("/") || in_image.is_file() {
            continue;
        }
        let source = directory.join(mounts.len().to_string());
        create_volume(&in_image, &source, context.first_user.unwrap_or(0))
            .map_err(|e| format!("creating a directory for volume {}: {e}", path.display()))?;
        mounts.push(Mount {
            source,
            target,
            ..Mount::default()
        });
    }
    Ok(mounts)
}

fn create_volume(in_image: &Path, volume: &Path, first_user: u32) -> io::Result<()> {
    if let Some(parent) = volume.parent() {
        fs::create_dir_all(parent)?;
    }
    if in_image.is_dir() {
        return copy_directory(in_image, volume);
    }
    fs::create_dir(volume)?;
    fs::set_permissions(volume, fs::Permissions::from_mode(0o755))?;
    chown(volume, Some(first_user), Some(first_user))
}
