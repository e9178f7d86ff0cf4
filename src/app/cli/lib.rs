//! The command line of a node's program: the verbs that run or change the node on this host, and those of `coracle_verbs`.
//!
//! The shim is dispatched before anything else is set up: it must stay single-threaded and small.

// Its `print!` and `println!` replace those of the standard library, which panic if the output fails.
#[macro_use]
extern crate coracle_kubectl;

mod admin;
#[cfg(test)]
mod tests;
mod this_host;

pub use admin::witness_program::main as witness_main;
pub use coracle_allocator::Allocator;
pub use coracle_api::Source;

use admin::up::status_file::StatusFile;
use admin::up::{self, config_file};
use admin::{
    configure, demo, doctor, hello, move_data, net, profile, ps, recover, report, reset, restore,
    secrets_key, snapshot, upgrade, witness,
};
use clap::{FromArgMatches, Parser, Subcommand};
use coracle_kubectl::{Outcome, connect, error, terminal};
use coracle_runtime::container_init;
use coracle_upgrade::cluster::STEP_VERB;
use coracle_upgrade::stamp::Stamp;
use coracle_verbs::command_line::{answer_unparsed, client_verb, exit_code};
use coracle_verbs::{global_flags, local_node, switches};
use std::ffi::OsString;
use std::process::ExitCode;

/// A Kubernetes-compatible cluster for small boards.
#[derive(Debug, Parser)]
#[command(name = "coracle", version, disable_help_subcommand = true)]
struct Cli {
    #[command(flatten)]
    client: connect::ClientArgs,
    #[command(flatten)]
    secrets_key: secrets_key::SecretsKeyArgs,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    #[command(flatten)]
    Cluster(coracle_verbs::Verb),
    /// Run a node in the foreground.
    Up(Box<up::UpArgs>),
    /// Run a node in the foreground and join it to a cluster.
    Join(Box<up::JoinArgs>),
    /// Run a witness in the foreground: a voter without pods, as a tie-breaker for two servers.
    Witness(witness::WitnessArgs),
    /// Change the flags of this host's service and restart it; go back if the node fails with them.
    #[command(args = configure::arguments())]
    Configure,
    /// Run a temporary node with sample workloads, then remove it.
    Demo(demo::DemoArgs),
    /// List this node's containers from the container runtime; works without the API server.
    Ps(ps::PsArgs),
    /// Bring a cluster back on this board, from the repository of `coracle backup`. Without options, follow or repeat that.
    Restore(Box<restore::RestoreArgs>),
    /// Show the pod network's routes to other nodes, and trace packets between pods.
    Net(net::NetArgs),
    /// Save and restore snapshots of the cluster.
    Snapshot(snapshot::SnapshotArgs),
    /// Restart the cluster from this server alone after the other voters are permanently lost. Stop the node first.
    Recover(recover::RecoverArgs),
    /// Replace the binary of the node on this host, or of all nodes one by one; containers keep running.
    Upgrade(upgrade::UpgradeVerbArgs),
    /// Move the data directory to another disk, such as an SSD. The node and its pods stop meanwhile.
    MoveData(move_data::MoveDataArgs),
    /// Remove everything Coracle put on this host.
    Reset(reset::ResetArgs),
    /// Check whether this host can run a node.
    Doctor(DoctorArgs),
    /// Write a file about this host and its cluster for a bug report, without secrets.
    Report(report::ReportArgs),
    /// Show the resource limits of a node on each kind of board.
    Profile(profile::ProfileArgs),
    /// The web server in the built-in image `coracle.local/hello`.
    #[command(hide = true)]
    Hello(hello::HelloArgs),
}

#[derive(Debug, clap::Args)]
struct DoctorArgs {
    /// Fix what can be fixed safely.
    #[arg(long)]
    fix: bool,
    #[command(flatten)]
    output: coracle_kubectl::print::table_args::OutputArgs,
    /// Instead of the host, check all data of this node against its checksums. The node may be running or stopped.
    #[arg(long, conflicts_with_all = ["fix", "output"])]
    verify: bool,
}

/// Parses the command line, runs the verb and prints its error.
pub fn main(source: Source) -> ExitCode {
    let mut arguments = std::env::args_os();
    if arguments
        .next()
        .is_some_and(|name| name == container_init::PATH)
    {
        return container_init::main(arguments);
    }

    coracle_api::SOURCE.get_or_init(|| match Stamp::own() {
        Stamp { commit: "", .. } => source,
        Stamp {
            commit, tree_state, ..
        } => Source { commit, tree_state },
    });
    coracle_containment::install_panic_hook();
    let verb = arguments.next();
    if verb
        .as_deref()
        .is_some_and(coracle_upgrade::node::guard::is_guard)
    {
        let arguments = Vec::from_iter(arguments);
        return upgrade::run_guard(&arguments, coracle_node::migration::prepare_downgrade);
    }
    if verb.as_deref().is_some_and(|verb| verb == STEP_VERB) {
        return upgrade::run_step(&arguments.collect::<Vec<_>>());
    }
    let internal: Option<fn(&[String]) -> ExitCode> =
        match verb.as_deref().and_then(|verb| verb.to_str()) {
            Some("shim") => Some(coracle_runtime::shim_main),
            Some(coracle_records::claim_backup::STEP_VERB) => Some(coracle_backups::main),
            Some(coracle_records::host_step::VERB) => Some(admin::host_step::main),
            Some(coracle_records::claim_helper::HELPER_VERB) => Some(coracle_kubelet::helper_main),
            Some(coracle_volumes::PROCESS_VERB) => Some(coracle_volumes::process_main),
            Some(coracle_volumes::HELPER_VERB) => Some(coracle_volumes::helper_main),
            _ => None,
        };
    if let Some(main) = internal {
        let rest: Vec<String> = arguments
            .map(|argument| argument.to_string_lossy().into_owned())
            .collect();
        return main(&rest);
    }
    // A pod runs this. The parser of all verbs would take a tenth of the processor time of its start.
    if verb.as_deref().is_some_and(|verb| verb == "hello")
        && let Ok(args) = hello::HelloArgs::try_parse_from(std::env::args_os().skip(1))
    {
        return exit_code(hello::run(&args));
    }
    let command = <Cli as clap::CommandFactory>::command;
    let line = admin::service_file::without_comment(std::env::args_os().collect());
    let line = switches::expand(line, command);
    let status_file = config_file::path(&line, command).map(|file| StatusFile::beside(&file));

    let outcome = parse_and_dispatch(line, status_file.as_ref());
    // A shutdown between two attempts to join must not replace the reason why they fail.
    if let (Err(error), Some(file)) = (&outcome, status_file)
        && !error.is::<up::StartInterrupted>()
    {
        file.report_failure(&error::text(error));
    }
    exit_code(outcome)
}

fn parse_and_dispatch(line: Vec<OsString>, status_file: Option<&StatusFile>) -> Outcome {
    let line = config_file::expand(line, <Cli as clap::CommandFactory>::command)?;
    let parsed = <Cli as clap::CommandFactory>::command()
        .try_get_matches_from(&line)
        .and_then(|matches| Ok((Cli::from_arg_matches(&matches)?, matches)));
    match parsed {
        Ok((cli, matches)) => {
            global_flags::check(&matches)?;
            // A node runs inside `dispatch`.
            drop(matches);
            cli.secrets_key.apply();
            dispatch(cli.verb, cli.client)
        }
        Err(error) => {
            if let Some(file) = status_file.filter(|_| error.use_stderr()) {
                file.report_failure(&error.to_string());
            }
            Ok(answer_unparsed(
                error,
                line,
                <Cli as clap::CommandFactory>::command,
            ))
        }
    }
}

fn dispatch(verb: Verb, client: connect::ClientArgs) -> Outcome {
    coracle_tls::install_default();
    local_node::install(&this_host::ThisHost);
    // These verbs must not be killed by a closed output pipe: they run a node, or change the host or cluster in steps.
    // The verbs of the cluster decide that themselves.
    let goes_on = matches!(
        verb,
        Verb::Cluster(_)
            | Verb::Up(_)
            | Verb::Join(_)
            | Verb::Witness(_)
            | Verb::Configure
            | Verb::Demo(_)
            | Verb::Hello(_)
            | Verb::Upgrade(_)
            | Verb::Recover(_)
            | Verb::Restore(_)
            | Verb::MoveData(_)
            | Verb::Reset(_)
    );
    if !goes_on {
        terminal::restore_sigpipe();
    }
    match verb {
        Verb::Cluster(verb) => verb.run(client, <Cli as clap::CommandFactory>::command),
        Verb::Up(args) => up::run(*args, client.data_dir).inspect_err(upgrade::report_failure),
        Verb::Join(args) => {
            up::run_join(*args, client.data_dir).inspect_err(upgrade::report_failure)
        }
        Verb::Witness(args) => {
            witness::run(args, client.data_dir).inspect_err(upgrade::report_failure)
        }
        Verb::Configure => client_verb(configure::run()),
        Verb::Demo(args) => demo::run(&args),
        Verb::Ps(args) => client_verb(ps::run(args, client.data_dir)),
        Verb::Restore(args) => client_verb(restore::run(*args, client)),
        Verb::Net(args) => client_verb(net::run(args, client)),
        Verb::Snapshot(args) => client_verb(snapshot::run(args, client)),
        Verb::Recover(args) => client_verb(recover::run(args, &client.data_dir)),
        Verb::Upgrade(args) => client_verb(upgrade::run_verb(args, client.data_dir)),
        Verb::MoveData(args) => client_verb(move_data::run(args, &client.data_dir)),
        Verb::Reset(args) => client_verb(reset::run(args, client.data_dir)),
        Verb::Doctor(args) if args.verify => doctor::verify::run(&client.data_dir),
        Verb::Doctor(args) => Ok(doctor::run(args.fix, args.output, &client.data_dir)),
        Verb::Report(args) => report::run(args, client),
        Verb::Profile(args) => profile::run(args),
        Verb::Hello(args) => hello::run(&args),
    }
}
