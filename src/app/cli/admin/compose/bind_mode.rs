//! Decides whether a project's relative binds are direct or copied.
#![allow(unsafe_code)] // The event loop wants a promise about the descriptor.

use anyhow::{anyhow, bail};
use coracle_compose::Project;
use coracle_compose::translate::BindMode::{self, Copied, Direct};
use coracle_object::json_fields::text;
use nix::sys::termios::{FlushArg, tcflush};
use nix::unistd::{getpgrp, tcgetpgrp};
use rustix::buffer::spare_capacity;
use rustix::io::ioctl_fionread;
use std::io::{IsTerminal, Write, stderr, stdin};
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
    if !can_ask() {
        return Ok(None);
    }
    eprint!(
        "Mount relative paths such as ./data directly, as Docker does? Otherwise, and after {} s without an answer, they are \
         copied into the project's claim. [Y/n] ",
        ANSWER_TIMEOUT.as_secs()
    );
    stderr().flush()?;

    // SAFETY: standard input stays open, with the same descriptor.
    let input = unsafe { AsyncFd::register_with_interest(stdin(), Interest::READABLE) }?;
    let mut line = Vec::with_capacity(16);
    if let Ok(ready) = tokio::time::timeout(ANSWER_TIMEOUT, input.readable()).await {
        rustix::io::read(ready?.get_inner(), spare_capacity(&mut line))?;
    } else {
        // Half an answer must not reach the shell or a container.
        tcflush(stdin(), FlushArg::TCIFLUSH)?;
    }
    if line.is_empty() {
        eprintln!("(no answer)");
        return Ok(None);
    }

    match line.to_ascii_lowercase().trim_ascii() {
        b"" | b"y" | b"yes" => Ok(Some(Direct)),
        b"n" | b"no" => Ok(Some(Copied)),
        _ => bail!("nothing was changed; answer y or n, or use --binds"),
    }
}

fn can_ask() -> bool {
    // The kernel stops a background job that reads from its terminal.
    let is_background = tcgetpgrp(stdin()).is_ok_and(|group| group != getpgrp());
    // Input that comes before the question is no answer, but the rest of a pasted script.
    let has_script = ioctl_fionread(stdin()).is_ok_and(|bytes| bytes > 0);
    stdin().is_terminal() && stderr().is_terminal() && !is_background && !has_script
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
