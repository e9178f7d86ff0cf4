//! `coracle compose up`: checks a project, applies it, and waits until its services have started.

mod apply;

use super::changes::Changes;
use super::context::{Context, names_in, warn};
use super::deployed::{is_selected, name_of};
use super::logs::{LogsArgs, PrefixArgs};
use super::node_images::{self, ensure_image};
use super::options::TranslateArgs;
use super::plan::{Plan, Purpose};
use super::refused_flags::RefusedFlags;
use super::wait::{self, Goal};
use super::{backups, hidden_programs, orders, ports, restore};
use crate::admin::confirm;
use crate::admin::interrupts::Interrupts;
use crate::admin::up::stop_signals::StopSignals;
use anyhow::ensure;
use coracle_applications::images::project_node;
use coracle_applications::workload::{Container, Workload};
use coracle_compose::Project;
use coracle_compose::names::is_bind_path;
use coracle_compose::plan::Survey;
use coracle_compose::plan::losses::{self, Loss, Place};
use coracle_compose::translate::BindMode;
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::timeout_error;
use coracle_manifests::compose::node_check::covered_files;
use coracle_object::clock;
use coracle_object::json_fields::{Fields, FieldsMut, text};
use coracle_orders::application::Verb;
use jiff::Timestamp;
use std::process::ExitCode;
use std::time::Duration;

/// The exit code of a program that SIGINT has ended.
pub const INTERRUPTED: u8 = 130;
/// How the person answers a question of `coracle compose run`.
pub const YES_OF_UP: &str = "`coracle compose up --yes`";

#[derive(Debug, Default, clap::Args)]
pub struct UpArgs {
    #[command(flatten)]
    create: CreateArgs,
    /// Create the services, but start none.
    #[arg(long, conflicts_with_all = ["detach", "wait", "wait_timeout"])]
    no_start: bool,
    /// Return when the services have started. Otherwise their logs follow, and Ctrl-C stops them.
    #[arg(short, long)]
    detach: bool,
    /// Return when the services are healthy.
    #[arg(long)]
    wait: bool,
    /// Fail if the services need longer than this; 0 means no limit.
    #[arg(long, value_name = "SECONDS", default_value_t = 0)]
    wait_timeout: u64,
    /// Do not start or update the dependencies of the named services.
    #[arg(long)]
    no_deps: bool,
    /// An image with sh, cp and sync, which copies existing data for --replicated. Default: that of the backups.
    #[arg(long, value_name = "IMAGE")]
    copy_image: Option<String>,
    /// Print the time of each log line.
    #[arg(long, conflicts_with_all = ["detach", "wait", "no_start"])]
    timestamps: bool,
    #[command(flatten)]
    prefix: PrefixArgs,
    /// Always holds, because nothing is built.
    #[arg(long = "no-build", hide = true)]
    _no_build: bool,
    #[command(flatten)]
    _refused: RefusedFlags,
}

#[derive(Debug, Default, clap::Args)]
pub struct CreateArgs {
    /// Only these services and their dependencies.
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// With `always`, update the images. Default: each service's `pull_policy`.
    #[arg(long, value_name = "POLICY", value_parser = ["always", "missing", "never"])]
    pull: Option<String>,
    /// Also replace containers that have not changed.
    #[arg(long)]
    force_recreate: bool,
    /// Remove services that are no longer in the file. Their data stays.
    #[arg(long)]
    remove_orphans: bool,
    /// Run this many containers of a service.
    #[arg(long, value_name = "SERVICE=COUNT", value_parser = parse_scale)]
    scale: Vec<(String, u16)>,
    /// Check everything and list the changes, but make none.
    #[arg(long)]
    dry_run: bool,
    /// Go on also if a bind would leave its data behind, if a new mount would cover files, or if the node cannot check the change beforehand.
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    translate: TranslateArgs,
}

fn parse_scale(text: &str) -> Result<(String, u16), &'static str> {
    let parts = text.split_once('=');
    let parsed = parts.and_then(|(service, count)| Some((service.to_owned(), count.parse().ok()?)));
    parsed.ok_or("expected a service and a number, such as web=2")
}

pub async fn create(create: CreateArgs, context: &Context) -> Outcome {
    let args = UpArgs {
        create,
        no_start: true,
        ..UpArgs::default()
    };
    run(&args, context).await
}

/// For `coracle compose run`, whose standard output is that of its command.
pub async fn start_dependencies(
    context: &Context,
    services: Vec<String>,
    binds: Option<BindMode>,
) -> Result<(), anyhow::Error> {
    let args = UpArgs {
        create: CreateArgs {
            services,
            translate: TranslateArgs::with_binds(binds),
            ..CreateArgs::default()
        },
        ..UpArgs::default()
    };
    deploy(&args, context, Purpose::Run).await.map(drop)
}

pub async fn run(args: &UpArgs, context: &Context) -> Outcome {
    deploy(args, context, Purpose::Up).await
}

async fn deploy(args: &UpArgs, context: &Context, purpose: Purpose) -> Outcome {
    let (project, selected) = load(args, context)?;
    let plan =
        Plan::for_project(context, project, &selected, &args.create.translate, purpose).await?;
    ensure!(
        args.copy_image.is_none()
            || args.create.translate.replicated.is_some()
            || plan.conversion.is_some(),
        "--copy-image needs --replicated"
    );
    if purpose == Purpose::Up {
        plan.ensure_not_left_out(&args.create.services)?;
    }
    if !args.create.dry_run {
        restore::finish(&plan.deployed, &context.client.data_dir).await?;
    }
    match purpose {
        _ if args.create.dry_run => {}
        Purpose::Up => orders::take_over(&plan.deployed, &args.create.services, &selected).await?,
        _ => orders::end_deletions(&plan.deployed).await?,
    }
    let live = plan.deployed.workloads().await?;

    let mut changes = Changes::new(&plan.project, &plan.translation, &selected, &live)?;
    ensure!(!changes.names.is_empty(), "no service selected");
    if !args.create.remove_orphans {
        if let (Some(orphan), Some(_)) = (changes.orphans.first(), &plan.binds.pending) {
            anyhow::bail!(
                "the binds of all services move together, but service {} is not in the file: add it, or use --remove-orphans",
                orphan.title()
            );
        }
        for orphan in changes.orphans.drain(..) {
            eprintln!(
                "Warning: service {} is no longer in the file; --remove-orphans removes it.",
                orphan.title()
            );
        }
    }
    if let Some(node) = &plan.translation.node {
        changes.check_move(&live, node)?;
    }

    ensure!(
        plan.binds.pending.is_none() || args.create.services.is_empty(),
        "the binds of all services move together: name no service"
    );
    match hidden_programs::check(&plan, &changes.objects, &changes.wanted, &live).await {
        // The project may still run under Docker.
        Err(error) if args.create.dry_run => eprintln!("Warning: {error}"),
        checked => checked?,
    }

    let survey = plan.survey(&changes.objects).await?;
    let up = Up {
        args,
        purpose,
        plan: &plan,
        changes,
        live: &live,
        survey,
    };
    if args.create.pull.as_deref() == Some("never") {
        up.check_images().await?;
    }
    Box::pin(up.guard_data()).await?;
    let settings = plan.changed_settings()?.unwrap_or_default();
    if args.create.dry_run {
        print!("{settings}");
        up.print_changes();
        return Ok(ExitCode::SUCCESS);
    }

    let began = clock::now();
    // After a failure, some services may run with their new mounts.
    let applied = Box::pin(up.apply()).await;
    let node = plan.node().unwrap_or_default();
    applied.and(backups::record(&plan.deployed, node, plan.binds.direct.clone()).await)?;
    if purpose == Purpose::Run {
        eprint!("{settings}");
        wait::until(&plan.deployed, &up.changes.names, Goal::Started).await?;
        return Ok(ExitCode::SUCCESS);
    }
    print!("{settings}");
    if args.no_start {
        return Ok(ExitCode::SUCCESS);
    }
    if args.detach || args.wait {
        up.await_start().await?;
        return Ok(ExitCode::SUCCESS);
    }
    Box::pin(up.attach(began)).await
}

/// Returns the whole project, because a service's objects also depend on the others, and these services with their dependencies.
pub fn load_whole(
    context: &Context,
    services: &[String],
) -> Result<(Project, Vec<String>), anyhow::Error> {
    let mut project = context.load(services)?;
    let selected = names_in(&project, "services");
    if !services.is_empty() {
        let enabled = names_in(&context.load_quietly(&[])?, "services");
        project = context.load_quietly(&[enabled.as_slice(), services].concat())?;
    }
    Ok((project, selected))
}

fn load(args: &UpArgs, context: &Context) -> Result<(Project, Vec<String>), anyhow::Error> {
    let (mut project, mut selected) = load_whole(context, &args.create.services)?;
    if args.no_deps {
        selected.retain(|service| is_selected(&args.create.services, service));
    }

    for (name, count) in &args.create.scale {
        ensure!(
            selected.contains(name),
            "--scale names {name}, which is not among the services to start"
        );
        let service = project.model.field_mut(["services", name]);
        service.set("scale", *count);
        if !service.field(["deploy", "replicas"]).is_null() {
            service.set(["deploy", "replicas"], *count);
        }
    }
    Ok((project, selected))
}

struct Up<'a> {
    args: &'a UpArgs,
    purpose: Purpose,
    plan: &'a Plan,
    changes: Changes<'a>,
    live: &'a [Workload],
    survey: Survey,
}

impl Up<'_> {
    fn selected(&self) -> impl Iterator<Item = &Workload> {
        let wanted = self.changes.wanted.iter();
        wanted.filter(|workload| self.changes.names.contains(&workload.name()))
    }

    fn removed(&self) -> Vec<&Workload> {
        [self.changes.replaced.as_slice(), &self.changes.orphans].concat()
    }

    /// As with Docker, the flag spares the dependencies of named services.
    fn is_forced(&self, workload: &Workload) -> bool {
        self.args.create.force_recreate
            && workload
                .services()
                .any(|service| is_selected(&self.args.create.services, service))
    }

    fn pulls(&self, workload: &Workload) -> bool {
        let model = &self.plan.project.model;
        match &self.args.create.pull {
            Some(policy) => policy == "always",
            // The time of the last pull is not known, so an interval has always passed.
            None => workload.services().any(|service| {
                let policy = model.field(["services", service, "pull_policy"]).as_str();
                !matches!(policy, None | Some("missing" | "never" | "build"))
            }),
        }
    }

    fn print_changes(&self) {
        if let Some(size) = &self.plan.conversion {
            println!("The data would be copied to a replicated volume of {size}.");
        }
        for bind in self
            .plan
            .binds
            .pending
            .iter()
            .flat_map(|pending| &pending.binds)
        {
            println!("The data of {} would move.", bind.source.display());
        }
        for workload in self.removed() {
            println!("{} would be removed", workload.title());
        }

        for wanted in self.selected() {
            let change = match self.live.iter().find(|live| live.name() == wanted.name()) {
                None => "be created",
                Some(_)
                    if self.survey.replaces_pods_of(wanted.name()) || self.is_forced(wanted) =>
                {
                    "be recreated"
                }
                Some(live) if live.replicas() != wanted.replicas() => "be scaled",
                Some(live)
                    if live
                        .containers
                        .iter()
                        .any(|container| container.state.is_stuck()) =>
                {
                    "start again"
                }
                Some(_) if self.pulls(wanted) => "be recreated if its image has changed",
                Some(_) => "keep its containers",
            };
            println!("{} would {change}", wanted.title());
        }
    }

    fn confirm(&self, warning: &str) -> Result<(), anyhow::Error> {
        if self.args.create.yes || self.args.create.dry_run {
            warn(&[warning]);
            return Ok(());
        }
        let option = match self.purpose {
            Purpose::Run => YES_OF_UP,
            _ => "--yes",
        };
        confirm::ask(warning, option)
    }

    /// Asks before a service starts without data that Docker would give it, or that it has written beside a misspelt mount.
    async fn guard_data(&self) -> Result<(), anyhow::Error> {
        let mut warnings = self.plan.data_left_behind(self.live)?;
        if self.plan.binds.pending.is_none() {
            // The person cannot move the data of a copied bind along with its directory.
            let (of_binds, as_under_docker): (Vec<Loss>, Vec<Loss>) =
                self.lost_mounts().into_iter().partition(
                    |loss| matches!(loss, Loss::Moved(_, Place::Claim { path, .. }) if is_bind_path(path)),
                );
            warn(&as_under_docker);
            warnings.extend(of_binds.iter().map(Loss::to_string));
        }

        let client = &self.plan.deployed.session.client;
        let (covered, unchecked) = covered_files(client, &self.survey).await;
        warn(&unchecked);
        warnings.extend(covered.iter().map(|(container, path)| {
            format!(
                "{path} of {container} gets a mount, and the files that its container has written there would be lost. `coracle compose cp` saves them."
            )
        }));

        if self.plan.deployed.namespace.is_none() {
            eprintln!(
                "Project {} is new, and its volumes are empty. `coracle compose import` copies data from Docker.",
                self.plan.project.name
            );
        }
        if warnings.is_empty() {
            return Ok(());
        }
        self.confirm(&warnings.join("\n"))
    }

    /// Those of the services that stay. Removing a service and closing a port are what the person has asked for.
    fn lost_mounts(&self) -> Vec<Loss> {
        let is_selected = |workload: &&Workload| self.changes.names.contains(&workload.name());
        let before = self
            .live
            .iter()
            .filter(is_selected)
            .chain(self.changes.replaced.iter().copied());
        let others = self
            .live
            .iter()
            .filter(|workload| !is_selected(workload) && !self.is_removed(workload.name()));
        let after = self.selected().chain(others);

        let mut found = losses::between(
            before.map(|one| &one.deployment),
            after.map(|one| &one.deployment),
        );
        found.retain(|loss| matches!(loss, Loss::Moved(..) | Loss::Unmounted(..)));
        found
    }

    fn is_removed(&self, deployment: &str) -> bool {
        self.removed()
            .iter()
            .any(|workload| workload.name() == deployment)
    }

    /// For `--pull never`. It stays out of the objects, where it would replace all pods and hold in a failover too.
    async fn check_images(&self) -> Result<(), anyhow::Error> {
        let session = &self.plan.deployed.session;
        let node = project_node(
            self.plan.deployed.objects(),
            &self.changes.objects,
            self.plan.node(),
        )
        .await?;
        for container in self.selected().flat_map(|workload| &workload.containers) {
            ensure_image(session, &node, text(&container.spec, "/image")).await?;
        }
        Ok(())
    }

    async fn await_start(&self) -> Result<(), anyhow::Error> {
        let deployed = &self.plan.deployed;
        let goal = if self.args.wait {
            Goal::Healthy
        } else {
            Goal::Started
        };
        let start = Box::pin(async {
            wait::until(deployed, &self.changes.names, goal).await?;
            wait::until_named(deployed, &self.changes.names).await?;
            ports::print_addresses(deployed, &self.changes.names).await
        });

        match self.args.wait_timeout {
            0 => start.await?,
            seconds => {
                let result = tokio::time::timeout(Duration::from_secs(seconds), start).await;
                result.map_err(|_| {
                    let message = format!(
                        "the services are not ready after {seconds} s: see `coracle compose ps -a`"
                    );
                    timeout_error(&deployed.session.client, &message)
                })??;
            }
        }
        if let (Some(nodes), None) = (&self.plan.nodes, &self.plan.translation.node)
            && let Err(error) = node_images::for_failover(deployed, nodes).await
        {
            eprintln!("Warning: a failover may have to wait for an image: {error:#}");
        }
        self.plan.print_storage().await
    }

    /// Follows the logs until the services end, or a signal stops them.
    async fn attach(&self, began: Timestamp) -> Outcome {
        let Up { args, plan, .. } = self;
        let services = self.selected().flat_map(Workload::services);
        let services: Vec<String> = services
            .filter(|service| is_selected(&args.create.services, service))
            .cloned()
            .collect();
        let logs = LogsArgs::attached(services.clone(), args.timestamps, args.prefix);

        // Only new pods are shown from their first line.
        let after = |container: &Container| {
            let mut old_pods = self.live.iter().flat_map(|workload| &workload.pods);
            old_pods
                .any(|pod| name_of(pod) == name_of(&container.pod))
                .then_some(began)
        };

        let mut signals = StopSignals::new()?;
        let _interrupts = Interrupts::listen()?;
        let attached =
            futures::future::try_join(self.await_start(), logs.follow(&plan.deployed, after));
        tokio::select! {
            result = attached => return result.map(|_| ExitCode::SUCCESS),
            () = signals.wait() => eprintln!("Stopping; press Ctrl-C again to stop waiting."),
        }

        let workloads = plan.deployed.select(&services).await?;
        if let Some(order) = orders::for_workloads(&plan.deployed, Verb::Stop, &workloads) {
            tokio::select! {
                biased;
                () = signals.wait() => eprintln!("Some services may still run: see `coracle compose ps`."),
                result = orders::carry_out(&plan.deployed, order) => result?,
            }
        }
        Ok(ExitCode::from(INTERRUPTED))
    }
}
