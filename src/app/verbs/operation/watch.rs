//! Prints an operation's progress and its outcome.

use super::requests::{call, forget, path};
use crate::compose::INTERRUPTED;
use crate::interrupts::Interrupts;
use anyhow::{anyhow, bail};
use coracle_client::Client;
use coracle_diagnosis::why::{self, Explanation};
use coracle_kubectl::connect::Session;
use coracle_orders::{Failure, Operation, State};
use http::Method;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

pub const POLL: Duration = Duration::from_millis(150);
/// An operation that is not over by then is polled less often.
const QUICK_TIME: Duration = Duration::from_secs(15);
const SLOW_POLL: Duration = Duration::from_secs(1);
/// A longer wait for the leader is announced.
const QUIET_WAIT: Duration = Duration::from_secs(10);

static IS_QUIET: AtomicBool = AtomicBool::new(false);

/// From now on this command prints no progress and no summaries, but still its warnings and errors.
pub fn set_quiet() {
    IS_QUIET.store(true, Ordering::Relaxed);
}

pub fn is_quiet() -> bool {
    IS_QUIET.load(Ordering::Relaxed)
}

/// Prints a line of progress.
pub fn report(subject: &str, state: &str) {
    if !is_quiet() {
        eprintln!(" {subject:<20} {state}");
    }
}

pub fn state_name(state: State) -> String {
    format!("{state:?}").to_lowercase()
}

pub fn ending(ended: &Operation) -> String {
    format!(
        "The {} has ended as {}.",
        ended.title,
        state_name(ended.state)
    )
}

/// Returns the operation when it has ended. Ctrl-C cancels it, and then ends the command.
pub async fn watch(
    client: &Client,
    operation: Operation,
    mut interrupts: Interrupts,
) -> Result<Operation, anyhow::Error> {
    let mut watcher = Watcher::new(client);
    let id = operation.id.clone();
    tokio::select! {
        ended = watcher.until_end(operation) => {
            let ended = ended?;
            forget(client, &id).await;
            return Ok(ended);
        }
        () = interrupts.next() => eprintln!("Cancelling; press Ctrl-C again to stop waiting."),
    }

    let cancelling = async {
        let operation = call(client, Method::DELETE, &path(&id), None).await?;
        let ended = watcher.until_end(operation).await?;
        forget(client, &id).await;
        Ok::<_, anyhow::Error>(ended)
    };
    tokio::select! {
        ended = cancelling => eprintln!("{}", ending(&ended?)),
        () = interrupts.next() => eprintln!("It may still run: see `coracle operation ls`."),
    }
    std::process::exit(INTERRUPTED.into())
}

pub struct Watcher<'a> {
    client: &'a Client,
    states: BTreeMap<String, String>,
    printed_notes: usize,
}

impl<'a> Watcher<'a> {
    pub fn new(client: &'a Client) -> Watcher<'a> {
        Watcher {
            client,
            states: BTreeMap::new(),
            printed_notes: 0,
        }
    }

    pub async fn until_end(
        &mut self,
        mut operation: Operation,
    ) -> Result<Operation, anyhow::Error> {
        let (path, began) = (path(&operation.id), Instant::now());
        let mut has_announced = false;
        loop {
            self.print_news(&operation);
            if operation.state.has_ended() {
                return Ok(operation);
            }
            let is_late = operation.state == State::Waiting && began.elapsed() > QUIET_WAIT;
            if is_late && !std::mem::replace(&mut has_announced, true) {
                eprintln!(
                    "The leader has not begun yet. One of an earlier release never will. Ctrl-C cancels."
                );
            }

            let is_young = began.elapsed() < QUICK_TIME;
            tokio::time::sleep(if is_young { POLL } else { SLOW_POLL }).await;
            operation = match call(self.client, Method::GET, &path, None).await {
                Err(error) if error.code() == Some(410) => {
                    bail!(
                        "somebody else has cancelled the {}, or has seen its end",
                        operation.title
                    )
                }
                Err(error) => {
                    let hint = format!(
                        "cannot follow the {}, which goes on: see `coracle operation ls`",
                        operation.title
                    );
                    return Err(anyhow!(error).context(hint));
                }
                Ok(operation) => operation,
            };
        }
    }

    fn print_news(&mut self, operation: &Operation) {
        for part in &operation.parts {
            let before = self.states.insert(part.name.clone(), part.state.clone());
            if before.as_ref() != Some(&part.state) {
                report(&part.name, &part.state);
            }
        }
        for note in operation.notes.iter().skip(self.printed_notes) {
            if note.is_warning {
                eprintln!("Warning: {}", note.text);
            } else if !is_quiet() {
                println!("{}", note.text);
            }
        }
        self.printed_notes = operation.notes.len();
    }
}

/// Fails unless all of it has happened.
pub async fn outcome(session: &Session, ended: Operation) -> Result<(), anyhow::Error> {
    let failure = match (ended.state, ended.failure) {
        (State::Done, _) => return Ok(()),
        (State::Failed, Some(failure)) => failure,
        (_, Some(failure)) => bail!(
            "the {} has not been finished, because {failure}",
            ended.title
        ),
        (_, None) => bail!("the {} was cancelled", ended.title),
    };
    let session = Session {
        namespace: ended.subject.name,
        ..session.with_retries(None)
    };
    explained(&session, Err(failure.into())).await
}

/// Adds the diagnosis of a [`Failure`]'s pod, which is in the session's namespace.
pub async fn explained<T>(
    session: &Session,
    result: Result<T, anyhow::Error>,
) -> Result<T, anyhow::Error> {
    let failure = result.as_ref().err().and_then(|error| error.downcast_ref());
    let Some(Failure {
        message,
        pod: Some(pod),
    }) = failure
    else {
        return result;
    };

    let explaining = why::explain(&session.client, &session.namespace, why::Subject::Pod(pod));
    match Box::pin(explaining).await {
        Ok(Explanation::Judged { report, causes }) if !causes.is_empty() => {
            bail!("{message}\n{}", report.trim_end())
        }
        _ => bail!(
            "{message}; see `{}`",
            session.command(&format!("describe pod {pod}"))
        ),
    }
}
