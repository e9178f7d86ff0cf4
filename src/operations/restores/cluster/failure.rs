//! Decides whether a part that has failed is tried again, and which command helps. Pure.

use crate::projects::BindsHaveFiles;
use crate::search::{Rivals, is_wrong_password};
use crate::verdict::restore_command;
use coracle_backups::forks::NoLatest;
use coracle_records::cluster_restore::{AGAIN_COMMAND, State, Subject};

/// With the pauses between them, these take at least half an hour.
const ROUNDS_MAX: u32 = 12;
/// A ConfigMap holds 1 MiB, for all claims.
const REASON_CHARS_MAX: usize = 600;

/// What only a person can remove.
#[derive(Debug, thiserror::Error)]
pub enum Obstacle {
    #[error(
        "its volume is not the one that was backed up, but has files that may be newer than the backup"
    )]
    HasFiles,
    #[error(
        "its pods select no node of this cluster; add such a node, label one, or change their nodeSelector"
    )]
    NoNode,
    #[error(
        "its data is lost, and the repository has no backup of it; complete the repository if it is a copy, or else delete the claim"
    )]
    NoBackup,
    #[error("its new volume is too small")]
    NoSpace,
    #[error("somebody has cancelled its restore")]
    Vanished,
}

/// `rounds` have ended before this one.
pub fn state(error: &anyhow::Error, subject: &Subject, rounds: u32) -> State {
    let reason = shorten(&format!("{error:#}"));
    let obstacle = error.downcast_ref::<Obstacle>();
    let needs_choice = matches!(obstacle, Some(Obstacle::HasFiles | Obstacle::NoSpace))
        || error.is::<BindsHaveFiles>()
        || error.is::<NoLatest>()
        || error.is::<Rivals>();
    let of_repository = error.downcast_ref::<coracle_repository::Error>();
    let is_lasting = needs_choice
        || obstacle.is_some()
        || is_wrong_password(error)
        || of_repository.is_some_and(|error| !error.is_transient());
    if !is_lasting && rounds + 1 < ROUNDS_MAX {
        return State::Retrying { reason };
    }

    let command = match subject {
        Subject::Claim {
            namespace, name, ..
        } if needs_choice => restore_command(namespace, name),
        _ => AGAIN_COMMAND.to_owned(),
    };
    State::Failed { reason, command }
}

/// Makes one line. A Job's log has its cause at the end.
fn shorten(text: &str) -> String {
    let line = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let excess = line.chars().count().saturating_sub(REASON_CHARS_MAX);
    if excess == 0 {
        return line;
    }

    let start = line.chars().take(REASON_CHARS_MAX / 3);
    let end = line.chars().skip(REASON_CHARS_MAX / 3 + excess + 1);
    start.chain(['…']).chain(end).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use anyhow::anyhow;

    #[test]
    fn only_what_may_pass_is_tried_again_and_not_for_ever() {
        let claim = Subject::Claim {
            namespace: "n".to_owned(),
            name: "c".to_owned(),
            volume: String::new(),
        };
        let replace = "coracle volume restore c -n n --replace";
        for (error, rounds, expected) in [
            (anyhow!("away"), 0, None),
            (anyhow!("away"), ROUNDS_MAX - 1, Some(AGAIN_COMMAND)),
            (Obstacle::NoNode.into(), 0, Some(AGAIN_COMMAND)),
            (Obstacle::HasFiles.into(), 0, Some(replace)),
            (anyhow!("log").context(Obstacle::NoSpace), 0, Some(replace)),
        ] {
            let command = match state(&error, &claim, rounds) {
                State::Failed { command, .. } => Some(command),
                _ => None,
            };
            assert_eq!(command.as_deref(), expected, "{error}");
        }
    }

    #[test]
    fn a_long_reason_keeps_both_ends() {
        let short = shorten(&format!("job has failed:\n{} the cause", "ä".repeat(5000)));
        assert!(short.starts_with("job has failed: ä") && short.ends_with("ä the cause"));
        assert_eq!(short.chars().count(), REASON_CHARS_MAX);
    }
}
