//! `coracle node maintenance` and `reboot`: shows the server's preview, asks, and watches the leader's work.

use crate::confirm;
use anyhow::{Context, bail, ensure};
use coracle_client::retry::Retries;
use coracle_client::{Client, encode_segment};
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::Session;
use coracle_records::maintenance::{
    Maintenance, Order, PATH, PREVIEW_PATH, Phase, Preview, Purpose, REBOOT_TIMEOUT, Turn,
};
use http::Method;
use serde::de::DeserializeOwned;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::time::Duration;

const POLL: Duration = Duration::from_secs(1);

#[derive(Debug, clap::Args)]
struct OrderArgs {
    /// Only show what would happen.
    #[arg(long, requires = "which")]
    dry_run: bool,
    /// Accept the preview's warnings without a question.
    #[arg(long, requires = "which")]
    force: bool,
}

#[derive(Debug, clap::Args)]
pub struct MaintenanceArgs {
    /// Without it, the command shows the nodes that are in maintenance.
    #[arg(value_name = "NODE", group = "which")]
    node: Option<String>,
    /// End or cancel it. The node takes pods again, unless it was cordoned before.
    #[arg(long, requires = "which", conflicts_with_all = ["dry_run", "force"])]
    end: bool,
    #[command(flatten)]
    order: OrderArgs,
}

#[derive(Debug, clap::Args)]
pub struct RebootArgs {
    /// Without a node, the command follows the last reboot.
    #[arg(value_name = "NODE", group = "which")]
    nodes: Vec<String>,
    /// All nodes but witnesses.
    #[arg(long, group = "which")]
    all: bool,
    /// Reboot no further node, or forget a reboot that has failed.
    #[arg(long, conflicts_with = "which")]
    cancel: bool,
    #[command(flatten)]
    order: OrderArgs,
}

async fn call<T: DeserializeOwned>(
    client: &Client,
    method: Method,
    path: &str,
    order: Option<&Order>,
) -> Result<T, anyhow::Error> {
    let order = order.map(|order| json!(order));
    let content = order.as_ref().map(|order| ("application/json", order));
    let answer = client.send_value(method, path, content).await?;
    Ok(serde_json::from_value(answer)?)
}

/// The turns of this purpose, by node.
async fn read(client: &Client, purpose: Purpose) -> Result<BTreeMap<String, Turn>, anyhow::Error> {
    let mut record: Maintenance = call(client, Method::GET, PATH, None).await?;
    record.turns.retain(|_, turn| turn.purpose == purpose);
    Ok(record.turns)
}

async fn end(client: &Client, node: &str) -> Result<(), anyhow::Error> {
    let path = format!("{PATH}/{}", encode_segment(node));
    call::<Maintenance>(client, Method::DELETE, &path, None).await?;
    Ok(())
}

pub async fn maintain(args: MaintenanceArgs, session: &Session) -> Outcome {
    let (client, purpose) = (&session.client, Purpose::SwitchOff);
    let Some(node) = args.node else {
        let mut turns = read(client, purpose).await?;
        turns.retain(|_, turn| turn.is_open());
        for (node, turn) in &turns {
            println!("{node}: {}", turn.message);
        }
        if turns.is_empty() {
            println!("No node is in maintenance.");
        }
        return Ok(ExitCode::SUCCESS);
    };

    if args.end {
        end(client, &node).await?;
        let turns = read(client, purpose).await?;
        let nodes = turns.into_keys().filter(|other| *other == node).collect();
        follow(client, purpose, &nodes).await?;
        return Ok(ExitCode::SUCCESS);
    }

    let Some(nodes) = submit(client, (purpose, vec![node.clone()], false), &args.order).await?
    else {
        return Ok(ExitCode::SUCCESS);
    };
    let hint = format!("`coracle node maintenance {node} --end`");
    match follow(client, purpose, &nodes).await?.as_slice() {
        [Phase::Safe] => println!("Afterwards, run {hint}."),
        [Phase::Needed] => bail!(
            "do not switch {node} off. `coracle node maintenance` shows when that changes, and {hint} gives up"
        ),
        _ => bail!("the maintenance of {node} has ended before it was safe to switch off"),
    }
    Ok(ExitCode::SUCCESS)
}

pub async fn reboot(args: RebootArgs, session: &Session) -> Outcome {
    let (client, purpose) = (&session.client, Purpose::Reboot);
    let nodes = if args.all || !args.nodes.is_empty() {
        submit(client, (purpose, args.nodes, args.all), &args.order).await?
    } else {
        let turns = read(client, purpose).await?;
        ensure!(
            !turns.is_empty(),
            "no reboot is known; name a node, or give --all"
        );
        if args.cancel {
            return cancel(client, turns).await;
        }
        Some(turns.into_keys().collect())
    };
    let Some(nodes) = nodes else {
        return Ok(ExitCode::SUCCESS);
    };

    let phases = follow(client, purpose, &nodes).await?;
    let done = phases.iter().filter(|phase| **phase == Phase::Done).count();
    ensure!(
        done == nodes.len(),
        "only {done} of {} nodes have completed their reboot",
        nodes.len()
    );
    Ok(ExitCode::SUCCESS)
}

async fn cancel(client: &Client, turns: BTreeMap<String, Turn>) -> Outcome {
    // The first cancellation ends all waiting turns, so none can begin between these requests.
    let (open, ended): (Vec<_>, Vec<_>) = turns.into_iter().partition(|(_, turn)| turn.is_open());
    for (node, _) in open.iter().chain(&ended) {
        end(client, node).await?;
    }

    for (node, turn) in read(client, Purpose::Reboot).await? {
        println!("{node}: {}", turn.message);
    }
    println!("No further node reboots.");
    Ok(ExitCode::SUCCESS)
}

/// Returns the nodes that have got a turn. `None`: it was a dry run.
async fn submit(
    client: &Client,
    (purpose, nodes, all): (Purpose, Vec<String>, bool),
    args: &OrderArgs,
) -> Result<Option<BTreeSet<String>>, anyhow::Error> {
    let mut order = Order {
        purpose,
        nodes: nodes.into_iter().collect(),
        all,
        accepted: BTreeSet::new(),
    };
    let preview: Preview = call(client, Method::POST, PREVIEW_PATH, Some(&order)).await?;
    for step in &preview.steps {
        println!("{step}");
    }
    ensure!(
        preview.refusals.is_empty(),
        "nothing was changed:\n{}",
        preview.refusals.join("\n")
    );

    if args.dry_run || args.force {
        for warning in &preview.warnings {
            eprintln!("Warning: {warning}");
        }
    } else if !preview.warnings.is_empty() {
        confirm::ask(&preview.warnings.join("\n"), "--force")?;
    }
    if args.dry_run {
        return Ok(None);
    }

    order.accepted = preview.losses;
    let begun: Maintenance = call(client, Method::POST, PATH, Some(&order)).await?;
    println!("The cluster goes on with this if the command ends.");
    Ok(Some(begun.turns.into_keys().collect()))
}

/// Prints each turn's news until the leader has no more steps for them. Returns their phases.
async fn follow(
    client: &Client,
    purpose: Purpose,
    nodes: &BTreeSet<String>,
) -> Result<Vec<Phase>, anyhow::Error> {
    // This server may be the one that reboots.
    let client = client.clone().with_retries(Retries {
        limit: REBOOT_TIMEOUT,
        notify: |error| eprintln!("Waiting for the server: {error}"),
    });
    let mut printed: BTreeMap<&str, String> = BTreeMap::new();
    loop {
        let turns = read(&client, purpose).await?;
        let mut phases = Vec::new();
        for node in nodes {
            let turn = turns
                .get(node)
                .with_context(|| format!("the turn of {node} is no longer recorded"))?;
            if printed.insert(node, turn.message.clone()).as_ref() != Some(&turn.message) {
                println!("{node}: {}", turn.message);
            }
            if !turn.is_open() || matches!(turn.phase, Phase::Safe | Phase::Needed) {
                phases.push(turn.phase);
            }
        }

        if phases.len() == nodes.len() {
            return Ok(phases);
        }
        tokio::time::sleep(POLL).await;
    }
}
