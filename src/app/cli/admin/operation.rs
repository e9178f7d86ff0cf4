//! `coracle operation`, and what each verb does with an order: shows the server's preview, asks, and watches the leader's work.

use crate::admin::compose::INTERRUPTED;
use crate::admin::confirm;
use crate::admin::interrupts::Interrupts;
use anyhow::{anyhow, bail};
use coracle_client::retry::{self, OUTAGE_MAX};
use coracle_client::{Client, ClientError, encode_segment};
use coracle_diagnosis::why::{self, Explanation};
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::{ClientArgs, Session};
use coracle_kubectl::print::table;
use coracle_kubectl::print::table_args::{OutputArgs, print_json};
use coracle_orders::{Failure, Operation, Order, PATH, PREVIEW_PATH, Preview, State, Submission};
use http::Method;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::{Duration, Instant};

const POLL: Duration = Duration::from_millis(150);
/// An operation that is not over by then is polled less often.
const QUICK_TIME: Duration = Duration::from_secs(15);
const SLOW_POLL: Duration = Duration::from_secs(1);
/// A longer wait for the leader is announced.
const QUIET_WAIT: Duration = Duration::from_secs(10);

#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// List the operations that run, or that have ended after their command or page had gone.
    #[command(visible_alias = "list")]
    Ls(OutputArgs),
    /// Watch an operation until it ends. This ends the report of its failure.
    Follow { id: String },
    /// Cancel an operation, or forget one that has ended. What it has done stays.
    Cancel { id: String },
}

pub async fn run(verb: Verb, client: ClientArgs) -> Outcome {
    let session = client.connect()?.with_retries(None);
    let client = &session.client;
    match verb {
        Verb::Ls(output) => print_list(&list(client).await?, output),
        Verb::Follow { id } => {
            let operation = call(client, Method::GET, &path(&id), None).await?;
            let ended = Watcher::new(client).until_end(operation).await?;
            // The command that has ordered it may still have to learn of its success.
            if ended.state != State::Done {
                forget(client, &ended).await;
            }
            outcome(&session, ended).await?;
        }
        Verb::Cancel { id } => {
            let operation = call(client, Method::DELETE, &path(&id), None).await?;
            println!(
                "{}",
                ending(&Watcher::new(client).until_end(operation).await?)
            );
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn state_name(state: State) -> String {
    format!("{state:?}").to_lowercase()
}

fn ending(ended: &Operation) -> String {
    format!(
        "The {} has ended as {}.",
        ended.title,
        state_name(ended.state)
    )
}

fn print_list(operations: &[Operation], output: OutputArgs) {
    if output.is_json() {
        print_json(&json!(operations));
        return;
    }
    if operations.is_empty() {
        eprintln!("No operation is open.");
        return;
    }

    let mut rows = vec![
        ["ID", "OPERATION", "STATE", "USER"]
            .map(str::to_owned)
            .to_vec(),
    ];
    for Operation {
        id,
        title,
        state,
        user,
        ..
    } in operations
    {
        rows.push(vec![
            id.clone(),
            title.clone(),
            state_name(*state),
            user.clone(),
        ]);
    }
    print!("{}", table::render(&rows, &mut Vec::new()));
}

fn path(id: &str) -> String {
    format!("{PATH}/{}", encode_segment(id))
}

async fn call<T: DeserializeOwned>(
    client: &Client,
    method: Method,
    path: &str,
    body: Option<&Value>,
) -> Result<T, ClientError> {
    let content = body.map(|body| ("application/json", body));
    let answer = client.send_value(method, path, content).await?;
    serde_json::from_value(answer).map_err(|error| ClientError::Decode(error.to_string()))
}

pub async fn list(client: &Client) -> Result<Vec<Operation>, ClientError> {
    call(client, Method::GET, PATH, None).await
}

/// Prints a line of progress.
pub fn report(subject: &str, state: &str) {
    eprintln!(" {subject:<20} {state}");
}

/// An order with the server's preview.
pub struct Previewed<'a> {
    session: &'a Session,
    order: Order,
    pub preview: Preview,
}

/// Prints the preview's notes.
pub async fn preview(session: &Session, order: Order) -> Result<Previewed<'_>, anyhow::Error> {
    let (client, body) = (&session.client, json!(order));
    let ask = || call(client, Method::POST, PREVIEW_PATH, Some(&body));
    // A preview changes nothing, so it can be repeated through an election.
    let answer = match ask().await {
        Err(error) if error.is_transient() && error.code().is_some() => {
            retry::idempotent(OUTAGE_MAX, || Box::pin(ask())).await
        }
        answer => answer,
    };
    let preview: Preview = match answer {
        Err(error) if error.is_not_found() => {
            bail!(
                "the server is too old for this command: upgrade the cluster, or use its own release of `coracle`"
            )
        }
        answer => answer.map_err(without_prefix)?,
    };

    for note in &preview.notes {
        eprintln!("{note}");
    }
    Ok(Previewed {
        session,
        order,
        preview,
    })
}

/// A refusal is a whole message, which needs no "Error from server" before it.
fn without_prefix(error: ClientError) -> anyhow::Error {
    match error.code() {
        Some(400) => anyhow!("{error}"),
        _ => error.into(),
    }
}

/// For an order that has no warnings.
pub async fn carry_out(session: &Session, order: Order) -> Result<(), anyhow::Error> {
    let mut previewed = preview(session, order).await?;
    previewed.preview.warnings.clear();
    previewed.submit().await
}

impl Previewed<'_> {
    /// `option` answers the question beforehand, and `is_given` says that it has.
    pub fn confirm(&self, option: &str, is_given: bool) -> Result<(), anyhow::Error> {
        if is_given || self.preview.warnings.is_empty() {
            return Ok(());
        }
        confirm::ask(&self.preview.warnings.join("\n"), option)
    }

    /// Accepts the warnings, and returns when all of it has happened. Ctrl-C cancels it, and then ends the command.
    pub async fn submit(self) -> Result<(), anyhow::Error> {
        let session = self.session;
        outcome(session, self.submit_and_watch().await?).await
    }

    /// The same, but it returns the operation however that has ended.
    pub async fn submit_and_watch(self) -> Result<Operation, anyhow::Error> {
        let client = &self.session.client;
        let submission = Submission {
            order: self.order,
            accepted: self.preview.warnings.into_iter().collect(),
        };
        // From here on a Ctrl-C must reach the operation.
        let interrupts = Interrupts::listen()?;
        let submitted = call(client, Method::POST, PATH, Some(&json!(submission))).await;
        let operation: Operation = match submitted {
            Err(error) if error.is_transient() => {
                bail!("the order may or may not have arrived, see `coracle operation ls`: {error}")
            }
            submitted => submitted.map_err(without_prefix)?,
        };
        watch(client, operation, interrupts).await
    }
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
            forget(client, &ended).await;
            return Ok(ended);
        }
        () = interrupts.next() => eprintln!("Cancelling; press Ctrl-C again to stop waiting."),
    }

    let cancelling = async {
        let operation = call(client, Method::DELETE, &path(&id), None).await?;
        let ended = watcher.until_end(operation).await?;
        forget(client, &ended).await;
        Ok::<_, anyhow::Error>(ended)
    };
    tokio::select! {
        ended = cancelling => eprintln!("{}", ending(&ended?)),
        () = interrupts.next() => eprintln!("It may still run: see `coracle operation ls`."),
    }
    std::process::exit(INTERRUPTED.into())
}

/// Cancels an open operation, and forgets it when it has ended.
pub async fn dismiss(client: &Client, id: &str) -> Result<(), anyhow::Error> {
    let operation: Operation = call(client, Method::DELETE, &path(id), None).await?;
    if !operation.state.has_ended() {
        // Its own client may have seen the end first, and removed the record.
        while (list(client).await?.iter()).any(|one| one.id == id && !one.state.has_ended()) {
            tokio::time::sleep(POLL).await;
        }
        forget(client, &operation).await;
    }
    Ok(())
}

/// Cancels these operations, and returns when they have ended. A server of 0.4.0 has none.
pub async fn cancel_all(
    session: &Session,
    is_meant: impl Fn(&Operation) -> bool,
) -> Result<(), anyhow::Error> {
    let client = &session.client;
    let operations = match list(client).await {
        Err(error) if matches!(error.code(), Some(403 | 404)) => Vec::new(),
        listed => listed?,
    };

    for operation in operations.iter().filter(|one| is_meant(one)) {
        if operation.state.has_ended() {
            continue;
        }
        anyhow::ensure!(!operation.is_exclusive, "{}", operation.refusal());
        eprintln!("This cancels the {}, which has not ended.", operation.title);
        match call::<Operation>(client, Method::DELETE, &path(&operation.id), None).await {
            Err(error) if error.code() == Some(410) => continue,
            cancelled => drop(cancelled?),
        }
        // Its own client still has to learn of the end, so the record stays.
        while list(client)
            .await?
            .iter()
            .any(|other| other.id == operation.id && !other.state.has_ended())
        {
            tokio::time::sleep(POLL).await;
        }
    }
    Ok(())
}

/// Tells `status` that somebody has seen the end. A later order removes a record that stays.
async fn forget(client: &Client, ended: &Operation) {
    let _ = client
        .send_value(Method::DELETE, &path(&ended.id), None)
        .await;
}

struct Watcher<'a> {
    client: &'a Client,
    states: BTreeMap<String, String>,
    printed_notes: usize,
}

impl<'a> Watcher<'a> {
    fn new(client: &'a Client) -> Watcher<'a> {
        Watcher {
            client,
            states: BTreeMap::new(),
            printed_notes: 0,
        }
    }

    async fn until_end(&mut self, mut operation: Operation) -> Result<Operation, anyhow::Error> {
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
            } else {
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
