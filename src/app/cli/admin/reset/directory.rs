//! Removes a node's directory, which may be reached through symbolic links or be a disk of its own.

use super::mounts;
use super::report::Report;
use anyhow::Context;
use std::io::{self, ErrorKind};
use std::path::{Component, Path, PathBuf};

/// A link to one of these is a mistake. Any other directory in `/` may be a disk for the node.
const SYSTEM_DIRECTORIES: [&str; 14] = [
    "/", "/bin", "/boot", "/dev", "/etc", "/home", "/lib", "/proc", "/root", "/run", "/sys",
    "/tmp", "/usr", "/var",
];
/// A reset recognises a data directory by these. They go last, so that an interrupted one can be repeated.
const MARKERS: [&str; 4] = ["identity", "lock", "cluster.json", "host.json"];

/// The path as the mount table has it: absolute and without links. `None`: it does not exist.
pub fn resolve(path: &Path) -> Result<Option<PathBuf>, anyhow::Error> {
    match path.canonicalize() {
        Ok(path) => Ok(Some(path)),
        Err(cause) if cause.kind() == ErrorKind::NotFound => Ok(None),
        Err(cause) => Err(cause).with_context(|| path.display().to_string()),
    }
}

/// Rejects directories that are almost certainly a mistake, such as `/`, `/var` or a link to them.
pub fn check(directory: &Path) -> Result<(), anyhow::Error> {
    let is_deep = |path: &Path| {
        let climbs = path.components().any(|part| part == Component::ParentDir);
        !climbs && path.components().count() > 2
    };
    let fits = directory.is_absolute()
        && match resolve(directory)? {
            Some(real) => {
                let is_system = SYSTEM_DIRECTORIES
                    .iter()
                    .any(|directory| real == Path::new(directory));
                !is_system && (is_deep(directory) || is_deep(&real))
            }
            None => directory.components().count() > 2,
        };
    anyhow::ensure!(
        fits,
        "{} cannot be a node's directory: use an absolute path at least two levels deep that does not lead to a directory of the system",
        directory.display()
    );
    Ok(())
}

/// Removes the directory, unless something is mounted below it. A mount point, or a link and its target, are the user's
/// setup for the next node: they stay, empty.
pub fn remove(directory: &Path, report: &mut Report) {
    let name = directory.display().to_string();
    match remove_existing(directory) {
        Ok(false) => {}
        Ok(true) => report.removed("directory", &name),
        Err(cause) => report.failed("directory", &name, &cause),
    }
}

/// Returns whether there was anything to remove.
fn remove_existing(directory: &Path) -> Result<bool, anyhow::Error> {
    let Some(real) = resolve(directory)? else {
        return Ok(false);
    };
    if let Some(mount) = mounts::below(&real)?.first() {
        anyhow::bail!(
            "{} is still mounted, so nothing in the directory was deleted; unmount it",
            mount.point.display()
        );
    }
    let entries = std::fs::read_dir(&real)?.map(|entry| Ok(entry?.path()));
    let mut entries = entries.collect::<io::Result<Vec<PathBuf>>>()?;
    entries.sort_by_key(|path| MARKERS.iter().position(|marker| path.ends_with(marker)));
    for path in &entries {
        coracle_host::remove_dir_all(path).with_context(|| path.display().to_string())?;
    }
    // A trailing slash would follow the link.
    let as_typed: PathBuf = directory.components().collect();
    if as_typed.symlink_metadata()?.is_symlink() {
        return Ok(!entries.is_empty());
    }
    match std::fs::remove_dir(&real) {
        Ok(()) => Ok(true),
        Err(cause) => match cause.kind() {
            // A mount point, possibly on a read-only root.
            ErrorKind::ResourceBusy | ErrorKind::ReadOnlyFilesystem => Ok(!entries.is_empty()),
            _ => Err(cause).context("cannot remove the directory itself"),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn directories_of_the_system_are_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let link = dir.path().join("link");
        symlink("/var", &link).unwrap();
        for path in [
            "/",
            "/var",
            "/absent",
            "var/lib/coracle",
            "/var/lib/../../etc",
            "",
        ] {
            assert!(check(Path::new(path)).is_err(), "{path}");
        }
        assert!(check(&link).is_err());
        for path in [link.join("lib"), dir.path().join("absent/")] {
            check(&path).unwrap();
        }
    }

    #[test]
    fn a_directory_goes_with_its_contents_but_a_link_to_it_stays() {
        let dir = tempfile::tempdir().unwrap();
        let at = |path: &str| dir.path().join(path);
        symlink("data", at("link")).unwrap();
        symlink(".", at("parent")).unwrap();
        for (typed, stays) in [
            ("link", true),
            ("link/", true),
            ("link/.", true),
            ("data/", false),
            ("parent/data", false),
        ] {
            std::fs::create_dir_all(at("data/a/b")).unwrap();
            std::fs::write(at("data/a/b/c"), "x").unwrap();
            symlink(dir.path(), at("data/outside")).unwrap();
            assert!(remove_existing(&at(typed)).unwrap(), "{typed}");
            assert!(!remove_existing(&at(typed)).unwrap(), "{typed}");
            assert_eq!(at("data").exists(), stays, "{typed}");
            assert!(at("link").is_symlink() && !at("data/a").exists());
        }
    }
}
