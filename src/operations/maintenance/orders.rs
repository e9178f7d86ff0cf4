//! Previews, stores and ends orders, on any server. The caller has checked the user's rights, and `client` has all.

use crate::facts::Facts;
use crate::hazards::{hazards, sentences};
use crate::plan::Plan;
use crate::record::Record;
use crate::{Error, turns};
use coracle_client::Client;
use coracle_client::stored::Stored;
use coracle_diagnosis::host_step::ask_for_reboot;
use coracle_records::host_step::HostStep;
use coracle_records::maintenance::{Maintenance, Order, Phase, Preview, Purpose, Turn};
use coracle_scheduler::ClusterCopy;
use futures::{FutureExt, StreamExt};
use std::collections::BTreeSet;

/// The leader writes at most once a second, so a second try nearly always succeeds.
const WRITE_TRIES: usize = 5;
const NODES_AT_ONCE: usize = 16;

/// Checks each "safe" again, because a leader that cannot store a change cannot withdraw it.
pub async fn read(client: &Client) -> Result<Maintenance, Error> {
    let stored = Stored::<Record>::load(client).await?.into_state().0;
    let is_safe = |turn: &Turn| turn.phase == Phase::Safe;
    if !stored.turns.values().any(is_safe) {
        return Ok(stored);
    }

    let facts = Facts::read(client).await;
    let now = coracle_object::clock::now().as_second();
    let mut record = stored.clone();
    for (node, turn) in record.turns.iter_mut().filter(|(_, turn)| is_safe(turn)) {
        let reasons = match &facts {
            Ok(facts) => sentences(node, &hazards(node, turn.purpose, &stored, facts)),
            Err(error) => vec![format!("The cluster cannot be read: {error}")],
        };
        if !reasons.is_empty() {
            turns::withdraw_safety(turn, &reasons.join(" "), now);
        }
    }
    Ok(record)
}

pub async fn preview(client: &Client, order: &Order) -> Result<Preview, Error> {
    Ok(examine(client, order).await?.0)
}

/// Returns the turns that the order has begun.
pub async fn submit(client: &Client, order: &Order) -> Result<Maintenance, Error> {
    let (preview, nodes) = examine(client, order).await?;
    let unseen = preview.losses.difference(&order.accepted);
    let unseen = unseen.map(|loss| format!("{loss} Nobody has accepted that."));
    refuse(preview.refusals.into_iter().chain(unseen).collect())?;

    let now = coracle_object::clock::now().as_second();
    let mut record = change(client, |record| {
        refuse(conflicts(record, order.purpose, &nodes))?;

        let is_replaced = |node: &String, turn: &Turn| {
            nodes.contains(node)
                || (turn.purpose, order.purpose) == (Purpose::Reboot, Purpose::Reboot)
        };
        record
            .turns
            .retain(|node, turn| turn.is_open() || !is_replaced(node, turn));
        for node in &nodes {
            let new = || Turn::new(order.purpose, BTreeSet::new(), now);
            let turn = record.turns.entry(node.clone()).or_insert_with(new);
            turn.accepted.extend(preview.losses.iter().cloned());
        }
        Ok(())
    })
    .await?;
    record.turns.retain(|node, _| nodes.contains(node));
    Ok(record)
}

pub async fn end(client: &Client, node: &str) -> Result<Maintenance, Error> {
    let now = coracle_object::clock::now().as_second();
    change(client, |record| {
        if !record.turns.contains_key(node) {
            return Err(Error::Refused(format!(
                "Node {node} is not in maintenance."
            )));
        }
        turns::cancel(record, node, now);
        Ok(())
    })
    .await
}

fn refuse(reasons: Vec<String>) -> Result<(), Error> {
    if reasons.is_empty() {
        return Ok(());
    }
    Err(Error::Refused(reasons.join(" ")))
}

async fn change(
    client: &Client,
    edit: impl Fn(&mut Maintenance) -> Result<(), Error>,
) -> Result<Maintenance, Error> {
    let mut tries = 1;
    loop {
        let mut stored = Stored::<Record>::load(client).await?;
        let mut record = stored.state().0.clone();
        edit(&mut record)?;

        match stored.replace(Record(record.clone())).await {
            Err(Error::Api(error)) if error.is_conflict() && tries < WRITE_TRIES => tries += 1,
            written => return written.map(|()| record),
        }
    }
}

/// The open turns that are in an order's way. A repeated order to switch a node off joins the first.
pub(crate) fn conflicts(
    record: &Maintenance,
    purpose: Purpose,
    nodes: &BTreeSet<String>,
) -> Vec<String> {
    let open = record.turns.iter().filter(|(_, turn)| turn.is_open());
    let conflict = |(node, turn): (&String, &Turn)| match (turn.purpose, purpose) {
        (Purpose::Reboot, Purpose::Reboot) => {
            Some(format!("The reboot of {node} has not ended yet."))
        }
        _ if !nodes.contains(node) => None,
        (Purpose::SwitchOff, Purpose::SwitchOff) if !turn.phase.has_ended() => None,
        _ => Some(format!("Node {node} is in maintenance already.")),
    };
    open.filter_map(conflict).collect()
}

/// Also returns the nodes that the order means.
async fn examine(client: &Client, order: &Order) -> Result<(Preview, BTreeSet<String>), Error> {
    let record = read(client).await?;
    let mut facts = Facts::read(client).await?;
    let nodes = chosen_nodes(order, &facts)?;
    facts.read_pods(client).await?;
    let copy = ClusterCopy::read(client).await?;

    let mut preview = Preview {
        refusals: conflicts(&record, order.purpose, &nodes),
        ..Preview::default()
    };
    let outdated = facts
        .nodes
        .iter()
        .filter(|(_, node)| node.is_outdated_server);
    let outdated = outdated
        .map(|(name, _)| format!("Server {name} would ignore this order, so upgrade it first."));
    preview.refusals.extend(outdated);

    for node in &nodes {
        let plan = Plan::read(client, &copy, &facts, (node, order.purpose)).await?;
        preview.steps.extend(plan.sentences(node));
        preview.losses.extend(plan.losses);

        let needs = sentences(node, &hazards(node, order.purpose, &record, &facts));
        match order.purpose {
            Purpose::Reboot => preview.refusals.extend(needs),
            Purpose::SwitchOff => preview.warnings.extend(needs),
        }
        // A trial for each of many nodes would hold this thread for long.
        tokio::task::yield_now().await;
    }
    preview
        .warnings
        .extend(preview.losses.iter().map(ToString::to_string));

    if order.purpose == Purpose::Reboot {
        preview
            .refusals
            .extend(host_refusals(client, &nodes, &facts).await);
    }
    Ok((preview, nodes))
}

fn chosen_nodes(order: &Order, facts: &Facts) -> Result<BTreeSet<String>, Error> {
    match (order.all, order.nodes.is_empty(), order.purpose) {
        (true, true, Purpose::Reboot) => return Ok(facts.nodes.keys().cloned().collect()),
        (false, false, _) => {}
        _ => {
            let rule = "An order names its nodes, or is a reboot of all.";
            return Err(Error::Refused(rule.to_owned()));
        }
    }

    let unknown = order
        .nodes
        .iter()
        .filter(|node| !facts.nodes.contains_key(*node));
    refuse(
        unknown
            .map(|node| format!("There is no node {node}."))
            .collect(),
    )?;
    Ok(order.nodes.clone())
}

async fn host_refusals(client: &Client, nodes: &BTreeSet<String>, facts: &Facts) -> Vec<String> {
    let mut checks = Vec::new();
    for node in nodes {
        let check = async move {
            if !facts.nodes.get(node).is_some_and(|found| found.is_ready) {
                return Err(format!("Node {node} is not ready."));
            }
            let checked = ask_for_reboot(client, node, &HostStep::CheckReboot).await;
            checked.map_err(|failure| failure.sentence)
        };
        checks.push(check.boxed());
    }

    let results: Vec<_> = futures::stream::iter(checks)
        .buffered(NODES_AT_ONCE)
        .collect()
        .await;
    results.into_iter().filter_map(Result::err).collect()
}
