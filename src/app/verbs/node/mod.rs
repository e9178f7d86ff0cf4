//! `coracle node`: manages the nodes of the cluster.

mod add;
mod host;
mod list;
mod maintenance;
mod remove;
mod replace_authority;

use anyhow::Context;
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::{ClientArgs, Session};
use coracle_records::host_step::{HostStep, LOG_LINES_MAX};
use http::Method;
use serde_json::Value;
use std::process::ExitCode;

const MEMBERS_PATH: &str = "/coracle/members";

#[derive(Debug, clap::Args)]
pub struct NodeArgs {
    #[command(subcommand)]
    verb: NodeVerb,
}

#[derive(Debug, clap::Subcommand)]
enum NodeVerb {
    /// Install Coracle on a board over SSH, reboot it if needed, and wait until its node is ready. It joins the kubeconfig's
    /// cluster. Without a kubeconfig it starts a cluster, whose kubeconfig is saved.
    Add(Box<add::AddArgs>),
    /// List the nodes, with voters and the leader.
    #[command(visible_alias = "list")]
    Ls(list::ListArgs),
    /// Make a server a voter again, if the cluster needs another one.
    Promote(NodeNameArgs),
    /// Take a server's vote; it keeps a replica of the data.
    Demote(NodeNameArgs),
    /// Remove a node from the cluster permanently: its vote, its Node object with its pods, and its key, which all
    /// nodes reject from then on. To join again it needs `coracle reset` and a new token.
    Remove(remove::RemoveArgs),
    /// Move a node's pods away, and say when it is safe to switch off.
    Maintenance(maintenance::MaintenanceArgs),
    /// Reboot boards, one after the other. Pods that can move do so first.
    Reboot(maintenance::RebootArgs),
    /// Print the end of Coracle's own log on a node.
    Logs(LogsArgs),
    /// Run `coracle doctor` on a node.
    Doctor(HostArgs),
    /// Print the result of `coracle report` on a node.
    Report(HostArgs),
}

#[derive(Debug, clap::Args)]
struct HostArgs {
    /// Name of the node.
    #[arg(value_name = "NODE")]
    node: String,
}

#[derive(Debug, clap::Args)]
struct LogsArgs {
    #[command(flatten)]
    host: HostArgs,
    /// The number of lines.
    #[arg(long, value_name = "N", default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..=i64::from(LOG_LINES_MAX)))]
    tail: u32,
}

#[derive(Debug, clap::Args)]
struct NodeNameArgs {
    /// Name or key of the node.
    #[arg(value_name = "NODE")]
    node: String,
}

pub async fn run(args: NodeArgs, client: ClientArgs) -> Outcome {
    // `add` may have no cluster yet.
    let session = || client.connect();
    match args.verb {
        NodeVerb::Add(args) => Box::pin(add::run(*args, client.clone())).await,
        NodeVerb::Ls(args) => list::run(args, &session()?).await,
        NodeVerb::Promote(named) => {
            change(
                &session()?,
                &named.node,
                Method::POST,
                "/promote",
                "promoted",
            )
            .await
        }
        NodeVerb::Demote(named) => {
            change(&session()?, &named.node, Method::POST, "/demote", "demoted").await
        }
        NodeVerb::Remove(args) => remove::run(args, &session()?).await,
        NodeVerb::Maintenance(args) => maintenance::maintain(args, &session()?).await,
        NodeVerb::Reboot(args) => maintenance::reboot(args, &session()?).await,
        NodeVerb::Logs(args) => {
            host::run(
                &session()?,
                &args.host.node,
                &HostStep::Log { lines: args.tail },
            )
            .await
        }
        NodeVerb::Doctor(args) => host::run(&session()?, &args.node, &HostStep::Doctor).await,
        NodeVerb::Report(args) => host::run(&session()?, &args.node, &HostStep::Report).await,
    }
}

pub async fn members(session: &Session) -> Result<Value, anyhow::Error> {
    Ok(session
        .client
        .send_value(Method::GET, MEMBERS_PATH, None)
        .await?)
}

/// The node with this name or key.
async fn find(session: &Session, typed: &str) -> Result<Value, anyhow::Error> {
    let members = members(session).await?;
    let mut items = members
        .get("items")
        .and_then(Value::as_array)
        .into_iter()
        .flatten();
    let found = items.find(|item| item["name"] == typed || item["key"] == typed);
    found
        .cloned()
        .with_context(|| format!("there is no node {typed}; list the nodes with `coracle node ls`"))
}

async fn change(session: &Session, typed: &str, method: Method, verb: &str, done: &str) -> Outcome {
    let member = find(session, typed).await?;
    let (key, name) = (text(&member, "key"), text(&member, "name"));
    let path = format!("{MEMBERS_PATH}/{key}{verb}");
    session.client.send_value(method, &path, None).await?;
    println!("node {name} {done}");
    Ok(ExitCode::SUCCESS)
}

fn text(member: &Value, field: &str) -> String {
    member[field].as_str().unwrap_or_default().to_owned()
}
