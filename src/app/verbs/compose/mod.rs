//! `coracle compose`: runs Compose projects, with the verbs and flags of `docker compose`.
//!
//! `coracle_compose` turns the files into objects. `up` applies them, because it needs the files. The other changes are
//! `orders` that the leader carries out.

pub mod backups;
mod bind_mode;
mod bind_moves;
mod binds;
mod build;
mod changes;
mod claim_job;
mod config;
mod context;
mod copy;
mod copy_pod;
mod deployed;
mod display;
mod edited_files;
mod exec;
mod exits;
mod export;
mod hidden_programs;
mod images;
mod import;
mod lifecycle;
mod list;
pub(crate) mod log_time;
mod logs;
mod node_images;
mod nodes;
mod one_off;
mod options;
mod orders;
mod pause;
mod plan;
mod ports;
mod prune;
mod ps;
mod pull;
mod refused_flags;
mod remove;
pub mod restore;
pub mod run;
mod signals;
mod template;
mod unnamed_volumes;
mod up;
mod version;
mod wait;

pub use context::warn;
pub use up::INTERRUPTED;

use anyhow::{bail, ensure};
use context::{Context, ProjectArgs};
use coracle_applications::workload::State;
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::ClientArgs;

#[derive(Debug, clap::Args)]
#[command(args_override_self = true)]
pub struct ComposeArgs {
    #[command(flatten)]
    project: ProjectArgs,
    #[command(flatten)]
    display: display::DisplayArgs,
    /// `up`, `create` and `scale` also have it as their own flag.
    #[arg(long, global = true, hide = true)]
    dry_run: bool,
    /// Always holds, because the command pulls one image at a time.
    #[arg(long = "parallel", hide = true, allow_negative_numbers = true)]
    _parallel: Option<i32>,
    #[command(flatten)]
    _refused: refused_flags::RefusedFlags,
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
    /// List and delete the old volumes without a name, which `up` has moved aside.
    Prune(prune::PruneArgs),
    /// Copy a volume or bind of the stopped project into a local directory.
    Export(export::ExportArgs),
    /// Copy a local directory into a volume or bind of the stopped project.
    Import(import::ImportArgs),
    /// List all projects, also those of which only the data is left.
    #[command(visible_alias = "list")]
    Ls(list::ListArgs),
    /// Stop services. They keep their logs and files until they are replaced.
    Stop(lifecycle::StopArgs),
    /// Start stopped services.
    Start(lifecycle::StartArgs),
    /// Stop services and start them again. Only `up` applies changes of the file.
    Restart(lifecycle::RestartArgs),
    /// Freeze the processes of services.
    Pause(lifecycle::ServiceArgs),
    /// Let paused services go on.
    Unpause(lifecycle::ServiceArgs),
    /// Set the number of containers of services.
    Scale(up::ScaleArgs),
    /// Wait until services have exited, and exit with their code.
    Wait(exits::WaitArgs),
    /// Print the address at which a port of a service is published.
    Port(ports::PortArgs),
    /// Succeed if no service has `build`. Coracle builds nothing.
    Build(build::BuildArgs),
    /// Print the version of Docker Compose that Coracle follows.
    Version(version::VersionArgs),
    #[command(hide = true, short_flag = 'v', long_flag = "version")]
    VersionFlag(version::VersionArgs),
    #[command(external_subcommand)]
    Other(Vec<String>),
}

impl ComposeArgs {
    /// Such a verb works in steps, and a closed pipe must not end it between two.
    pub fn changes_project(&self) -> bool {
        !self.verb.only_reads() && !matches!(self.verb, ComposeVerb::Exec(_))
    }
}

impl ComposeVerb {
    fn only_reads(&self) -> bool {
        use ComposeVerb::{Build, Config, Images, Logs, Ls, Port, Ps, Version};
        matches!(
            self,
            Build(_) | Config(_) | Images(_) | Logs(_) | Ls(_) | Port(_) | Ps(_) | Version(_)
        )
    }

    fn has_dry_run(&self) -> bool {
        use ComposeVerb::{Create, Other, Scale, Up};
        self.only_reads() || matches!(self, Up(_) | Create(_) | Scale(_) | Other(_))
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

    ensure!(
        !args.dry_run || args.verb.has_dry_run(),
        "--dry-run is not supported here: only `up`, `create` and `scale` have it, and `coracle compose ps -a` lists what this verb would act on"
    );

    args.display.apply();
    let context = &Context::new(args.project, args.display, client)?;
    match args.verb {
        ComposeVerb::Config(args) => config::run(&args, context),
        ComposeVerb::Up(args) => Box::pin(up::run(&args, context)).await,
        ComposeVerb::Down(args) => Box::pin(remove::down(&args, context)).await,
        ComposeVerb::Ps(args) => ps::run(&args, context).await,
        ComposeVerb::Logs(args) => logs::run(&args, context).await,
        ComposeVerb::Exec(args) => exec::run(&args, context).await,
        ComposeVerb::Import(args) => Box::pin(import::run(&args, context)).await,
        ComposeVerb::Ls(args) => list::run(&args, context).await,
        ComposeVerb::Stop(args) => lifecycle::stop(&args, context).await,
        ComposeVerb::Start(args) => Box::pin(lifecycle::start(&args, context)).await,
        ComposeVerb::Restart(args) => Box::pin(lifecycle::restart(&args, context)).await,
        ComposeVerb::Kill(args) => lifecycle::kill(&args, context).await,
        ComposeVerb::Rm(args) => Box::pin(remove::rm(&args, context)).await,
        ComposeVerb::Prune(args) => Box::pin(prune::run(&args, context)).await,
        ComposeVerb::Run(args) => Box::pin(run::run(&args, context)).await,
        ComposeVerb::Cp(args) => Box::pin(copy::run(&args, context)).await,
        ComposeVerb::Pull(args) => pull::run(&args, context).await,
        ComposeVerb::Images(args) => images::run(&args, context).await,
        ComposeVerb::Create(args) => Box::pin(up::create(args, context)).await,
        ComposeVerb::Export(args) => Box::pin(export::run(&args, context)).await,
        ComposeVerb::Pause(args) => pause::run(&args, State::Paused, context).await,
        ComposeVerb::Unpause(args) => pause::run(&args, State::Running, context).await,
        ComposeVerb::Scale(args) => Box::pin(up::scale(args, context)).await,
        ComposeVerb::Wait(args) => Box::pin(exits::wait(&args, context)).await,
        ComposeVerb::Port(args) => ports::run(&args, context).await,
        ComposeVerb::Build(args) => build::run(&args, context),
        ComposeVerb::Version(args) | ComposeVerb::VersionFlag(args) => Ok(version::run(&args)),
        ComposeVerb::Other(words) => {
            let verb = words.first().map_or("", String::as_str);
            bail!(
                "`coracle compose` has no verb {verb:?}: {}",
                refused_flags::alternative(verb).unwrap_or("see `coracle compose --help`")
            )
        }
    }
}
