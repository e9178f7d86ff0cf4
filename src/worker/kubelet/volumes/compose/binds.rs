//! Moves restored direct binds out of a project's claim to their paths on the board. It runs in a pod, like [`super::import`].
//!
//! Each bind arrives whole or not at all, no file of the board is deleted, and an interrupted run can be repeated.

use super::claim::{Claim, is_empty, rename};
use super::import::has_data;
use super::{Error, down, metadata};
use crate::volumes::{disk, if_found};
use coracle_records::compose_binds::DirectBind;
use coracle_tree_archive::Tree;
use std::fs;
use std::io::{self, BufReader, BufWriter};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

#[derive(Default)]
pub(crate) struct Report {
    sentences: Vec<String>,
    /// The writable binds that have other files.
    occupied: Vec<String>,
}

/// The last line has the occupied binds as JSON.
impl std::fmt::Display for Report {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for sentence in &self.sentences {
            writeln!(f, "{sentence}")?;
        }
        writeln!(f, "{}", serde_json::json!(self.occupied))
    }
}

/// One bind's way from the claim to the board.
struct Move {
    source: PathBuf,
    target: PathBuf,
    /// A file in the claim with the inode of the copy, by which the next run knows the target for ours.
    note: PathBuf,
}

/// Each outer bind comes before those inside it.
pub(crate) fn place(
    root: &Path,
    host: &Path,
    binds: &[DirectBind],
    replaces: bool,
) -> Result<Report, Error> {
    let claim = Claim::lock(root)?;
    let note_of = |index: usize| Claim::state_file(&format!("placed-bind-{index}"));

    let (mut moves, mut report) = (Vec::new(), Report::default());
    let mut covered: Vec<&str> = Vec::new();
    for (index, bind) in binds.iter().enumerate() {
        let step = Move {
            source: claim.locate(Path::new(&bind.claim_path))?,
            target: host.join(bind.source.trim_start_matches('/')),
            note: claim.create_parents(&note_of(index))?,
        };
        let is_covered = covered
            .iter()
            .any(|outer| Path::new(&bind.source).starts_with(outer));
        if is_covered {
            continue;
        }

        let (name, is_free) = (&bind.source, step.is_free()?);
        if !is_free && bind.is_read_only && !step.is_done()? {
            // Another program writes its files.
            let sentence = format!("The project only reads {name}, so its files stay as they are.");
            report.sentences.push(sentence);
            continue;
        }
        if !has_data(&step.source)? {
            let warning =
                format!("Warning: the claim has no data for {name}, so its present files stay.");
            report.sentences.extend((!is_free).then_some(warning));
            continue;
        }

        covered.push(name);
        if step.is_done()? {
            continue;
        }
        if is_free || replaces {
            moves.push((bind, step));
        } else {
            report.occupied.push(name.clone());
        }
    }
    if !report.occupied.is_empty() {
        return Ok(report);
    }

    for (bind, step) in moves {
        let (path, name) = (&bind.claim_path, &bind.source);
        report.sentences.push(match step.run(&claim, replaces)? {
            Some(suffix) => {
                format!("Copied {path} to {name}. Its previous files are in {name}{suffix}.")
            }
            None => format!("Copied {path} to {name}."),
        });
    }
    drop(claim);

    // The copies in the claim must never replace newer files. The notes go last.
    let mut paths: Vec<String> = binds.iter().map(|bind| bind.claim_path.clone()).collect();
    paths.extend((0..binds.len()).map(|index| note_of(index).display().to_string()));
    let paths: Vec<&str> = paths.iter().map(String::as_str).collect();
    down::delete_volumes(root, &paths)?;
    Ok(report)
}

impl Move {
    fn is_free(&self) -> Result<bool, Error> {
        Ok(match metadata(&self.target)? {
            Some(found) => found.is_dir() && is_empty(&self.target)?,
            None => true,
        })
    }

    fn is_done(&self) -> Result<bool, Error> {
        let noted = if_found(fs::read_to_string(&self.note)).map_err(disk("read", &self.note))?;
        let present = metadata(&self.target)?.map(|found| found.ino().to_string());
        Ok(noted.is_some() && noted == present)
    }

    fn beside_target(&self, suffix: &str) -> PathBuf {
        let mut path = self.target.clone().into_os_string();
        path.push(suffix);
        path.into()
    }

    /// Returns the suffix under which the previous files are kept.
    fn run(&self, claim: &Claim, replaces: bool) -> Result<Option<String>, Error> {
        let staging = self.beside_target(".coracle-restore");
        coracle_host::remove_if_present(&staging)
            .and_then(|()| fs::create_dir_all(&staging))
            .map_err(disk("create", &staging))?;

        let placed = self
            .copy(&staging)
            .and_then(|()| self.commit(claim, &staging, replaces));
        // A failed copy may be what fills the disk.
        let removed = coracle_host::remove_if_present(&staging).map_err(disk("remove", &staging));
        let suffix = placed?;
        removed?;
        Ok(suffix)
    }

    fn copy(&self, staging: &Path) -> Result<(), Error> {
        let tree = Tree::scan(&self.source)?;
        let (reading, writing) = io::pipe().map_err(disk("copy", &self.source))?;

        std::thread::scope(|scope| {
            let packing = scope.spawn(move || Ok(tree.pack(BufWriter::new(writing))?));
            let mut reading = BufReader::new(reading);
            let unpacked =
                coracle_tree_archive::unpack(&mut reading, staging).and_then(|is_complete| {
                    // The archive's padding follows its last entry.
                    io::copy(&mut reading, &mut io::sink()).map(|_| is_complete)
                });
            drop(reading);

            let packed = packing.join().unwrap_or(Err(Error::Incomplete));
            let is_complete = unpacked.map_err(disk("write", &self.target))?;
            packed?;
            is_complete.then_some(()).ok_or(Error::Incomplete)
        })
    }

    fn commit(
        &self,
        claim: &Claim,
        staging: &Path,
        replaces: bool,
    ) -> Result<Option<String>, Error> {
        let copy = coracle_tree_archive::unpacked(staging);
        let inode = copy.symlink_metadata().map_err(disk("read", &copy))?.ino();
        fs::write(&self.note, inode.to_string()).map_err(disk("write", &self.note))?;
        claim.sync()?;

        if replaces && !self.is_free()? {
            let exchanged =
                coracle_host::exchange::sync(staging).and_then(|()| self.exchange(&copy));
            return Ok(Some(exchanged.map_err(disk("replace", &self.target))?));
        }

        // Both changes fail if files have appeared meanwhile.
        coracle_host::exchange::sync(staging)
            .and_then(|()| if_found(fs::remove_dir(&self.target)))
            .and_then(|_| rename(&copy, &self.target, libc::RENAME_NOREPLACE))
            .and_then(|()| coracle_host::exchange::sync(staging))
            .map_err(disk("move the files to", &self.target))?;
        Ok(None)
    }

    /// The previous files must never be in the staging directory, which the next run removes.
    fn exchange(&self, copy: &Path) -> io::Result<String> {
        let suffix = (1..=u32::MAX)
            .map(|number| format!(".replaced-{number}"))
            .find(|suffix| self.beside_target(suffix).symlink_metadata().is_err())
            .ok_or(io::ErrorKind::AlreadyExists)?;

        let kept = self.beside_target(&suffix);
        rename(copy, &kept, libc::RENAME_NOREPLACE)?;
        coracle_host::exchange::exchange(&kept, &self.target)?;
        Ok(suffix)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binds_replace_files_only_if_asked_and_keep_them() {
        let root = tempfile::tempdir().unwrap();
        let at = |path: &str| root.path().join(path);
        let write = |path: &str, text: &str| {
            fs::create_dir_all(at(path).parent().unwrap()).unwrap();
            fs::write(at(path), text).unwrap();
        };
        let read = |path: &str| fs::read_to_string(at(path)).unwrap_or_default();
        let binds = [
            ("conf", true),
            ("db", false),
            ("db/wal", false),
            ("key", false),
        ];
        let binds = binds.map(|(name, is_read_only)| DirectBind {
            source: format!("/app/{name}"),
            claim_path: format!("project/{name}"),
            is_file: false,
            is_read_only,
        });
        let place = |replaces| place(&at("claim"), &at("host"), &binds, replaces).unwrap();
        let run = || place(false).occupied;
        for name in ["conf/a", "db/wal/1", "key"] {
            write(&format!("claim/project/{name}"), "saved");
        }

        write("host/app/conf/a", "newer");
        write("host/app/key", "newer");
        assert_eq!(run(), ["/app/key"]);
        assert!(!at("host/app/db").exists());

        // A run was killed after its first bind.
        fs::remove_file(at("host/app/key")).unwrap();
        let first = Move {
            source: at("claim/project/db"),
            target: at("host/app/db"),
            note: at("claim/.coracle/placed-bind-1"),
        };
        first
            .run(&Claim::lock(&at("claim")).unwrap(), false)
            .unwrap();
        assert!(run().is_empty() && run().is_empty());

        let files = ["conf/a", "db/wal/1", "key"].map(|name| read(&format!("host/app/{name}")));
        assert_eq!(files, ["newer", "saved", "saved"]);
        assert!(is_empty(&at("claim/project")).unwrap() && !first.note.exists());

        for (text, kept) in [("second", "db.replaced-1"), ("third", "db.replaced-2")] {
            let before = read("host/app/db/wal/1");
            write("claim/project/conf/a", text);
            write("claim/project/db/wal/1", text);
            let said = place(true).to_string();

            assert!(said.contains(&format!("are in /app/{kept}.")), "{said}");
            assert!(said.contains("no data for /app/key"), "{said}");
            let files = ["conf/a", "db/wal/1", "key", &format!("{kept}/wal/1")];
            let files = files.map(|name| read(&format!("host/app/{name}")));
            assert_eq!(files, ["newer", text, "saved", &before]);
        }
    }
}
