//! Lists the copies in a data directory for `coracle reset`, which cannot ask the cluster.

use super::{DIRECTORY, ask_process, kept, names, watchdog};
use crate::process::files;
use crate::process::frames::Greeting;
use std::io;
use std::path::Path;

pub struct StoredCopy {
    pub volume: String,
    /// As `NAMESPACE/NAME`. `None`: the node has not noted it.
    pub claim: Option<String>,
    /// It may have data that no other copy has.
    pub may_be_last: bool,
}

/// Only a link that is up now proves another copy: a board that was switched off with this one may have been reset since.
/// `run_dir` is `None` unless the node runs.
pub fn stored_copies(data_dir: &Path, run_dir: Option<&Path>) -> io::Result<Vec<StoredCopy>> {
    let describe = |volume: String| {
        let directory = data_dir.join(DIRECTORY).join(&volume);
        let is_alone = match run_dir.map(|run_dir| ask_process(run_dir, &volume, &Greeting::Status))
        {
            Some(Ok(status)) => !status.has_partner,
            // The process of an earlier release hangs up.
            Some(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {
                directory.join(watchdog::ALONE).try_exists().unwrap_or(true)
            }
            _ => true,
        };

        StoredCopy {
            volume,
            claim: std::fs::read_to_string(directory.join(kept::CLAIM)).ok(),
            may_be_last: files::read_state(&directory)
                .map_or(true, |state| state.may_be_last(is_alone)),
        }
    };
    Ok(names(data_dir)?.into_iter().map(describe).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::State;
    use coracle_replication::{CopyState, Record};

    #[test]
    fn a_current_copy_is_guarded_after_a_common_power_off() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join(DIRECTORY).join("v");
        std::fs::create_dir_all(&directory).unwrap();

        for (state, may_be_last) in [(CopyState::Current, true), (CopyState::Stale(0), false)] {
            let mut record = Record::new("a", 1 << 30, 2);
            record.formatted_bytes = record.bytes;
            record.copies.insert("b".to_owned(), state);
            files::write_state(&directory, &State::new("b", record)).unwrap();

            for run_dir in [None, Some(root.path())] {
                let copies = stored_copies(root.path(), run_dir).unwrap();
                assert_eq!(copies[0].may_be_last, may_be_last);
            }
        }
    }
}
