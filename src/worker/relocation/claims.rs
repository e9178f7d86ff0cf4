//! Brings a claim's newer data from the place where it was, and remembers which place counts.

use crate::tree::{self, Progress};
use crate::{at, if_found, location, notes};
use coracle_host::exchange::{exchange, sync};
use coracle_host::mounts::{self, Mount};
use coracle_host::processes::is_same_file;
use serde::{Deserialize, Serialize};
use std::ffi::OsStr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// Below the data directory: local claims, and the copies of replicated ones.
const FOLDERS: [&str; 2] = ["storage", "volumes"];
/// A copy must leave this much for the store and its log.
const FREE_BYTES_MIN: u64 = 64 * 1024 * 1024;

/// The directories of all claims, relative to the data directory.
pub fn list(data_dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut claims = Vec::new();
    for folder in FOLDERS {
        for entry in if_found(data_dir.join(folder).read_dir())?
            .into_iter()
            .flatten()
        {
            let entry = entry?;
            if entry.file_type()?.is_dir() && entry.file_name() != "lost+found" {
                claims.push(Path::new(folder).join(entry.file_name()));
            }
        }
    }
    Ok(claims)
}

/// The mounts of all processes that show a directory of one of these names, or a part of it. Each comes with its process's root.
fn mounts_of(names: &[&OsStr]) -> io::Result<Vec<(PathBuf, Mount)>> {
    let mut found = Vec::new();
    for process in fs::read_dir("/proc")?.flatten() {
        let table = fs::read(process.path().join("mountinfo")).unwrap_or_default();
        for mount in mounts::parse(&table) {
            if mount.root.iter().any(|part| names.contains(&part)) {
                found.push((process.path().join("root"), mount));
            }
        }
    }
    Ok(found)
}

/// Whether any container of this host has mounted a directory of this name, or a part of it.
pub fn is_mounted(directory: &Path) -> io::Result<bool> {
    Ok(!mounts_of(directory.file_name().as_slice())?.is_empty())
}

/// For each mount of a claim that `data_dir` has: the present path of its source, and a path that surely leads to that source.
pub(crate) fn mounted_sources(data_dir: &Path) -> io::Result<Vec<(PathBuf, PathBuf)>> {
    let (claims, ours) = (list(data_dir)?, mounts::read()?);
    let names: Vec<&OsStr> = claims
        .iter()
        .filter_map(|claim| claim.file_name())
        .collect();
    let source = |(root, mount): (PathBuf, Mount)| {
        let mut disks = ours.iter().filter(|disk| disk.device == mount.device);
        let path = disks
            .find_map(|disk| Some(disk.point.join(mount.root.strip_prefix(&disk.root).ok()?)))?;
        Some((path, root.join(mount.point.strip_prefix("/").ok()?)))
    };
    Ok(mounts_of(&names)?.into_iter().filter_map(source).collect())
}

/// Replaces `new` by a copy of `old`, and keeps what it has replaced. Nothing may use either.
pub fn catch_up(old: &Path, new: &Path, data_dir: &Path, progress: Progress<'_>) -> io::Result<()> {
    let old = old.canonicalize()?;
    let name = new.file_name().unwrap_or_default().to_string_lossy();
    let copy = data_dir.join(".incoming");
    coracle_host::remove_if_present(&copy)?;

    let folder = new.with_file_name("");
    fs::create_dir_all(&folder)?;
    if folder.metadata()?.dev() != data_dir.metadata()?.dev() {
        return Err(at(&folder)(io::ErrorKind::CrossesDevices));
    }
    let needed = tree::allocated_bytes(&old, &[])? + FREE_BYTES_MIN;
    if tree::free_bytes(data_dir)? < needed {
        let words = format!(
            "a copy needs {} MiB in {}",
            needed >> 20,
            data_dir.display()
        );
        return Err(io::Error::new(io::ErrorKind::StorageFull, words));
    }
    tracing::warn!(
        "copying the newer data of {} to {}",
        old.display(),
        new.display()
    );
    let copied =
        tree::copy(&old, &copy, progress).and_then(|()| tree::verify(&old, &copy, progress));
    if copied.is_err() {
        coracle_host::remove_if_present(&copy)?;
        return copied;
    }

    if !new.try_exists()? {
        fs::rename(&copy, new).map_err(at(new))?;
        return sync(new);
    }

    // The copy gets the name under which the other one is kept, so that no crash leaves that as `.incoming`.
    let outdated = data_dir.join(notes::OUTDATED);
    fs::create_dir_all(&outdated)?;
    let aside = outdated.join(format!("{}-{name:.200}", outdated.read_dir()?.count() + 1));
    fs::rename(&copy, &aside).map_err(at(&aside))?;
    exchange(&aside, new)
}

/// Which place has the data of a local claim whose PersistentVolume names another data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
enum Choice {
    Old,
    /// A write to the old place after this second is a conflict.
    New {
        old_written: Option<i64>,
    },
}

/// A local claim's two directories.
pub struct Places<'a> {
    /// As its PersistentVolume says.
    pub old: &'a Path,
    /// The directory of that name in this node's data directory.
    pub new: &'a Path,
    pub data_dir: &'a Path,
}

fn choice_file(directory: &Path) -> PathBuf {
    let name = directory.file_name().unwrap_or_default().to_string_lossy();
    let (volume, _) = name.split_once('_').unwrap_or((&name, ""));
    directory.with_file_name(format!(".moved-{volume}"))
}

/// Whether pods use a previous data directory in place of this directory.
pub fn is_left_behind(directory: &Path) -> bool {
    let stored = fs::read(choice_file(directory)).unwrap_or_default();
    serde_json::from_slice(&stored).is_ok_and(|choice: Choice| choice == Choice::Old)
}

/// Call it when the claim is deleted, or is back where its PersistentVolume says.
pub fn forget_choice(directory: &Path) -> io::Result<()> {
    let file = choice_file(directory);
    // On a read-only disk even the removal of nothing fails.
    if file.try_exists()? {
        fs::remove_file(file)?;
    }
    Ok(())
}

impl Places<'_> {
    /// Returns the directory that pods are to use. `is_old_recreated`: a node has found the old one missing, and made it again.
    pub fn choose(&self, is_old_recreated: bool) -> io::Result<&Path> {
        let stored = if_found(fs::read(choice_file(self.new)))?;
        // A damaged file must not let the old place replace the new one.
        let damaged = Choice::New { old_written: None };
        let before = stored.map(|text| serde_json::from_slice(&text).unwrap_or(damaged));

        let choice = self.decide(before, is_old_recreated)?;
        // A directory that is in neither place may be on a disk that is not mounted yet.
        if before != Some(choice) && (choice == Choice::Old || self.new.try_exists()?) {
            fs::create_dir_all(self.new.with_file_name(""))?;
            coracle_host::replace_durably(&choice_file(self.new), &serde_json::to_vec(&choice)?)?;
        }
        Ok(if choice == Choice::Old {
            self.old
        } else {
            self.new
        })
    }

    fn decide(&self, before: Option<Choice>, is_old_recreated: bool) -> io::Result<Choice> {
        let (old, new) = (self.old, self.new);
        // After the move, the old disk may fail in any way.
        if let Some(choice @ Choice::New { old_written }) = before {
            let written = tree::last_write(old).unwrap_or(None);
            if written <= old_written || is_same_file(old, new) {
                return Ok(choice);
            }
            self.note_conflict(old)?;
            return Ok(Choice::New {
                old_written: written,
            });
        }

        if !old.try_exists()? && before == Some(Choice::Old) {
            return Err(io::Error::other(format!(
                "the claim's newest data is in {}, which is missing; mount its disk, or remove {} to go on with an older copy",
                old.display(),
                choice_file(new).display()
            )));
        }
        if !old.try_exists()? || is_same_file(old, new) {
            return Ok(Choice::New {
                old_written: tree::last_write(new)?,
            });
        }
        if is_mounted(old)? {
            return Ok(Choice::Old);
        }

        let old_written = tree::last_write(old)?;
        let old_data_dir = old.ancestors().nth(2).unwrap_or(old);
        let is_outdated = location::has_left_for_elsewhere(old_data_dir, self.data_dir)?;
        if !new.try_exists()? || !is_outdated && tree::is_ahead(old, new, &mut |_| {})? {
            let new_written = tree::last_write(new)?;
            if is_old_recreated && new_written.is_some() {
                self.note_conflict(old)?;
            } else if let Err(error) = catch_up(old, new, self.data_dir, &mut |_| {}) {
                tracing::warn!("the claim in {} stays there: {error}", old.display());
                return Ok(Choice::Old);
            } else if new_written > old_written {
                self.note_conflict(&self.data_dir.join(notes::OUTDATED))?;
            }
        }
        Ok(Choice::New { old_written })
    }

    fn note_conflict(&self, other: &Path) -> io::Result<()> {
        let name = self.new.file_name().unwrap_or_default().to_string_lossy();
        let predicate = format!(
            "has newer data of one claim in two places: it uses {}, and not the one in {}",
            self.new.display(),
            other.display()
        );
        notes::add(self.data_dir, &format!("{name:.200}"), &predicate)
    }
}
