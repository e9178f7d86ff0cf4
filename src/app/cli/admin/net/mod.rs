//! `coracle net`: inspects the pod network.

mod endpoint;
mod peers;
mod ping;
mod state;
mod trace;

use coracle_kubectl::Outcome;
use coracle_kubectl::connect::ClientArgs;

#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct NetArgs {
    #[command(subcommand)]
    verb: Option<NetVerb>,
    #[command(flatten)]
    peers: peers::PeersArgs,
}

#[derive(Debug, clap::Subcommand)]
enum NetVerb {
    /// Check the links, addresses, routes and firewall rules that the node created on this host. Works without the API.
    State(state::StateArgs),
    /// Send echo requests from one pod to another.
    Ping(ping::PingArgs),
    /// Find out where and why packets between two pods are lost.
    Trace(trace::TraceArgs),
}

/// Without a subcommand: the other nodes as this node reaches them.
pub async fn run(args: NetArgs, client: ClientArgs) -> Outcome {
    match args.verb {
        None => peers::run(args.peers, client.data_dir).await,
        Some(NetVerb::State(args)) => state::run(args, client.data_dir).await,
        Some(NetVerb::Ping(args)) => ping::run(args, client).await,
        Some(NetVerb::Trace(args)) => trace::run(args, client).await,
    }
}
