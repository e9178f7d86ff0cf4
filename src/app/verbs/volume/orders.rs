//! Submits the orders that give claims new volumes, and watches them.

use crate::interrupts::Interrupts;
use crate::operation;
use anyhow::Context;
use coracle_kubectl::connect::Session;
use coracle_object::clock;
use coracle_orders::volume::{Order, Outcomes};
use coracle_orders::{Operation, State};

/// For this long, a repeated command shows a success that nobody has seen, and does not replace the volume again.
const RESULT_SECONDS: i64 = 3600;

/// What an earlier operation with the same options counts for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Earlier {
    OnlyIfOpen,
    AlsoIfDone,
}

/// Returns the operation when it has ended. The command's options are the consent to the preview's warnings.
pub async fn run(
    session: &Session,
    order: Order,
    earlier: Earlier,
) -> Result<Operation, anyhow::Error> {
    let (client, title) = (&session.client, order.title());
    let operations = operation::known(client).await?;

    // A later operation has outdated any earlier one's result.
    let last = (operations.into_iter()).rfind(|known| known.subject == order.subject());
    if let Some(known) = last.filter(|known| known.title == title) {
        let age = clock::age_seconds(known.since, clock::now().as_second());
        let sentence = match known.state {
            State::Waiting | State::Running => Some("This was started before, and still runs."),
            State::Done if earlier == Earlier::AlsoIfDone && age < RESULT_SECONDS => {
                Some("This was started before, and is done.")
            }
            _ => None,
        };
        if let Some(sentence) = sentence {
            println!("{sentence}");
            return operation::watch(client, known, Interrupts::listen()?).await;
        }
    }

    let previewed = operation::preview(session, coracle_orders::Order::Volume(order)).await?;
    eprintln!(
        "The cluster does this by itself, also if this command is cut off. Ctrl-C cancels it."
    );
    previewed.submit_and_watch().await
}

/// Fails unless all of it has happened.
pub async fn carry_out(
    session: &Session,
    order: Order,
    earlier: Earlier,
) -> Result<(), anyhow::Error> {
    operation::outcome(session, run(session, order, earlier).await?).await
}

/// It is empty if the operation has not got that far.
pub fn outcomes(ended: &Operation) -> Result<Outcomes, anyhow::Error> {
    let result = ended.result.clone().map(serde_json::from_value);
    let outcomes = result.transpose().context("cannot read the result")?;
    Ok(outcomes.unwrap_or_default())
}
