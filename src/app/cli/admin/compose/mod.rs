//! `coracle compose`: runs Compose projects, with the verbs and flags of `docker compose`.
//!
//! `coracle_compose` turns the files into objects. `up` applies them, because it needs the files. The other changes are
//! `orders` that the leader carries out.

pub mod backups;
mod bind_mode;
mod bind_moves;
mod binds;
mod changes;
mod claim_job;
mod config;
mod context;
mod copy;
mod deployed;
mod edited_files;
mod exec;
mod export;
mod hidden_programs;
mod images;
mod import;
mod lifecycle;
mod list;
mod logs;
mod node_images;
mod nodes;
mod one_off;
mod options;
mod orders;
mod plan;
mod ports;
mod ps;
mod pull;
mod refused_flags;
mod remove;
pub mod restore;
mod run;
mod up;
mod wait;

pub(super) use context::warn;
pub(super) use up::INTERRUPTED;

use anyhow::{bail, ensure};
use context::{Context, ProjectArgs};
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::ClientArgs;
use coracle_kubectl::print::table_args::OutputArgs;

#[derive(Debug, clap::Args)]
pub struct ComposeArgs {
    #[command(flatten)]
    project: ProjectArgs,
    #[command(subcommand)]
    verb: ComposeVerb,
}

#[derive(Debug, clap::Subcommand)]
enum ComposeVerb {
    /// Print the merged Compose file, or its Kubernetes objects. Needs no cluster.
    Config(config::ConfigArgs),
    /// Create or update the services, and start them.
    Up(up::UpArgs),
    /// Stop and remove the services. Their data stays, unless you add --volumes.
    Down(remove::DownArgs),
    /// List the containers of the project.
    Ps(ps::PsArgs),
    /// Print the logs of the services.
    Logs(logs::LogsArgs),
    /// Run a command in the container of a service.
    Exec(exec::ExecArgs),
    /// Run a command once, in a new container with the settings of a service.
    Run(run::RunArgs),
    /// Copy files to or from the container of a service.
    Cp(copy::CopyArgs),
    /// Pull the services' images. The next `up` uses them.
    Pull(pull::PullArgs),
    /// List the images of the containers.
    Images(images::ImagesArgs),
    /// Create or update the services, but start none.
    Create(up::CreateArgs),
    /// Kill services, or send them a signal.
    Kill(lifecycle::KillArgs),
    /// Remove stopped services.
    Rm(remove::RemoveArgs),
    /// Copy a volume or bind of the stopped project into a local directory.
    Export(export::ExportArgs),
    /// Copy a local directory into a volume or bind of the stopped project.
    Import(import::ImportArgs),
    /// List all projects, also those of which only the data is left.
    #[command(visible_alias = "list")]
    Ls(OutputArgs),
    /// Stop services. They keep their logs and files until they are replaced.
    Stop(lifecycle::StopArgs),
    /// Start stopped services.
    Start(lifecycle::StartArgs),
    /// Stop services and start them again. Only `up` applies changes of the file.
    Restart(lifecycle::RestartArgs),
    #[command(external_subcommand)]
    Other(Vec<String>),
}

impl ComposeArgs {
    /// Such a verb works in steps, and a closed pipe must not end it between two.
    pub fn changes_project(&self) -> bool {
        use ComposeVerb::{Config, Exec, Images, Logs, Ls, Ps};
        !matches!(
            self.verb,
            Config(_) | Images(_) | Ps(_) | Logs(_) | Exec(_) | Ls(_)
        )
    }
}

pub async fn run(mut args: ComposeArgs, mut client: ClientArgs) -> Outcome {
    // Docker's `logs -n` is `--tail`, but the parser takes it for the global `--namespace`.
    if let ComposeVerb::Logs(logs) = &mut args.verb
        && let Some(Ok(lines)) = client.namespace.as_deref().map(logs::parse_tail)
    {
        logs.tail = lines;
        client.namespace = None;
    }
    ensure!(
        client.namespace.is_none(),
        "a project has its own namespace: use `coracle compose -p NAME` instead of --namespace"
    );

    let context = &Context::new(args.project, client)?;
    match args.verb {
        ComposeVerb::Config(args) => config::run(&args, context),
        ComposeVerb::Up(args) => Box::pin(up::run(&args, context)).await,
        ComposeVerb::Down(args) => Box::pin(remove::down(&args, context)).await,
        ComposeVerb::Ps(args) => ps::run(&args, context).await,
        ComposeVerb::Logs(args) => logs::run(&args, context).await,
        ComposeVerb::Exec(args) => exec::run(&args, context).await,
        ComposeVerb::Import(args) => Box::pin(import::run(&args, context)).await,
        ComposeVerb::Ls(output) => list::run(context, output).await,
        ComposeVerb::Stop(args) => lifecycle::stop(&args, context).await,
        ComposeVerb::Start(args) => Box::pin(lifecycle::start(&args, context)).await,
        ComposeVerb::Restart(args) => Box::pin(lifecycle::restart(&args, context)).await,
        ComposeVerb::Kill(args) => lifecycle::kill(&args, context).await,
        ComposeVerb::Rm(args) => Box::pin(remove::rm(&args, context)).await,
        ComposeVerb::Run(args) => Box::pin(run::run(&args, context)).await,
        ComposeVerb::Cp(args) => Box::pin(copy::run(&args, context)).await,
        ComposeVerb::Pull(args) => pull::run(&args, context).await,
        ComposeVerb::Images(args) => images::run(&args, context).await,
        ComposeVerb::Create(args) => Box::pin(up::create(args, context)).await,
        ComposeVerb::Export(args) => Box::pin(export::run(&args, context)).await,
        ComposeVerb::Other(words) => {
            let verb = words.first().map_or("", String::as_str);
            bail!(
                "`coracle compose` has no verb {verb:?}: {}",
                alternative(verb)
            )
        }
    }
}

/// What to do instead of another verb of `docker compose`.
fn alternative(verb: &str) -> &'static str {
    match verb {
        "build" | "commit" | "publish" | "push" | "watch" => refused_flags::BUILD,
        "scale" => "use `coracle compose up -d --scale SERVICE=COUNT`",
        "pause" | "unpause" => "use `coracle compose stop` and `start`",
        "port" | "wait" => "`coracle compose ps -a` shows ports and exit codes",
        "attach" => "use `coracle -n PROJECT attach deploy/SERVICE`",
        "events" => "use `coracle -n PROJECT events`",
        "stats" | "top" => "use `coracle -n PROJECT top pods`",
        "volumes" => "use `coracle compose config --volumes`",
        "bridge" | "convert" => "use `coracle compose config --objects`",
        "version" => "use `coracle version`",
        _ => "see `coracle compose --help`",
    }
}
