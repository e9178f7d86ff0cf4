//! Looks at the paths of direct binds before a restore replaces them. It runs in a pod that has the board's `/`.

use coracle_host::if_found;
use coracle_records::claim_helper::binds::Target;
use coracle_records::compose_binds::DirectBind;
use std::io;
use std::path::{Path, PathBuf};

pub(crate) fn inspect(host: &Path, binds: &[DirectBind]) -> io::Result<Vec<Target>> {
    let mut mount_points = Vec::new();
    for mount in coracle_host::mounts::read()? {
        let inside = mount.point.strip_prefix(host).ok();
        mount_points.extend(inside.map(|inside| Path::new("/").join(inside)));
    }

    // Absolute links then lead where they do on the board.
    std::os::unix::fs::chroot(host)?;
    std::env::set_current_dir("/")?;

    let inspect = |DirectBind { source, .. }: &DirectBind| {
        target(Path::new(source), &mount_points)
            .map_err(|error| io::Error::new(error.kind(), format!("cannot read {source}: {error}")))
    };
    binds.iter().map(inspect).collect()
}

fn target(source: &Path, mount_points: &[PathBuf]) -> io::Result<Target> {
    let mut path = source.to_owned();
    let mut obstacle = None;
    for ancestor in source.ancestors() {
        if let Some(existing) = if_found(ancestor.canonicalize())? {
            let missing = source.components().skip(ancestor.components().count());
            path = existing.components().chain(missing).collect();
            break;
        }
        if ancestor.is_symlink() {
            let name = ancestor.display();
            obstacle = Some(format!("{name} is a link to something that is missing"));
        }
    }

    if let Some(point) = mount_points.iter().find(|point| point.starts_with(&path)) {
        obstacle = Some(format!(
            "{} is a mount point, so {} cannot be replaced: use a directory in that mount",
            point.display(),
            source.display()
        ));
    }
    let has_files = match if_found(path.metadata())? {
        Some(found) if found.is_dir() => path.read_dir()?.next().is_some(),
        found => found.is_some(),
    };

    let path = path.into_os_string().into_string();
    Ok(Target {
        path: path.map_err(|_| io::Error::other("it leads to a path that is not UTF-8"))?,
        has_files,
        obstacle,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn links_are_followed_and_mounts_are_in_the_way() {
        let root = tempfile::tempdir().unwrap();
        let at = |path: &str| root.path().canonicalize().unwrap().join(path);
        std::fs::create_dir_all(at("disk/photos/2030")).unwrap();
        symlink(at("disk"), at("link")).unwrap();
        symlink(at("absent"), at("dangling")).unwrap();

        for (source, path, has_files, obstacle) in [
            ("link/photos", "disk/photos", true, ""),
            ("link/photos/2030", "disk/photos/2030", false, ""),
            ("link/new/db", "disk/new/db", false, ""),
            ("link", "disk", true, "is a mount point"),
            ("dangling/db", "dangling/db", false, "is missing"),
        ] {
            let found = target(&at(source), &[at("disk")]).unwrap();
            assert_eq!((found.path.into(), found.has_files), (at(path), has_files));
            let said = found.obstacle.unwrap_or_default();
            assert!(said.contains(obstacle) && said.is_empty() == obstacle.is_empty());
        }
    }
}
