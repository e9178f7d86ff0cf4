//! `<data_dir>/upgrade.json`: the state of an upgrade. It is synced to disk before each step, so that the next process
//! (the guard, the new binary, or a node after a power cut) knows what was going on. Where a result was not recorded,
//! the installed file decides.

use super::error::{UpgradeError, in_file};
use crate::stamp::own_version;
use coracle_binary::Version;
use coracle_binary::file::digest;
use coracle_host::if_found;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

const FILE: &str = "upgrade.json";
/// The file is padded to one block, so that a later state fits into it on a full disk.
const PADDED_BYTES: usize = 4096;
const INTERRUPTED: &str = "the node was stopped before it was Ready with the new binary";

/// Old and new binaries read and write this, so fields may only be added.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Record {
    pub state: State,
    /// The binary that the node is started from: the old one until the new one was Ready.
    pub installed: PathBuf,
    /// The new binary, in the same directory.
    pub candidate: PathBuf,
    /// Backup of the old binary.
    pub previous: PathBuf,
    /// Version of the new binary.
    pub version: String,
    /// SHA-256 of the new binary. 0.4.0 leaves it out.
    #[serde(default)]
    pub digest: Option<String>,
    /// Time for the new binary to become Ready.
    pub timeout_seconds: u64,
    /// Why the new binary was rejected.
    #[serde(default)]
    pub why: String,
    /// Whether the node was Ready after the last step.
    #[serde(default)]
    pub ready: bool,
    /// The snapshot that a server has saved before the trial.
    #[serde(default)]
    pub snapshot: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum State {
    /// The node is asked to start the upgrade.
    Asked,
    /// The new binary runs under the guard.
    OnTrial,
    /// The new binary was Ready and is installed.
    Installed,
    /// The new binary was rejected, and the old one runs again.
    RolledBack,
}

impl Record {
    /// `None`: there has been no upgrade.
    pub fn read(data_dir: &Path) -> Result<Option<Record>, UpgradeError> {
        let path = data_dir.join(FILE);
        match std::fs::read(&path) {
            Ok(text) => serde_json::from_slice(&text)
                .map(Some)
                .map_err(|cause| UpgradeError::DamagedRecord { path, cause }),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(cause) => Err(UpgradeError::File { path, cause }),
        }
    }

    pub fn write(&self, data_dir: &Path) -> Result<(), UpgradeError> {
        let path = data_dir.join(FILE);
        let write = || {
            let mut content = serde_json::to_vec_pretty(self)?;
            content.resize(content.len().max(PADDED_BYTES), b' ');
            match coracle_host::replace_private(&path, &content) {
                Err(full) if full.kind() == ErrorKind::StorageFull => {
                    overwrite(&path, &content).map_err(|_| full)
                }
                replaced => replaced,
            }
        };
        write().map_err(in_file(&path))
    }

    pub fn is_in_progress(&self) -> bool {
        matches!(self.state, State::Asked | State::OnTrial) && !self.ready
    }

    /// Whether the new binary is older than this program.
    pub fn is_downgrade(&self) -> bool {
        let version = self.version.strip_prefix('v').unwrap_or(&self.version);
        Version::parse(version).is_some_and(|version| version < own_version())
    }

    /// Whether the new binary has taken the place of the old one.
    pub fn is_installed(&self) -> Result<bool, UpgradeError> {
        let is_waiting = self.candidate.try_exists();
        Ok(!is_waiting.map_err(in_file(&self.candidate))? && self.matches_installed_file()?)
    }

    pub(super) fn matches_installed_file(&self) -> Result<bool, UpgradeError> {
        let compare = || -> io::Result<bool> {
            let Some(file) = if_found(File::open(&self.installed))? else {
                return Ok(false);
            };
            Ok(match &self.digest {
                Some(expected) => digest(&file)? == *expected,
                None => {
                    Version::read(&file)?.is_some_and(|found| found.to_string() == self.version)
                }
            })
        };
        compare().map_err(in_file(&self.installed))
    }

    /// The result of an upgrade whose guard is gone, also if the guard could not record one.
    pub fn concluded(&self) -> Result<Record, UpgradeError> {
        let mut next = self.clone();
        if self.state == State::OnTrial && self.is_installed()? {
            next.state = State::Installed;
        } else if self.is_in_progress() {
            next.state = State::RolledBack;
            INTERRUPTED.clone_into(&mut next.why);
        }
        Ok(next)
    }
}

/// Needs no free space, because it keeps the file's blocks.
fn overwrite(path: &Path, content: &[u8]) -> io::Result<()> {
    let mut file = File::options().write(true).open(path)?;
    if file.metadata()?.len() != content.len() as u64 {
        return Err(ErrorKind::InvalidInput.into());
    }
    file.write_all(content)?;
    file.sync_data()
}

/// `coracle` becomes `coracle.next` in the same directory, because a rename cannot cross file systems.
pub fn with_suffix(installed: &Path, ending: &str) -> PathBuf {
    let mut name = installed.file_name().unwrap_or_default().to_owned();
    name.push(".");
    name.push(ending);
    installed.with_file_name(name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stamp::own_version;

    fn record(state: State) -> Record {
        let installed = PathBuf::from("/usr/local/bin/coracle");
        Record {
            state,
            candidate: with_suffix(&installed, "next"),
            previous: with_suffix(&installed, "previous"),
            installed,
            version: "1.2.0".to_owned(),
            digest: None,
            timeout_seconds: 120,
            why: String::new(),
            ready: false,
            snapshot: None,
        }
    }

    #[test]
    fn record_round_trip() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(Record::read(dir.path()).unwrap(), None);
        let record = record(State::OnTrial);
        record.write(dir.path()).unwrap();
        assert_eq!(Record::read(dir.path()).unwrap(), Some(record.clone()));
        assert_eq!(record.candidate, Path::new("/usr/local/bin/coracle.next"));
        std::fs::write(dir.path().join(FILE), "{").unwrap();
        assert!(Record::read(dir.path()).is_err());
    }

    #[test]
    fn the_installed_file_decides_an_unrecorded_result() {
        let dir = tempfile::tempdir().unwrap();
        let new_digest = digest(&b"new"[..]).unwrap();
        for (state, installed, has_candidate, expected) in [
            (State::OnTrial, "new", false, State::Installed),
            (State::OnTrial, "old", true, State::RolledBack),
            (State::OnTrial, "old", false, State::RolledBack),
            (State::Asked, "old", true, State::RolledBack),
            (State::Installed, "new", false, State::Installed),
            // The old and the new binary are equal.
            (State::OnTrial, "new", true, State::RolledBack),
            (State::RolledBack, "new", false, State::RolledBack),
        ] {
            let found = Record {
                installed: dir.path().join("coracle"),
                candidate: dir
                    .path()
                    .join(if has_candidate { "coracle" } else { "gone" }),
                digest: Some(new_digest.clone()),
                ..record(state)
            };
            std::fs::write(&found.installed, installed).unwrap();
            let state = found.concluded().unwrap().state;
            assert_eq!(state, expected, "{found:?} with {installed}");
        }
    }

    #[test]
    fn without_a_digest_the_version_decides() {
        for (version, expected) in [
            (own_version().to_string(), State::Installed),
            ("v99.0.0".to_owned(), State::RolledBack),
        ] {
            let found = Record {
                installed: "/proc/self/exe".into(),
                candidate: "/proc/self/gone".into(),
                version,
                ..record(State::OnTrial)
            };
            assert_eq!(found.concluded().unwrap().state, expected);
        }
    }
}
