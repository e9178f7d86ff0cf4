//! Previews and submits an order.

use super::requests::call;
use super::watch::{outcome, watch};
use crate::confirm;
use crate::interrupts::Interrupts;
use anyhow::{anyhow, bail};
use coracle_client::ClientError;
use coracle_client::retry::{self, OUTAGE_MAX};
use coracle_kubectl::connect::Session;
use coracle_orders::{Operation, Order, PATH, PREVIEW_PATH, Preview, Submission};
use http::Method;
use serde_json::json;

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
