//! The claim's side of `coracle volume import` and `export`, which transfer a whole claim.
//!
//! A mount's root cannot be renamed, so an import moves its entries one by one. Once the staging directory is renamed to
//! [`INCOMING`], every process of the same Job completes the move, and no other pod starts before the Job has ended.

use super::claim::{Claim, Permissions, is_empty};
use super::import::{CLIENT_TIMEOUT, unpack_whole};
use super::{Error, metadata};
use crate::volumes::{VolumeError, disk};
use coracle_tree_archive::attributes;
use nix::sys::signal::{SigSet, Signal, kill};
use nix::unistd::Pid;
use std::ffi::OsString;
use std::fs;
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;

const STAGING: &str = ".coracle-staging";
/// With the ID: the complete new files.
const INCOMING: &str = ".coracle-incoming-";
/// In that directory: the name of the new files once the old ones are out of their way.
const MOVING: &str = "moving";
/// With the ID: the old files.
const REPLACED: &str = ".coracle-replaced-";
/// A new ext4 file system has it.
const LOST_AND_FOUND: &str = "lost+found";

/// For the client to get its result, and to remove the operation.
const RESULT_TIMEOUT: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(200);

/// Ends after the transfer, at SIGTERM, or if no client comes. It succeeds only if it leaves the claim whole.
pub(crate) fn hold(root: &Path, id: &str) -> Result<(), Error> {
    let terminated = kill_steps_at_sigterm().map_err(disk("wait for signals for", root))?;
    drop(lock(root, id)?);

    // A step has the lock for as long as it runs.
    let directory = fs::File::open(root).map_err(disk("open", root))?;
    let mut timeout = CLIENT_TIMEOUT;
    while !timeout.is_zero() && terminated.recv_timeout(POLL).is_err() {
        timeout = timeout.saturating_sub(POLL);
        if directory.try_lock().is_ok() {
            directory.unlock().map_err(disk("unlock", root))?;
        } else {
            timeout = RESULT_TIMEOUT;
        }
    }

    // The lock stays until the process ends, so that no late step begins.
    std::mem::forget(lock(root, id)?);
    Ok(())
}

/// The receiver gets a message afterwards.
fn kill_steps_at_sigterm() -> io::Result<mpsc::Receiver<()>> {
    let signals = SigSet::from_iter([Signal::SIGTERM]);
    signals.thread_block()?;

    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || {
        let _ = signals.wait();
        // For a container's first process, -1 means the container's other processes.
        if std::process::id() == 1 {
            let _ = kill(Pid::from_raw(-1), Signal::SIGKILL);
        }
        let _ = sender.send(());
    });
    Ok(receiver)
}

/// Waits for other steps, and completes or discards what they have left.
pub(crate) fn lock(root: &Path, id: &str) -> Result<Claim, Error> {
    let claim = Claim::lock(root)?;
    discard_staged(root)?;
    finish_move(&claim, root, id)?;
    Ok(claim)
}

/// Returns the directory in the claim that has its previous files.
pub(crate) fn receive(
    root: &Path,
    id: &str,
    replaces: bool,
    input: impl Read,
) -> Result<Option<String>, Error> {
    let claim = lock(root, id)?;
    let old = files(root)?.into_iter().next();
    if let Some(name) = old.as_ref().filter(|_| !replaces) {
        return Err(Error::ClaimHasFiles(name.into()));
    }

    if let Err(error) = stage(&claim, root, id, input) {
        // The copy may be what fills the disk. The pod's main process tries again.
        let _ = discard_staged(root);
        return Err(error);
    }
    finish_move(&claim, root, id)?;
    Ok(old.map(|_| format!("{REPLACED}{id}")))
}

pub(crate) fn send(root: &Path, id: &str, output: impl Write) -> Result<(), Error> {
    let _claim = lock(root, id)?;
    let is_incoming = |name: &OsString| name.as_bytes().starts_with(INCOMING.as_bytes());
    if let Some(name) = files(root)?.into_iter().find(is_incoming) {
        return Err(Error::PartlyImported(name.into()));
    }
    Ok(coracle_tree_archive::Tree::scan(root)?.pack(output)?)
}

fn stage(claim: &Claim, root: &Path, id: &str, input: impl Read) -> Result<(), Error> {
    let staging = claim.ensure_directory(Path::new(STAGING))?;
    unpack_whole(input, &staging, Path::new("the claim"))?;

    claim.sync()?;
    rename(&staging, &root.join(format!("{INCOMING}{id}")))?;
    claim.sync()
}

fn discard_staged(root: &Path) -> Result<(), Error> {
    let staging = root.join(STAGING);
    if metadata(&staging)?.is_some() {
        coracle_host::remove_if_present(&staging).map_err(disk("remove", &staging))?;
    }
    Ok(())
}

/// Each step can be repeated. The move of another ID is left alone, because the application has run since.
fn finish_move(claim: &Claim, root: &Path, id: &str) -> Result<(), Error> {
    let incoming = root.join(format!("{INCOMING}{id}"));
    if metadata(&incoming)?.is_none() {
        return Ok(());
    }

    let content = coracle_tree_archive::unpacked(&incoming);
    let moving = incoming.join(MOVING);
    if metadata(&content)?.is_some() {
        set_aside(claim, root, id)?;
        claim.sync()?;
        rename(&content, &moving)?;
        claim.sync()?;
    }

    if let Some(found) = metadata(&moving)? {
        for name in names(&moving)? {
            rename(&moving.join(&name), &root.join(&name))?;
        }
        Permissions::of(&found).apply(root)?;
        attributes::copy(&moving, root)?;
        claim.sync()?;
        fs::remove_dir(&moving).map_err(disk("remove", &moving))?;
    }
    fs::remove_dir(&incoming).map_err(disk("remove", &incoming))?;
    claim.sync()
}

fn set_aside(claim: &Claim, root: &Path, id: &str) -> Result<(), Error> {
    let own = [INCOMING, REPLACED].map(|prefix| OsString::from(format!("{prefix}{id}")));
    let mut old = files(root)?;
    old.retain(|name| !own.contains(name));
    if old.is_empty() {
        return Ok(());
    }

    let [_, replaced] = own;
    let replaced = claim.ensure_directory(Path::new(&replaced))?;
    // The root's mode may be all that protects them.
    let found = root.metadata().map_err(disk("read", root))?;
    Permissions::of(&found).apply(&replaced)?;
    for name in old {
        rename(&root.join(&name), &replaced.join(&name))?;
    }
    Ok(())
}

/// The root's entries, without an empty `lost+found`.
fn files(root: &Path) -> Result<Vec<OsString>, VolumeError> {
    let mut names = names(root)?;
    let path = root.join(LOST_AND_FOUND);
    if metadata(&path)?.is_some_and(|found| found.is_dir()) && is_empty(&path)? {
        names.retain(|name| name != LOST_AND_FOUND);
    }
    Ok(names)
}

fn names(directory: &Path) -> Result<Vec<OsString>, VolumeError> {
    let names = fs::read_dir(directory)
        .and_then(|entries| entries.map(|entry| Ok(entry?.file_name())).collect());
    names.map_err(disk("read", directory))
}

/// NFS has no flags for it.
fn rename(from: &Path, to: &Path) -> Result<(), VolumeError> {
    fs::rename(from, to).map_err(disk("move", from))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tempfile::TempDir;

    fn tree(paths: &[&str]) -> TempDir {
        let root = tempfile::tempdir().unwrap();
        for path in paths {
            let file = root.path().join(path);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, "").unwrap();
        }
        root
    }

    /// Files and empty directories.
    fn listing(root: &TempDir) -> String {
        let mut paths = Vec::new();
        coracle_tree_archive::archive::visit(root.path(), |path, found| {
            if found.is_file() || path.read_dir()?.next().is_none() {
                let path = path.strip_prefix(root).unwrap();
                paths.push(path.display().to_string());
            }
            Ok(())
        })
        .unwrap();
        paths.sort();
        paths.join(" ")
    }

    #[test]
    fn a_move_is_completed_from_any_point() {
        let whole = ".coracle-replaced-1/a .coracle-replaced-1/old a new";
        #[rustfmt::skip]
        let table: [(&[&str], &str); 5] = [
            (&["a", "old", ".coracle-staging/content/a"], "a old"),
            (&["a", "old", ".coracle-incoming-1/content/a", ".coracle-incoming-1/content/new"], whole),
            (&[".coracle-replaced-1/a", "old", ".coracle-incoming-1/content/a", ".coracle-incoming-1/content/new"], whole),
            (&[".coracle-replaced-1/a", ".coracle-replaced-1/old", "a", ".coracle-incoming-1/moving/new"], whole),
            (&["a", ".coracle-incoming-0/moving/a"], ".coracle-incoming-0/moving/a a"),
        ];
        for (before, after) in table {
            let root = tree(before);
            drop(lock(root.path(), "1").unwrap());
            assert_eq!(listing(&root), after, "{before:?}");
        }
    }

    #[test]
    fn only_a_complete_archive_replaces_files() {
        let mut stream = Vec::new();
        send(tree(&["new"]).path(), "0", &mut stream).unwrap();
        let root = tree(&["old"]);
        fs::create_dir(root.path().join(LOST_AND_FOUND)).unwrap();

        let refused = receive(root.path(), "1", false, stream.as_slice());
        assert!(matches!(refused, Err(Error::ClaimHasFiles(name)) if name == Path::new("old")));
        let cut = receive(root.path(), "1", true, &stream[..1024]);
        assert!(matches!(cut, Err(Error::Incomplete)));
        assert_eq!(listing(&root), "lost+found old");

        let kept = receive(root.path(), "1", true, stream.as_slice()).unwrap();
        assert_eq!(kept.as_deref(), Some(".coracle-replaced-1"));
        assert_eq!(listing(&root), ".coracle-replaced-1/old lost+found new");
    }

    #[test]
    fn half_an_import_is_not_exported() {
        let root = tree(&["a", ".coracle-incoming-0/moving/b"]);
        let sent = send(root.path(), "1", io::sink());
        assert!(matches!(sent, Err(Error::PartlyImported(_))));
    }
}
