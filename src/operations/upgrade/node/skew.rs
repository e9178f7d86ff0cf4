//! Refuses an upgrade across more than one release, because the node would then run beside peers that are too old.

use super::error::{UpgradeError, in_file};
use super::{Record, refuse};
use coracle_binary::Version;
use coracle_records::skew::{self, SkewError};
use std::fs::File;
use std::path::Path;

/// The outgoing binary runs an upgrade, so only the incoming one can tell that it is too old. Call it first in a trial.
pub fn check_installed(data_dir: &Path) -> Result<(), UpgradeError> {
    let Some(Record { installed, .. }) = Record::read(data_dir)? else {
        return Ok(());
    };
    let version = File::open(&installed)
        .and_then(|file| Version::read(&file))
        .map_err(in_file(&installed))?;

    let verdict = version.map_or(Err(SkewError::Unversioned), |version| version.check_skew());
    let Err(cause) = verdict else {
        return Ok(());
    };
    let refusal = UpgradeError::InstalledTooOld(cause);
    refuse(data_dir, refusal.to_string())?;
    Err(refusal)
}

/// `version` is what the new binary has printed.
pub(super) fn check_candidate(version: &str) -> Result<(), UpgradeError> {
    skew::check(version).map_err(|_| UpgradeError::CandidateTooOld(version.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::State;

    #[test]
    fn a_trial_ends_with_the_way_forward_if_the_installed_binary_is_too_old() {
        for (version, is_refused) in [("0.4.0+2026", false), ("0.0.1+2026", true), ("none", true)] {
            // A literal would be a second stamp in this test's own binary.
            let content = format!("\n{}{version}\n", coracle_binary::version::PREFIX);
            let dir = tempfile::tempdir().unwrap();
            let record = Record {
                state: State::OnTrial,
                installed: dir.path().join("coracle"),
                candidate: dir.path().join("coracle.next"),
                previous: dir.path().join("coracle.previous"),
                version: String::new(),
                digest: None,
                timeout_seconds: 1,
                why: String::new(),
                ready: false,
                snapshot: None,
            };
            std::fs::write(&record.installed, &content).unwrap();
            record.write(dir.path()).unwrap();

            assert_eq!(
                check_installed(dir.path()).is_err(),
                is_refused,
                "{content}"
            );
            let record = Record::read(dir.path()).unwrap().unwrap();
            assert_eq!(record.state == State::RolledBack, is_refused);
            assert_eq!(record.why.contains("upgrade it to 0.4.0 first"), is_refused);
        }
    }

    #[test]
    fn a_node_goes_back_one_release_at_most() {
        assert!(check_candidate("v0.4.0+2026").is_ok());
        assert!(check_candidate("v0.0.1").is_err());
    }
}
