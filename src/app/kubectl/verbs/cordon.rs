//! `coracle cordon` and `coracle uncordon`: mark nodes as unschedulable or schedulable.

use super::write_args::DryRun;
use crate::Outcome;
use crate::connect::{ClientArgs, Session};
use crate::discovery::{Discovery, Resource};
use crate::select::{SelectArgs, SelectedObject, Selection, list, select};
use anyhow::Context;
use coracle_client::PatchType;
use coracle_object::json_fields::boolean;
use serde_json::json;

#[derive(Debug, clap::Args)]
pub struct CordonArgs {
    /// Names of nodes.
    #[arg(value_name = "NODE", required_unless_present = "selector")]
    nodes: Vec<String>,
    /// Only nodes with these labels.
    #[arg(short = 'l', long, value_name = "SELECTOR", conflicts_with = "nodes")]
    selector: Option<String>,
    /// none, client (only print) or server (only validate).
    #[arg(long, value_name = "HOW", default_value = "none", num_args = 0..=1, require_equals = true, default_missing_value = "client")]
    dry_run: DryRun,
}

pub async fn run(args: CordonArgs, cordon: bool, client: ClientArgs) -> Outcome {
    let session = client.connect()?;
    let discovery = Discovery::load(&session.client).await?;
    let nodes = nodes(&session, &discovery, &args.nodes, args.selector.as_deref()).await?;
    let setting = nodes.for_each(async |node| {
        let verb = if cordon { "cordon" } else { "uncordon" };
        set(&session, node, cordon, args.dry_run)
            .await
            .with_context(|| format!("unable to {verb} node {:?}", node.reference.name))
    });
    Ok(setting.await)
}

/// Finds nodes by name (`n` or `node/n`) or by label.
pub async fn nodes(
    session: &Session,
    discovery: &Discovery,
    names: &[String],
    selector: Option<&str>,
) -> Result<Selection<SelectedObject>, anyhow::Error> {
    let args = SelectArgs {
        selector: selector.map(str::to_owned),
        ..SelectArgs::default()
    };
    if let Some(text) = selector {
        let resource = resource(discovery)?;
        let found = list(session, resource, &args).await?;
        anyhow::ensure!(!found.is_empty(), "no node matches the selector {text:?}");
        return Ok(Selection {
            objects: found,
            failed: false,
        });
    }
    let arguments: Vec<String> = names
        .iter()
        .map(|name| match name.split_once('/') {
            Some(_) => name.clone(),
            None => format!("node/{name}"),
        })
        .collect();
    let found = select(session, discovery, &arguments, &args).await?;
    let other = found
        .objects
        .iter()
        .find(|chosen| chosen.reference.resource.plural != "nodes");
    if let Some(SelectedObject {
        reference: target, ..
    }) = other
    {
        anyhow::bail!("{} is not a node: give names of nodes only", target.label());
    }
    Ok(found)
}

fn resource(discovery: &Discovery) -> Result<&Resource, anyhow::Error> {
    discovery
        .by_kind("v1", "Node")
        .ok_or_else(|| anyhow::anyhow!("the server doesn't have a resource type \"nodes\""))
}

/// Sets `spec.unschedulable` if it differs, and prints the result.
pub async fn set(
    session: &Session,
    node: &SelectedObject,
    cordon: bool,
    dry_run: DryRun,
) -> Result<(), anyhow::Error> {
    let print = |done: &str| {
        let label = node.reference.label();
        println!("{label} {done}{}", dry_run.suffix());
    };
    let done = if cordon { "cordoned" } else { "uncordoned" };
    if boolean(&node.object, "/spec/unschedulable") == cordon {
        print(&format!("already {done}"));
        return Ok(());
    }
    if dry_run != DryRun::Client {
        let value = if cordon { json!(true) } else { json!(null) };
        let patch = json!({"spec": {"unschedulable": value}});
        let query = dry_run.query();
        node.reference
            .patch(session, None, PatchType::Merge, &patch, &query)
            .await?;
    }
    print(done);
    Ok(())
}
