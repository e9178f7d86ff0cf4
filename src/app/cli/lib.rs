//! The `coracle` command line: verbs that run a node and verbs that talk to the Kubernetes API.
//!
//! API verbs work with any Kubernetes server; their output and errors have kubectl's format.
//! The shim is dispatched before anything else is set up: it must stay single-threaded and small.

// Its `print!` and `println!` replace those of the standard library, which panic if the output fails.
#[macro_use]
extern crate coracle_kubectl;

mod admin;
mod completion;
mod get_local;
mod global_flags;
mod help;
mod switches;
#[cfg(test)]
mod tests;
mod version;

pub use admin::witness_program::main as witness_main;
pub use coracle_allocator::Allocator;
pub use coracle_api::Source;

use admin::up::status_file::StatusFile;
use admin::up::{self, config_file};
use admin::{
    alerts, app, audit, backup, certs, compose, configure, console, demo, doctor, encryption,
    hello, image, kubeconfig, move_data, net, node, operation, profile, ps, recover, release,
    report, reset, restore, secrets_key, site, snapshot, status, tls, token, ui, upgrade, volume,
    why, witness,
};
use clap::error::ErrorKind;
use clap::{FromArgMatches, Parser, Subcommand};
use coracle_kubectl::print::object_format::FormatError;
use coracle_kubectl::print::output;
use coracle_kubectl::verbs::{
    annotate, api_resources, api_versions, apply, attach, auth, autoscale, certificate,
    cluster_info, cordon, cp, create, debug, delete, describe_verb, diff, drain, edit, events,
    exec, explain, expose, get, kustomize, label, logs, patch, port_forward, replace, rollout, run,
    scale, set, taint, top, wait,
};
use coracle_kubectl::{Outcome, connect, error, terminal};
use coracle_runtime::container_init;
use coracle_upgrade::cluster::STEP_VERB;
use coracle_upgrade::stamp::Stamp;
use std::error::Error;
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
    /// Run the services of a Compose file, with the verbs and flags of `docker compose`.
    Compose(Box<compose::ComposeArgs>),
    /// Stop, start, restart, update or roll back the workloads of a namespace.
    #[command(subcommand)]
    App(app::AppVerb),
    /// List, follow and cancel what the leader does for commands and for the console.
    #[command(subcommand)]
    Operation(operation::Verb),
    /// List objects.
    Get(get::GetArgs),
    /// Show details of objects, with their events.
    Describe(describe_verb::DescribeArgs),
    /// Create or update objects from manifests.
    Apply(apply::ApplyArgs),
    /// Create objects from manifests or from flags.
    Create(Box<create::CreateArgs>),
    /// Run an image in a new pod.
    Run(Box<run::RunArgs>),
    /// Create a Service for a workload, pod or service.
    Expose(Box<expose::ExposeArgs>),
    /// Set the number of replicas.
    Scale(scale::ScaleArgs),
    /// Show, restart, pause or undo the rollout of a workload.
    Rollout(rollout::RolloutArgs),
    /// Create a HorizontalPodAutoscaler for a workload.
    Autoscale(autoscale::AutoscaleArgs),
    /// Set a field of objects, such as the image or the environment.
    Set(Box<set::SetArgs>),
    /// Delete objects.
    Delete(delete::DeleteArgs),
    /// Replace objects with those in manifests.
    Replace(replace::ReplaceArgs),
    /// Patch fields of an object.
    Patch(patch::PatchArgs),
    /// Edit objects in an editor.
    Edit(edit::EditArgs),
    /// Show what `apply` would change.
    Diff(diff::DiffArgs),
    /// Print the objects of a kustomization.
    Kustomize(kustomize::KustomizeArgs),
    /// Set or remove labels.
    Label(label::LabelArgs),
    /// Set or remove annotations.
    Annotate(annotate::AnnotateArgs),
    /// Set or remove taints on nodes.
    Taint(taint::TaintArgs),
    /// Cordon nodes and evict their pods.
    Drain(drain::DrainArgs),
    /// Wait for a condition on objects.
    Wait(wait::WaitArgs),
    /// Mark nodes as unschedulable.
    Cordon(cordon::CordonArgs),
    /// Mark nodes as schedulable.
    Uncordon(cordon::CordonArgs),
    /// Print the logs of a container.
    Logs(logs::LogsArgs),
    /// Run a command in a container.
    Exec(exec::ExecArgs),
    /// Attach to a running container.
    Attach(attach::AttachArgs),
    /// Forward local ports to a pod.
    PortForward(port_forward::PortForwardArgs),
    /// Copy files and directories to and from containers.
    Cp(cp::CpArgs),
    /// Show who the user is, and check what it may do.
    Auth(auth::AuthArgs),
    /// Approve or deny requests for certificates.
    Certificate(certificate::CertificateArgs),
    /// Show the addresses of the API server and of the cluster's own Services.
    ClusterInfo,
    /// Show whether the cluster is well, and what needs somebody, on one screen.
    Status(status::StatusArgs),
    /// Browse the cluster in this terminal, with live lists.
    Ui(ui::UiArgs),
    /// Explain why a pod, workload, volume claim or namespace is not healthy, and how to fix it.
    Why(why::WhyArgs),
    /// Print a link, also as a QR code, that opens the cluster's web pages on a phone.
    Console(console::ConsoleArgs),
    /// Debug a pod or a node with a new container.
    Debug(Box<debug::DebugArgs>),
    /// List events, oldest first.
    Events(events::EventsArgs),
    /// Show the CPU and memory usage of nodes or pods.
    Top(top::TopArgs),
    /// List this node's containers from the container runtime; works without the API server.
    Ps(ps::PsArgs),
    /// Manage the container images on a node.
    Image(image::ImageArgs),
    /// Print the administrator's kubeconfig of this node, or of a server that you reach with ssh.
    Kubeconfig(kubeconfig::KubeconfigArgs),
    /// Add, list, reboot and remove nodes, reach their hosts, and change which servers vote.
    Node(node::NodeArgs),
    /// Back up the whole cluster now. With --repository, also from now on: all claims, its objects and its imported images.
    Backup(Box<backup::BackupArgs>),
    /// Bring a cluster back on this board, from the repository of `coracle backup`. Without options, follow or repeat that.
    Restore(Box<restore::RestoreArgs>),
    /// Replicate, back up and restore claims; list, verify and recover their copies.
    Volume(volume::VolumeArgs),
    /// Build signed releases, which sites follow in waves and undo by themselves.
    Release(release::ReleaseArgs),
    /// On a hub: list, approve and reach its sites, and roll releases out to them.
    Site(site::SiteArgs),
    /// Show the pod network's routes to other nodes, and trace packets between pods.
    Net(net::NetArgs),
    /// Manage the tokens that nodes join the cluster with.
    Token(token::TokenArgs),
    /// Call a webhook when somebody must act, and send a heartbeat.
    Alerts(alerts::AlertsArgs),
    /// Save and restore snapshots of the cluster.
    Snapshot(snapshot::SnapshotArgs),
    /// Restart the cluster from this server alone after the other voters are permanently lost. Stop the node first.
    Recover(recover::RecoverArgs),
    /// Show the cluster's certificates, or rotate its certificate authority.
    Certs(certs::CertsArgs),
    /// Get and renew HTTPS certificates for Ingresses, from Let's Encrypt (ACME) or a local authority.
    Tls(tls::TlsArgs),
    /// List requests that the server denied, and changes to access rights.
    Audit(audit::AuditArgs),
    /// Show or rotate the keys that encrypt Secrets on a server's disk.
    Encryption(encryption::EncryptionArgs),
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
    /// Show the fields of a resource.
    Explain(explain::ExplainArgs),
    /// List the resources that the server supports.
    ApiResources(api_resources::ApiResourcesArgs),
    /// List the API versions that the server supports.
    ApiVersions(api_versions::ApiVersionsArgs),
    /// Print a completion script for a shell.
    Completion(completion::CompletionArgs),
    /// Print the versions of this command and of the server.
    Version(version::VersionArgs),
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
        return upgrade::run_guard(&arguments.collect::<Vec<_>>());
    }
    if verb.as_deref().is_some_and(|verb| verb == STEP_VERB) {
        return upgrade::run_step(&arguments.collect::<Vec<_>>());
    }
    let internal: Option<fn(&[String]) -> ExitCode> =
        match verb.as_deref().and_then(|verb| verb.to_str()) {
            Some("shim") => Some(coracle_runtime::shim_main),
            Some(coracle_records::claim_backup::STEP_VERB) => Some(coracle_backups::main),
            Some(coracle_records::host_step::VERB) => Some(admin::host_step::main),
            Some(coracle_kubelet::HELPER_VERB) => Some(coracle_kubelet::helper_main),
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
            if !matches!(
                error.kind(),
                ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
            ) {
                return Ok(print_usage(&error));
            }
            let arranged = help::arrange(<Cli as clap::CommandFactory>::command());
            Ok(print_usage(
                &arranged.try_get_matches_from(line).err().unwrap_or(error),
            ))
        }
    }
}

/// Finishes the output, and prints an error.
fn exit_code(outcome: Outcome) -> ExitCode {
    match outcome.and_then(|code| output::finish().map(|()| code)) {
        Ok(code) => code,
        Err(error) => {
            error::print(&error);
            ExitCode::FAILURE
        }
    }
}

/// Prints help or a usage error, and returns the exit code.
fn print_usage(error: &clap::Error) -> ExitCode {
    let format_error = error
        .source()
        .and_then(|cause| cause.downcast_ref::<FormatError>());
    if let Some(cause) = format_error {
        eprintln!("error: {cause}");
        return ExitCode::FAILURE;
    }
    // Help goes to standard output, errors to standard error. A closed pipe is ignored.
    let _ = error.print();
    ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(1))
}

fn dispatch(verb: Verb, client: connect::ClientArgs) -> Outcome {
    coracle_tls::install_default();
    // These verbs must not be killed by a closed output pipe: they run a node, or change the host or cluster in steps.
    let goes_on = matches!(
        verb,
        Verb::Up(_)
            | Verb::Join(_)
            | Verb::Witness(_)
            | Verb::Configure
            | Verb::Demo(_)
            | Verb::Hello(_)
            | Verb::Drain(_)
            | Verb::Upgrade(_)
            | Verb::Recover(_)
            | Verb::Restore(_)
            | Verb::MoveData(_)
            | Verb::Reset(_)
    ) || matches!(&verb, Verb::Compose(args) if args.changes_project());
    if !goes_on {
        terminal::restore_sigpipe();
    }
    match verb {
        Verb::Up(args) => up::run(*args, client.data_dir).inspect_err(upgrade::report_failure),
        Verb::Join(args) => {
            up::run_join(*args, client.data_dir).inspect_err(upgrade::report_failure)
        }
        Verb::Witness(args) => {
            witness::run(args, client.data_dir).inspect_err(upgrade::report_failure)
        }
        Verb::Configure => client_verb(configure::run()),
        Verb::Demo(args) => demo::run(&args),
        Verb::Compose(args) => client_verb(Box::pin(compose::run(*args, client))),
        Verb::App(verb) => client_verb(app::run(verb, client)),
        Verb::Operation(verb) => client_verb(operation::run(verb, client)),
        Verb::Get(args) => client_verb(get::run(args, client, get_local::session)),
        Verb::Describe(args) => client_verb(describe_verb::run(args, client)),
        Verb::Apply(args) => client_verb(apply::run(args, client)),
        Verb::Create(args) => client_verb(create::run(*args, client)),
        Verb::Run(args) => client_verb(run::run(*args, client)),
        Verb::Expose(args) => client_verb(expose::run(*args, client)),
        Verb::Scale(args) => client_verb(scale::run(args, client)),
        Verb::Rollout(args) => client_verb(rollout::run(args, client)),
        Verb::Autoscale(args) => client_verb(autoscale::run(args, client)),
        Verb::Set(args) => client_verb(set::run(*args, client)),
        Verb::Delete(args) => client_verb(delete::run(args, client)),
        Verb::Replace(args) => client_verb(replace::run(args, client)),
        Verb::Patch(args) => client_verb(patch::run(args, client)),
        Verb::Kustomize(args) => kustomize::run(&args),
        Verb::Label(args) => client_verb(label::run(args, client)),
        Verb::Annotate(args) => client_verb(annotate::run(args, client)),
        Verb::Taint(args) => client_verb(taint::run(args, client)),
        Verb::Edit(args) => client_verb(edit::run(args, client)),
        Verb::Diff(args) => client_verb(diff::run(args, client)),
        Verb::Drain(args) => client_verb(drain::run(args, client)),
        Verb::Wait(args) => client_verb(wait::run(args, client)),
        Verb::Cordon(args) => client_verb(cordon::run(args, true, client)),
        Verb::Uncordon(args) => client_verb(cordon::run(args, false, client)),
        Verb::Logs(args) => client_verb(logs::run(args, client)),
        Verb::Exec(args) => client_verb(exec::run(args, client)),
        Verb::Attach(args) => client_verb(attach::run(args, client)),
        Verb::PortForward(args) => client_verb(port_forward::run(args, client)),
        Verb::Cp(args) => client_verb(cp::run(args, client)),
        Verb::Auth(args) => client_verb(auth::run(args, client)),
        Verb::Certificate(args) => client_verb(certificate::run(args, client)),
        Verb::ClusterInfo => client_verb(cluster_info::run(client)),
        Verb::Status(args) => client_verb(status::run(args, client)),
        Verb::Ui(args) => ui::run(args, client),
        Verb::Why(args) => client_verb(why::run(args, client)),
        Verb::Console(args) => client_verb(console::run(args, client)),
        Verb::Debug(args) => client_verb(debug::run(*args, client)),
        Verb::Events(args) => client_verb(events::run(args, client)),
        Verb::Top(args) => client_verb(top::run(args, client)),
        Verb::Ps(args) => client_verb(ps::run(args, client.data_dir)),
        Verb::Image(args) => client_verb(image::run(args, client)),
        Verb::Kubeconfig(args) => kubeconfig::run(&args, &client.data_dir),
        Verb::Node(args) => client_verb(node::run(args, client)),
        Verb::Volume(args) => client_verb(volume::run(args, client)),
        Verb::Backup(args) => client_verb(backup::run(*args, client)),
        Verb::Restore(args) => client_verb(restore::run(*args, client)),
        Verb::Net(args) => client_verb(net::run(args, client)),
        Verb::Token(args) => client_verb(token::run(args, client)),
        Verb::Snapshot(args) => client_verb(snapshot::run(args, client)),
        Verb::Recover(args) => client_verb(recover::run(args, &client.data_dir)),
        Verb::Certs(args) => client_verb(certs::run(args, client)),
        Verb::Tls(args) => client_verb(tls::run(args, client)),
        Verb::Audit(args) => client_verb(audit::run(args, client)),
        Verb::Alerts(args) => client_verb(alerts::run(args, client)),
        Verb::Encryption(args) => client_verb(encryption::run(args, client)),
        Verb::Upgrade(args) => client_verb(upgrade::run_verb(args, client.data_dir)),
        Verb::MoveData(args) => client_verb(move_data::run(args, &client.data_dir)),
        Verb::Reset(args) => client_verb(reset::run(args, client.data_dir)),
        Verb::Doctor(args) if args.verify => doctor::verify::run(&client.data_dir),
        Verb::Doctor(args) => Ok(doctor::run(args.fix, args.output, &client.data_dir)),
        Verb::Report(args) => report::run(args, client),
        Verb::Release(args) => release::run(args, client),
        Verb::Site(args) => client_verb(site::run(args, client)),
        Verb::Profile(args) => profile::run(args),
        Verb::Explain(args) => client_verb(explain::run(args, client)),
        Verb::ApiResources(args) => client_verb(api_resources::run(args, client)),
        Verb::ApiVersions(args) => client_verb(api_versions::run(args, client)),
        Verb::Completion(args) => Ok(completion::run(&args)),
        Verb::Version(args) => client_verb(version::run(args, client)),
        Verb::Hello(args) => hello::run(&args),
    }
}

/// Runs a verb on a single-threaded runtime.
fn client_verb(verb: impl Future<Output = Outcome>) -> Outcome {
    block_on(Box::pin(verb))
}

fn block_on(verb: futures::future::LocalBoxFuture<'_, Outcome>) -> Outcome {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let outcome = runtime.block_on(verb);
    // Do not wait for a thread that is blocked on standard input.
    runtime.shutdown_background();
    outcome
}
