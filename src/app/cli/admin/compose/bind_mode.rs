//! Decides whether a project's relative binds are direct or copied.

use anyhow::{anyhow, bail};
use coracle_compose::Project;
use coracle_compose::translate::BindMode::{self, Copied, Direct};
use coracle_object::json_fields::text;
use nix::unistd::{getpgrp, tcgetpgrp};
use std::io::{BufRead, IsTerminal, Read, Write, stderr, stdin};
use std::time::Duration;
use tokio::io::{Interest, unix::AsyncFd};

const VARIABLE: &str = "CORACLE_COMPOSE_BINDS";
/// 0.3.0 did not ask, and its scripts may run on a terminal at which nobody sits.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug, Clone, Copy, Default)]
pub struct Situation {
    /// `None`: the project has not had to decide yet.
    pub recorded: Option<BindMode>,
    /// `--binds`, which also changes a recorded mode.
    pub flag: Option<BindMode>,
    /// From the file or the environment.
    pub answer: Option<BindMode>,
    pub has_binds: bool,
    /// The command runs on the board that has the project, or would get it.
    pub is_on_board: bool,
    /// The command makes the claim replicated.
    pub replicates: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Decision {
    /// Where the binds' data is. `None`: there are none, and nobody has chosen.
    pub present: Option<BindMode>,
    pub wanted: Option<BindMode>,
    /// Nobody has chosen, so the binds are copied as in 0.3.0.
    pub is_default: bool,
}

/// `ask` is awaited only if the choice is open.
pub async fn decide(
    situation: Situation,
    ask: impl Future<Output = Result<Option<BindMode>, anyhow::Error>>,
) -> Result<Decision, anyhow::Error> {
    let Situation {
        recorded,
        flag,
        answer,
        has_binds,
        is_on_board,
        replicates,
    } = situation;
    let mut chosen = recorded
        .or(flag)
        .or(answer.filter(|mode| is_on_board || *mode == Copied));
    if chosen.is_none() && has_binds && is_on_board && !replicates {
        chosen = ask.await?;
    }
    let present = chosen.or(has_binds.then_some(Copied));
    let wanted = match flag {
        None if replicates => Some(Copied),
        _ => flag.or(present),
    };

    if has_binds && !is_on_board && [present, wanted].contains(&Some(Direct)) {
        bail!(
            "direct binds are directories of the project's board, so run this command there, in the project's directory"
        );
    }
    Ok(Decision {
        present: present.or(wanted),
        wanted,
        is_default: has_binds && chosen.is_none() && !replicates,
    })
}

/// The file's key overrides the variable, which may also be in `.env`. The translation refuses a wrong key.
pub fn answer(project: &Project) -> Result<Option<BindMode>, anyhow::Error> {
    let variable = project
        .environment
        .get(VARIABLE)
        .filter(|value| !value.is_empty());
    let variable = variable
        .map(|value| value.parse().map_err(|rule| anyhow!("{VARIABLE} {rule}")))
        .transpose()?;
    Ok(text(&project.model, "/x-coracle/binds")
        .parse()
        .ok()
        .or(variable))
}

/// Returns `None` if nobody answers.
pub async fn ask() -> Result<Option<BindMode>, anyhow::Error> {
    // The kernel stops a background job that reads from its terminal.
    let is_background = tcgetpgrp(stdin()).is_ok_and(|group| group != getpgrp());
    if !stdin().is_terminal() || !stderr().is_terminal() || is_background {
        return Ok(None);
    }
    eprint!(
        "Mount relative paths such as ./data directly, as Docker does? With no, or no answer in {} s, they are copied into \
         the project's claim. [Y/n] ",
        ANSWER_TIMEOUT.as_secs()
    );
    stderr().flush()?;

    // SAFETY: standard input stays open, with the same descriptor.
    #[allow(unsafe_code)] // The event loop wants a promise about the descriptor.
    let input = unsafe { AsyncFd::register_with_interest(stdin(), Interest::READABLE) }?;
    let mut line = String::new();
    if let Ok(ready) = tokio::time::timeout(ANSWER_TIMEOUT, input.readable()).await {
        ready?.get_inner().lock().take(16).read_line(&mut line)?;
    }
    if line.is_empty() {
        eprintln!("(no answer)");
        return Ok(None);
    }

    match line.to_lowercase().trim() {
        "" | "y" | "yes" => Ok(Some(Direct)),
        "n" | "no" => Ok(Some(Copied)),
        _ => bail!("nothing was changed; answer y or n, or use --binds"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn data_moves_only_on_request() {
        let (direct, copied) = (Some(Direct), Some(Copied));
        let new = Situation {
            has_binds: true,
            is_on_board: true,
            ..Situation::default()
        };
        let remote = Situation {
            is_on_board: false,
            ..new
        };

        // The situation, the answer on the terminal, and where the data is and should be.
        #[rustfmt::skip]
        let table = [
            (new, None, Some((copied, copied))),
            (new, direct, Some((direct, direct))),
            (Situation { answer: direct, ..new }, copied, Some((direct, direct))),
            (Situation { answer: direct, flag: copied, ..new }, None, Some((copied, copied))),
            (Situation { has_binds: false, ..new }, direct, Some((None, None))),
            (Situation { replicates: true, ..new }, direct, Some((copied, copied))),
            (Situation { replicates: true, answer: direct, ..new }, None, Some((direct, copied))),
            (Situation { recorded: copied, answer: direct, ..new }, direct, Some((copied, copied))),
            (Situation { recorded: direct, answer: copied, ..new }, None, Some((direct, direct))),
            (Situation { recorded: copied, flag: direct, ..new }, None, Some((copied, direct))),
            (Situation { recorded: direct, replicates: true, ..new }, None, Some((direct, copied))),
            (Situation { recorded: direct, replicates: true, flag: direct, ..new }, None, Some((direct, direct))),
            (Situation { answer: direct, ..remote }, direct, Some((copied, copied))),
            (Situation { flag: direct, ..remote }, None, None),
            (Situation { recorded: direct, ..remote }, None, None),
            (Situation { recorded: direct, flag: copied, ..remote }, None, None),
        ];
        for (situation, typed, expected) in table {
            let decision = decide(situation, async { Ok(typed) }).await.ok();
            assert_eq!(
                decision.map(|decision| (decision.present, decision.wanted)),
                expected,
                "{situation:?}"
            );
        }
    }
}
