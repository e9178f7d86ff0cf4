//! `coracle volume restore`, of one claim or of all that have a schedule of backups.

use super::backup::Place;
use super::orders::{self, Earlier};
use super::replace::NewClaim;
use crate::compose::restore::board;
use crate::{confirm, operation};
use anyhow::ensure;
use coracle_kubectl::connect::Session;
use coracle_orders::volume::{Order, Outcome, Outcomes, Restore, RestoreAll};
use coracle_restores::origin::LATEST;
use coracle_restores::verdict::restore_command;
use std::collections::BTreeSet;
use std::path::Path;

#[derive(Debug, clap::Args)]
pub struct RestoreArgs {
    #[arg(required_unless_present = "all")]
    claim: Option<String>,
    /// Restore each claim that has a schedule of backups and has lost its data: in all namespaces, or in that of -n. With
    /// --replace, also the intact ones, and those whose node is only switched off.
    #[arg(long, conflicts_with_all = ["claim", "repository", "password_file", "ca_file", "proxy", "image", "of", "snapshot", "size"])]
    all: bool,
    #[command(flatten)]
    place: Place,
    /// The claim that was backed up, if it is another: NAME or NAMESPACE/NAME.
    #[arg(long, value_name = "CLAIM")]
    of: Option<String>,
    /// An ID from `coracle volume backups`.
    #[arg(long, default_value = LATEST)]
    snapshot: String,
    /// Replace the claim if it exists. Its workloads are stopped for a moment, and its old volume is kept.
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    new: NewClaim,
}

pub async fn restore(
    session: &Session,
    args: &RestoreArgs,
    data_dir: &Path,
) -> Result<(), anyhow::Error> {
    let board = board(session, data_dir).await?;
    let Some(claim) = args.claim.as_ref().filter(|_| !args.all) else {
        let order = RestoreAll {
            namespace: (session.namespace_explicit).then(|| session.namespace.clone()),
            class: args.new.volume().class,
            replace: args.replace,
            consented: BTreeSet::new(),
            board,
        };
        return restore_all(session, order).await;
    };

    let order = Restore {
        namespace: session.namespace.clone(),
        claim: claim.clone(),
        of: args.of.clone(),
        snapshot: (args.snapshot != LATEST).then(|| args.snapshot.clone()),
        place: args.place.read()?,
        new: args.new.volume(),
        replace: args.replace,
        board,
    };
    let order = Order::Restore(Box::new(order));
    orders::carry_out(session, order, Earlier::AlsoIfDone).await
}

async fn restore_all(session: &Session, mut order: RestoreAll) -> Result<(), anyhow::Error> {
    let mut outcomes = outcomes_of(session, &order).await?;

    for (claim, outcome) in &mut outcomes {
        let Outcome::NeedsConsent(warning) = outcome else {
            continue;
        };
        let (namespace, name) = claim.split_once('/').unwrap_or_default();
        let command = restore_command(namespace, name);
        match confirm::ask(warning, &format!("`{command}`")) {
            Ok(()) => drop(order.consented.insert(claim.clone())),
            Err(refusal) => *outcome = Outcome::Failed(refusal.to_string()),
        }
    }
    if !order.consented.is_empty() {
        outcomes.extend(outcomes_of(session, &order).await?);
    }

    let (mut restored, mut kept, mut failures) = (0, 0, Vec::new());
    for (claim, outcome) in outcomes {
        match outcome {
            Outcome::Replaced => restored += 1,
            Outcome::Kept => kept += 1,
            Outcome::NeedsConsent(why) | Outcome::Failed(why) => {
                failures.push(format!("{claim}: {why}"));
            }
        }
    }
    println!(
        "{restored} restored, {kept} left as they are, {} failed.",
        failures.len()
    );
    ensure!(
        failures.is_empty(),
        "these claims were not restored:\n{}",
        failures.join("\n")
    );
    Ok(())
}

async fn outcomes_of(session: &Session, order: &RestoreAll) -> Result<Outcomes, anyhow::Error> {
    // Without --replace, a repetition does no harm, and finds what has been lost since.
    let earlier = if order.replace {
        Earlier::AlsoIfDone
    } else {
        Earlier::OnlyIfOpen
    };
    let ended = orders::run(session, Order::RestoreAll(order.clone()), earlier).await?;

    let outcomes = orders::outcomes(&ended)?;
    if outcomes.is_empty() {
        operation::outcome(session, ended).await?;
    }
    Ok(outcomes)
}
