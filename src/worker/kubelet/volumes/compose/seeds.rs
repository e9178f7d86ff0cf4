//! Copies files of the project's directory into the claim when their source changes.
//!
//! The claim records the version of each source that it has got. That tells a changed source from a file that a container
//! has changed. All files are compared before any is written. An unchanged copy whose source is gone moves to [`DELETED`].

use super::claim::{Claim, Permissions, is_empty};
use super::{Error, SeedSource, metadata};
use crate::volumes::{atomic_writer, disk, if_found};
use coracle_host::deep_walk::walk;
use coracle_object::sha256;
use coracle_records::compose::Owner;
use coracle_records::compose_runs::keyed_hash;
use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, BufReader, Read};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// Messages name the files in this directory of the claim as the Compose file does.
const PROJECT_DIRECTORY: &str = "project";
const RECORDS: &str = "seeds.json";
/// Keeps the last copy of each deleted source, and what a rollback has replaced, in case that was the application's data.
const DELETED: &str = "deleted";
/// Enough for 30,000 files.
const RECORDS_BYTES_MAX: u64 = 8 << 20;
/// Twice the limit of a project's files. Seeds can repeat a volume, and no pod's memory limit covers this process.
const SOURCES_BYTES_MAX: usize = 16 << 20;
/// The memory of a source without its path and content.
const SOURCE_BYTES: usize = 256;
/// More than the releases that a channel lists.
const EARLIER_MAX: usize = 8;
/// The message must keep room for its advice.
const CONFLICTS_SHOWN: usize = 10;

/// By the path in the claim, so parents come first.
pub type Sources = BTreeMap<PathBuf, Source>;

pub struct Source {
    /// `None`: a directory.
    pub bytes: Option<Vec<u8>>,
    pub permissions: Permissions,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Content {
    Directory,
    Sha256(String),
    /// A link, a special file, or a path whose parent is no directory.
    Other,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Version {
    content: Content,
    permissions: Permissions,
}

#[derive(Default, Serialize, Deserialize)]
pub struct Records {
    copied: BTreeMap<PathBuf, Version>,
    /// After a power cut, each of these may or may not have arrived.
    copying: BTreeMap<PathBuf, Version>,
    /// The files that each service last had. Only they follow a deletion: another service may have newer sources, and before
    /// 0.4.0 a source may have been deleted on purpose.
    #[serde(default)]
    following: BTreeMap<String, BTreeSet<PathBuf>>,
    /// What each file had before its last changes, by which a rollback is recognised. The oldest first.
    #[serde(default)]
    earlier: BTreeMap<PathBuf, Vec<Content>>,
}

struct Change<'a> {
    path: &'a Path,
    source: &'a Source,
    writes_content: bool,
    /// A rollback replaces a file that a container has changed.
    keeps_old: bool,
}

pub fn read(seeds: &[SeedSource]) -> Result<Sources, Error> {
    let mut sources = Sources::new();
    let mut total_bytes = 0;
    for SeedSource { seed, volume } in seeds {
        let mut add = |path: &Path, mode: u32, bytes: Option<Vec<u8>>| {
            let owner = path
                .ancestors()
                .find_map(|above| seed.owners.get(above.to_str()?));
            let owner = owner.copied().unwrap_or_default();
            let permissions = Permissions {
                owner,
                mode: mode & 0o7777,
            };
            let path: PathBuf = Path::new(&seed.directory).join(path).components().collect();

            total_bytes +=
                SOURCE_BYTES + path.as_os_str().len() + bytes.as_ref().map_or(0, Vec::len);
            if total_bytes > SOURCES_BYTES_MAX {
                return Err(Error::SeedsTooLarge);
            }
            sources.insert(path, Source { bytes, permissions });
            Ok(())
        };

        for (path, mode) in &seed.directories {
            add(Path::new(path), *mode, None)?;
        }
        let Some(volume) = volume else { continue };
        let files = volume.join(atomic_writer::DATA);
        for entry in walk(&files, |_| true) {
            let path = entry.map_err(disk("read", &files))?.path();
            if let Some(found) = metadata(&path)?.filter(|found| found.is_file()) {
                let bytes = fs::read(&path).map_err(disk("read", &path))?;
                add(
                    path.strip_prefix(&files).unwrap_or(&path),
                    found.mode(),
                    Some(bytes),
                )?;
            }
        }
    }
    Ok(sources)
}

pub fn copy(claim: &Claim, service: &str, sources: &Sources, user: Owner) -> Result<(), Error> {
    if sources.is_empty() {
        return Ok(());
    }
    let mut records = Records::load(claim)?;
    let was_interrupted = !records.copying.is_empty();
    records.settle(claim)?;
    let changes = plan(claim, sources, &mut records)?;
    let has_followed = follow_deletions(claim, service, sources, &mut records)?;
    if changes.is_empty() && !was_interrupted && !has_followed {
        return Ok(());
    }

    records.save(claim)?;
    for change in &changes {
        if change.keeps_old
            && let Some(Content::Sha256(hash)) = content(claim, change.path)?
        {
            set_aside(claim, change.path, &hash)?;
        }
        apply(claim, change, records.copied.get(change.path), user)?;
    }
    claim.sync()?;
    records.copied.append(&mut records.copying);
    records.save(claim)
}

/// Fails if [`copy`] would find a conflict for sources with these hashes. Only a rollback gets past one.
pub fn compare(
    claim: &Claim,
    files: &BTreeMap<PathBuf, String>,
    key: Option<&str>,
) -> Result<(), Error> {
    let mut records = Records::load(claim)?;
    records.settle(claim)?;

    let mut conflicts = Vec::new();
    for (path, hash) in files {
        let copied = records.copied.get(path).map(|copied| &copied.content);
        // A keyed hash tells only whether the source equals a content that the claim knows.
        let is_source = |known: &Content| match (known, key) {
            (Content::Sha256(known), Some(key)) => keyed_hash(key, known) == *hash,
            _ => false,
        };
        let mut known = content(claim, path)?.into_iter().chain(copied.cloned());
        let wanted = known
            .find(is_source)
            .unwrap_or_else(|| Content::Sha256(hash.clone()));

        if needs_writing(claim, path, &wanted, copied)?.is_none() {
            conflicts.push(display(path));
        }
    }
    without_conflicts(conflicts)
}

fn without_conflicts(mut conflicts: Vec<String>) -> Result<(), Error> {
    if conflicts.is_empty() {
        return Ok(());
    }
    conflicts.truncate(CONFLICTS_SHOWN);
    Err(Error::Conflict(conflicts))
}

/// Whether the path must get the `wanted` content. `None`: a container has changed it too.
fn needs_writing(
    claim: &Claim,
    path: &Path,
    wanted: &Content,
    copied: Option<&Content>,
) -> Result<Option<bool>, Error> {
    let is_file = *wanted != Content::Directory;
    Ok(match content(claim, path)? {
        None => Some(true),
        // The bind was mounted before the user created its file.
        Some(Content::Directory) if is_file && is_empty(&claim.locate(path)?)? => Some(true),
        Some(current) if current == *wanted || copied == Some(wanted) => Some(false),
        Some(current @ Content::Sha256(_)) if copied == Some(&current) && is_file => Some(true),
        Some(_) => None,
    })
}

/// A file replaces only one that has been set aside with the same `key`.
fn set_aside(claim: &Claim, path: &Path, key: &str) -> Result<(), Error> {
    let hash = Sha256::new()
        .chain_update(path.as_os_str().as_encoded_bytes())
        .chain_update(key);
    let kept = Claim::state_file(DELETED).join(HEXLOWER.encode(&hash.finalize()));
    let kept = claim.create_parents(&kept.join(path.file_name().unwrap_or_default()))?;
    fs::rename(claim.locate(path)?, kept).map_err(disk("remove", path))?;
    Ok(())
}

/// Returns whether the records have changed.
fn follow_deletions(
    claim: &Claim,
    service: &str,
    sources: &Sources,
    records: &mut Records,
) -> Result<bool, Error> {
    let is_directory = |path: &Path| {
        sources
            .get(path)
            .is_some_and(|source| source.bytes.is_none())
    };
    // If the whole bind is gone, its data stays.
    let is_gone =
        |path: &&PathBuf| !sources.contains_key(*path) && path.ancestors().any(is_directory);
    let before = records.following.remove(service).unwrap_or_default();

    for path in before.iter().filter(is_gone) {
        if records.is_unchanged_copy(claim, path)? {
            set_aside(claim, path, "")?;
            records.earlier.remove(path);
            records.copied.remove(path);
        }
    }

    let files = sources.iter().filter(|(_, source)| source.bytes.is_some());
    let files: BTreeSet<PathBuf> = files.map(|(path, _)| path.clone()).collect();
    let has_changed = files != before;
    records.following.insert(service.to_owned(), files);
    Ok(has_changed)
}

/// Adds the changes to `records.copying`.
fn plan<'a>(
    claim: &Claim,
    sources: &'a Sources,
    records: &mut Records,
) -> Result<Vec<Change<'a>>, Error> {
    let mut changes = Vec::new();
    let mut conflicts = Vec::new();
    for (path, source) in sources {
        let version = source.version();
        let copied = records.copied.get(path);
        // What a container has deleted stays deleted, except for the top of a bind, which must be mounted.
        let is_top = path
            .parent()
            .is_none_or(|parent| !sources.contains_key(parent));
        let is_lost = is_top && metadata(&claim.locate(path)?)?.is_none();
        if copied == Some(&version) && !is_lost {
            continue;
        }

        let copied = copied.map(|copied| &copied.content);
        let needed = needs_writing(claim, path, &version.content, copied)?;
        let is_rollback = records
            .earlier
            .get(path)
            .is_some_and(|earlier| earlier.contains(&version.content));
        let keeps_old = needed.is_none()
            && is_rollback
            && matches!(content(claim, path)?, Some(Content::Sha256(_)));
        let Some(writes_content) = needed.or(keeps_old.then_some(true)) else {
            conflicts.push(display(path));
            continue;
        };

        if let Some(copied) = copied.filter(|copied| **copied != version.content) {
            let earlier = records.earlier.entry(path.clone()).or_default();
            earlier.retain(|old| old != copied);
            earlier.push(copied.clone());
            earlier.drain(..earlier.len().saturating_sub(EARLIER_MAX));
        }
        records.copying.insert(path.clone(), version);
        changes.push(Change {
            path,
            source,
            writes_content,
            keeps_old,
        });
    }
    without_conflicts(conflicts).map(|()| changes)
}

/// A path of the claim, for messages.
fn display(path: &Path) -> String {
    match path.strip_prefix(PROJECT_DIRECTORY) {
        Ok(relative) => format!("./{}", relative.display()),
        Err(_) => path.display().to_string(),
    }
}

fn apply(
    claim: &Claim,
    change: &Change,
    copied: Option<&Version>,
    user: Owner,
) -> Result<(), Error> {
    let target = claim.create_parents(change.path)?;
    let mut existing = metadata(&target)?;
    if existing
        .take_if(|found| change.writes_content && found.is_dir())
        .is_some()
    {
        fs::remove_dir(&target).map_err(disk("replace", &target))?;
    }

    let permissions = merge_permissions(
        change.source.permissions,
        copied.map(|copied| copied.permissions),
        existing.as_ref().map(Permissions::of),
        user,
    );
    if !change.writes_content {
        // A container may have replaced a directory by a program, which must not get its set-ID bits.
        let is_directory = change.source.bytes.is_none();
        if existing.is_some_and(|found| !found.is_symlink() && found.is_dir() == is_directory) {
            permissions.apply(&target)?;
        }
        return Ok(());
    }

    let staged = claim.stage()?;
    let created = match &change.source.bytes {
        Some(bytes) => fs::write(&staged, bytes),
        None => fs::create_dir(&staged),
    };
    created.map_err(disk("write", &target))?;
    permissions.apply(&staged)?;
    open(&staged)
        .and_then(|file| file.sync_all())
        .and_then(|()| fs::rename(&staged, &target))
        .map_err(disk("write", &target))?;
    Ok(())
}

/// An owner or mode that a container has set stays until the source's changes.
fn merge_permissions(
    source: Permissions,
    copied: Option<Permissions>,
    current: Option<Permissions>,
    user: Owner,
) -> Permissions {
    let mut merged = source;
    // Files of the manifests folder and of releases have no other owner.
    if source.owner.uid == 0 && user.uid != 0 {
        merged.owner = user;
    }

    match (copied, current) {
        (Some(copied), Some(current)) => {
            if copied.owner == source.owner {
                merged.owner = current.owner;
            }
            if copied.mode == source.mode {
                merged.mode = current.mode;
            }
            merged
        }
        (None, Some(current))
            if current.owner.uid != 0 || current.let_write(user) && !merged.let_write(user) =>
        {
            current
        }
        _ => merged,
    }
}

impl Source {
    fn version(&self) -> Version {
        let content = match &self.bytes {
            Some(bytes) => Content::Sha256(HEXLOWER.encode(&Sha256::digest(bytes))),
            None => Content::Directory,
        };
        Version {
            content,
            permissions: self.permissions,
        }
    }
}

fn content(claim: &Claim, path: &Path) -> Result<Option<Content>, Error> {
    let path = match claim.locate(path) {
        Err(Error::NotADirectory(_)) => return Ok(Some(Content::Other)),
        located => located?,
    };
    Ok(match metadata(&path)? {
        None => None,
        Some(found) if found.is_dir() => Some(Content::Directory),
        Some(found) if found.is_file() => {
            let hash = open(&path)
                .and_then(sha256::of_reader)
                .map_err(disk("read", &path))?;
            Some(Content::Sha256(HEXLOWER.encode(&hash)))
        }
        Some(_) => Some(Content::Other),
    })
}

/// Neither follows a link nor waits for a pipe.
fn open(path: &Path) -> io::Result<File> {
    let flags = libc::O_NOFOLLOW | libc::O_NONBLOCK;
    File::options().read(true).custom_flags(flags).open(path)
}

impl Records {
    pub fn load(claim: &Claim) -> Result<Records, Error> {
        let path = claim.locate(&Claim::state_file(RECORDS))?;
        let parse = |file: File| -> io::Result<Records> {
            Ok(serde_json::from_reader(BufReader::new(
                file.take(RECORDS_BYTES_MAX),
            ))?)
        };
        let records = if_found(open(&path).and_then(parse)).map_err(disk("read", &path))?;
        Ok(records.unwrap_or_default())
    }

    pub fn is_unchanged_copy(&self, claim: &Claim, path: &Path) -> Result<bool, Error> {
        let Some(copied) = self.copied.get(path) else {
            return Ok(false);
        };
        Ok(content(claim, path)?.as_ref() == Some(&copied.content))
    }

    /// Finds the files that an interrupted copy has replaced. Its other steps can be repeated.
    fn settle(&mut self, claim: &Claim) -> Result<(), Error> {
        for (path, version) in std::mem::take(&mut self.copying) {
            let copied = self.copied.get(&path);
            let is_new_file = version.content != Content::Directory
                && copied.is_none_or(|copied| copied.content != version.content);
            if is_new_file && content(claim, &path)?.as_ref() == Some(&version.content) {
                self.copied.insert(path, version);
            }
        }
        Ok(())
    }

    fn save(&self, claim: &Claim) -> Result<(), Error> {
        let path = claim.create_parents(&Claim::state_file(RECORDS))?;
        serde_json::to_vec(self)
            .map_err(io::Error::from)
            .and_then(|bytes| coracle_host::replace_private(&path, &bytes))
            .map_err(disk("write", &path))?;
        Ok(())
    }
}
