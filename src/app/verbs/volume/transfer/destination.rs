//! The local side of an export.

use super::job::Transfer;
use anyhow::{Context as _, bail};
use coracle_host::if_found;
use coracle_tree_archive::unpacked;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// A local path that gets all files or none.
pub struct Destination {
    /// Without links, so that the data reaches the disk that a link leads to.
    pub path: PathBuf,
    /// Beside it. It is removed when this is dropped, and by the next attempt.
    staging: PathBuf,
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

pub fn has_data(path: &Path) -> io::Result<bool> {
    match if_found(path.metadata())? {
        Some(found) if found.is_dir() => Ok(path.read_dir()?.next().is_some()),
        found => Ok(found.is_some()),
    }
}

/// Returns it without links.
pub fn check_target(given: &Path) -> Result<PathBuf, anyhow::Error> {
    let name = given.display();
    let path =
        match if_found(given.canonicalize()).with_context(|| format!("cannot read {name}"))? {
            Some(path) => path,
            None if given.is_symlink() => bail!("{name} is a link to something that is missing"),
            None => coracle_compose::files::clean(&std::path::absolute(given)?),
        };
    let mounts = coracle_host::mounts::read().context("cannot read the mount table")?;
    if let Some(mount) = mounts.iter().find(|mount| mount.point.starts_with(&path)) {
        bail!(
            "{} is a mount point, so {name} cannot be replaced: use a directory in that mount",
            mount.point.display()
        );
    }
    Ok(path)
}

impl Destination {
    pub fn prepare(given: &Path) -> Result<Destination, anyhow::Error> {
        let path = check_target(given)?;
        let staging = with_suffix(&path, ".coracle-export");
        coracle_host::remove_if_present(&staging)
            .and_then(|()| fs::create_dir_all(&staging))
            .with_context(|| format!("cannot create {}", staging.display()))?;
        Ok(Destination { path, staging })
    }

    pub fn transfer(&self) -> Transfer {
        Transfer::Receive(self.staging.clone())
    }

    pub fn has_received(&self) -> io::Result<bool> {
        Ok(if_found(unpacked(&self.staging).symlink_metadata())?.is_some())
    }

    /// Returns the new place of the data that it has replaced.
    pub fn commit(&self, replaces: bool) -> io::Result<Option<PathBuf>> {
        let new = unpacked(&self.staging);
        coracle_host::exchange::sync(&self.staging)?;
        if !has_data(&self.path)? {
            if_found(fs::remove_dir(&self.path))?;
            fs::rename(new, &self.path)?;
            return coracle_host::exchange::sync(&self.staging).map(|()| None);
        }

        if !replaces {
            return Err(io::ErrorKind::AlreadyExists.into());
        }

        // The old data must never be in the staging directory, which the next attempt removes.
        let mut names =
            (1..=u32::MAX).map(|number| with_suffix(&self.path, &format!(".replaced-{number}")));
        let kept = names
            .find(|name| name.symlink_metadata().is_err())
            .ok_or(io::ErrorKind::AlreadyExists)?;
        fs::rename(new, &kept)?;
        coracle_host::exchange::exchange(&kept, &self.path)?;
        Ok(Some(kept))
    }
}

impl Drop for Destination {
    fn drop(&mut self) {
        let _ = coracle_host::remove_if_present(&self.staging);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn export(path: &Path, text: &str, replaces: bool) -> Result<Option<PathBuf>, anyhow::Error> {
        let target = Destination::prepare(path)?;
        assert!(!target.has_received().unwrap());
        fs::create_dir(unpacked(&target.staging)).unwrap();
        fs::write(unpacked(&target.staging).join("f"), text).unwrap();
        assert!(target.has_received().unwrap());
        Ok(target.commit(replaces)?)
    }

    fn read(directory: &Path) -> String {
        fs::read_to_string(directory.join("f")).unwrap()
    }

    #[test]
    fn existing_data_is_kept() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("new/db");
        assert_eq!(export(&path, "one", false).unwrap(), None);
        assert!(
            export(&path, "two", false)
                .unwrap_err()
                .to_string()
                .contains("already exists")
        );

        let first = export(&path, "two", true).unwrap().unwrap();
        let second = export(&path, "three", true).unwrap().unwrap();
        assert_eq!(
            [&first, &second, &path].map(|place| read(place)),
            ["one", "two", "three"]
        );
        assert_eq!(root.path().join("new").read_dir().unwrap().count(), 3);
    }

    #[test]
    fn a_link_keeps_leading_to_the_data() {
        let root = tempfile::tempdir().unwrap();
        let (link, disk) = (root.path().join("library"), root.path().join("disk"));
        std::os::unix::fs::symlink(&disk, &link).unwrap();
        assert!(
            export(&link, "lost", true)
                .unwrap_err()
                .to_string()
                .contains("missing")
        );

        fs::create_dir(&disk).unwrap();
        assert_eq!(export(&link, "photos", false).unwrap(), None);
        assert!(link.is_symlink());
        assert_eq!(read(&disk), "photos");
    }

    #[test]
    fn an_interrupted_export_leaves_the_target_alone() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("db");
        export(&path, "live", false).unwrap();
        let killed = Destination::prepare(&path).unwrap();
        fs::write(unpacked(&killed.staging), "half").unwrap();
        std::mem::forget(killed);

        assert_eq!(read(&path), "live");
        assert!(!Destination::prepare(&path).unwrap().has_received().unwrap());
        assert_eq!(root.path().read_dir().unwrap().count(), 1);
    }
}
