//! Checks and repairs a file system with e2fsck, and notes what that has changed.

use super::HelperError;
use super::e2fsprogs::{self, Finished};
use super::superblock::Superblock;
use std::fs::{self, File};
use std::io;
use std::path::Path;

/// Exit codes of e2fsck.
const CLEAN: i32 = 0;
const REPAIRED_MAX: i32 = 3;
/// Of the notes that wait for the cluster. The node logs them all, and the claim gets the first lines.
const NOTES_CHARS_MAX: usize = 16 << 10;
/// Parts of the lines that name no damage.
const ROUTINE: [&str; 21] = [
    "e2fsck 1.",
    "Pass ",
    "recovering journal",
    "Clearing orphaned inode",
    "Truncating orphaned inode",
    "check forced",
    "/lost+found not found",
    // The kernel updates these sums only when it unmounts.
    "Free blocks count wrong (",
    "Free inodes count wrong (",
    "is in the future",
    "(by less than a day",
    "extent tree (at level",
    "Feature orphan_present is set but",
    "FILE SYSTEM WAS MODIFIED",
    "non-contiguous), ",
    ": clean, ",
    "RUN fsck MANUALLY",
    "without -a or -p options",
    // A check that has failed has repaired nothing by that.
    "unable to set superblock flags",
    "Filesystem still has errors",
    "Error reading block",
];

/// What to do if a repair meets blocks that cannot be read. e2fsck would overwrite them, on all copies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unreadable {
    Refuse,
    Overwrite,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Depth {
    /// Replays the journal, and checks only a file system that is marked as damaged.
    IfMarked,
    Full,
}

pub struct Checker<'a> {
    pub path: &'a str,
    pub device: &'a File,
    /// The file that collects the repairs until the node has reported them.
    pub repairs: &'a Path,
    pub unreadable: Unreadable,
}

impl Checker<'_> {
    pub fn superblock(&self) -> io::Result<Superblock> {
        Superblock::read(self.device)
    }

    /// Makes the safe repairs first, and the others only after it has seen that they lose no more than they must.
    pub fn check(&self, depth: Depth) -> Result<(), HelperError> {
        let errors = self.superblock().map(|superblock| superblock.errors).ok();
        // The check resets the count, and the power may fail before its own notes are written.
        if errors.is_some_and(|errors| errors > 0) {
            self.note("The file system was marked as damaged.")?;
        }

        let is_full = depth == Depth::Full || errors != Some(0);
        let safe = self.e2fsck(if is_full { "-fp" } else { "-p" })?;
        if safe.code().is_some_and(|code| code <= REPAIRED_MAX) {
            return self.note_repairs(&safe);
        }
        if safe.output.contains("unsupported feature") {
            // An older e2fsck than the one that made the file system. The kernel can replay the journal too.
            return if is_full {
                Err(safe.into_error())
            } else {
                Ok(())
            };
        }

        // A failover or a power cut may have taken the device away. That is no damage.
        if safe.code().is_none() || self.device.sync_all().is_err() {
            return Err(safe.into_error());
        }

        // It has made the safe repairs up to the first other one.
        self.note_repairs(&safe)?;

        let trial = self.e2fsck("-fn")?;
        let has_read_errors = has_read_errors(&safe.output) || has_read_errors(&trial.output);
        if has_read_errors && self.unreadable == Unreadable::Refuse {
            return Err(HelperError::Unreadable);
        }

        self.note("e2fsck had to make repairs that can lose files.")?;
        let thorough = self.e2fsck("-fy")?;
        self.note_repairs(&thorough)?;
        match thorough.code() {
            Some(..=REPAIRED_MAX) => Ok(()),
            _ => Err(thorough.into_error()),
        }
    }

    fn e2fsck(&self, options: &str) -> Result<Finished, HelperError> {
        e2fsprogs::run("e2fsck", &[options, "-Eno_optimize_extents", self.path])
    }

    fn note_repairs(&self, finished: &Finished) -> Result<(), HelperError> {
        let repairs = repairs(&finished.output, self.path);
        if finished.code() == Some(CLEAN) || repairs.is_empty() {
            return Ok(());
        }
        self.note(&repairs.join("\n"))
    }

    fn note(&self, text: &str) -> Result<(), HelperError> {
        let earlier = match fs::read(self.repairs) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            earlier => earlier?,
        };
        let earlier = String::from_utf8_lossy(&earlier);
        if earlier.contains(text) {
            return Ok(());
        }

        let notes = format!("{earlier}{text}\n");
        let notes: String = notes.chars().take(NOTES_CHARS_MAX).collect();
        Ok(coracle_host::replace_durably(
            self.repairs,
            notes.as_bytes(),
        )?)
    }
}

pub(super) fn has_read_errors(output: &str) -> bool {
    let signs = ["Error reading block", "Input/output error", "short read"];
    signs.iter().any(|sign| output.contains(sign))
}

/// The lines of e2fsck's output that name damage.
fn repairs<'a>(output: &'a str, device: &str) -> Vec<&'a str> {
    let is_answer = |line: &str| line.split(' ').count() <= 2 && line.ends_with("? yes");
    output
        .lines()
        .filter(|line| !ROUTINE.iter().any(|part| line.contains(part)))
        .map(|line| line.strip_prefix(device).unwrap_or(line))
        .map(|line| line.trim_start_matches(':').trim())
        .filter(|line| !line.is_empty() && !is_answer(line) && *line != "FIXED.")
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_check_that_loses_its_device_has_repaired_nothing() {
        let output = "/dev/loop1: recovering journal
e2fsck: unable to set superblock flags on /dev/loop1

/dev/loop1: ********** WARNING: Filesystem still has errors **********";
        assert_eq!(repairs(output, "/dev/loop1"), [""; 0]);
    }
}
