//! `coracle compose up`: checks a project, applies it, and waits until its services have started.

use super::changes::{Changes, is_deployment};
use super::containers::{CREATED, Container, Workload, dependants_first};
use super::context::{Context, names_in, warn};
use super::deployed::{is_selected, name_of};
use super::logs::{LogsArgs, PrefixArgs};
use super::options::TranslateArgs;
use super::plan::{Plan, Purpose};
use super::prefetch::{self, ensure_image, prefetch};
use super::refused_flags::RefusedFlags;
use super::restart::restarts_with;
use super::wait::{self, Goal};
use super::{backups, hidden_programs, lifecycle, moved_mounts, ports, pull, restore};
use crate::admin::up::stop_signals::StopSignals;
use crate::admin::volume::job::IMAGE;
use anyhow::{Context as _, ensure};
use coracle_compose::Project;
use coracle_compose::existing::holds_data;
use coracle_kubectl::Outcome;
use coracle_object::clock;
use coracle_object::json_fields::{Fields, FieldsMut, text};
use coracle_records::compose::STOPPED_REPLICAS;
use jiff::Timestamp;
use serde_json::Value;
use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

/// The exit code of a program that SIGINT has ended.
pub const INTERRUPTED: u8 = 130;

#[derive(Debug, Default, clap::Args)]
pub struct UpArgs {
    #[command(flatten)]
    create: CreateArgs,
    /// Create the services, but start none.
    #[arg(long, conflicts_with_all = ["detach", "wait"])]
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
    /// An image with sh, cp and sync, which copies existing data for --replicated.
    #[arg(long, value_name = "IMAGE", default_value = IMAGE)]
    copy_image: String,
    /// Print the time of each log line.
    #[arg(long)]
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
        copy_image: IMAGE.to_owned(),
        ..UpArgs::default()
    };
    run(&args, context).await
}

/// For `coracle compose run`, whose standard output is that of its command.
pub async fn start_dependencies(
    context: &Context,
    services: Vec<String>,
) -> Result<(), anyhow::Error> {
    let args = UpArgs {
        create: CreateArgs {
            services,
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
    if !args.create.dry_run {
        restore::finish(&plan.deployed, &context.client.data_dir).await?;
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
        Err(error)
            if args.create.dry_run || !hidden_programs::may_refuse(&plan.deployed, &live) =>
        {
            eprintln!("Warning: {error}");
        }
        checked => checked?,
    }

    let updated = plan.dry_run(&changes.objects).await?;
    let up = Up {
        args,
        plan: &plan,
        changes,
        live: &live,
        updated,
    };
    if args.create.pull.as_deref() == Some("never") {
        up.check_images().await?;
    }
    plan.warn_of_uncopied_data()?;
    if plan.binds.pending.is_none() {
        warn(&moved_mounts::warnings(&live, &up.changes.wanted));
    }
    if args.create.dry_run {
        up.print_changes();
        return Ok(ExitCode::SUCCESS);
    }

    let began = clock::now();
    // After a failure, some services may run with their new mounts.
    let applied = Box::pin(up.apply()).await;
    let node = plan.node().unwrap_or_default();
    applied.and(backups::record(&plan.deployed, node, plan.binds.direct.clone()).await)?;
    if purpose == Purpose::Run {
        wait::until(&plan.deployed, &up.changes.names, Goal::Started).await?;
        return Ok(ExitCode::SUCCESS);
    }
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
    plan: &'a Plan,
    changes: Changes<'a>,
    live: &'a [Workload],
    /// The Deployments that replace their pods by themselves.
    updated: BTreeSet<String>,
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
            None => workload
                .services()
                .any(|service| model.field(["services", service, "pull_policy"]) == "always"),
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
                Some(_) if self.updated.contains(wanted.name()) || self.is_forced(wanted) => {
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

    async fn apply(&self) -> Result<(), anyhow::Error> {
        let Up { plan, changes, .. } = self;
        let deployed = &plan.deployed;
        if plan.nodes.is_some() {
            prefetch(&deployed.session, &changes.wanted, self.live).await?;
        }
        plan.convert_claim(&self.args.copy_image).await?;
        plan.create_claim().await?;
        let pulled = self.pull().await?;

        // Removals come first, because they free ports and names.
        let removed = self.removed();
        lifecycle::remove(deployed, &removed, None).await?;
        plan.binds.move_data(deployed, plan.node()).await?;
        let others = self
            .live
            .iter()
            .filter(|workload| !changes.names.contains(&workload.name()));
        let is_whole = others.count() == removed.len();
        deployed
            .prune(|kind, object| changes.is_unused(kind, object, is_whole))
            .await?;

        for object in &changes.objects {
            if !holds_data(object) && !is_deployment(object) {
                plan.apply(object.clone()).await?;
            }
        }

        // Dependencies come first, or their old pods would count for the new dependants.
        let live = deployed.workloads().await?;
        let mut replaced: Vec<&String> = Vec::new();
        for wanted in dependants_first(&changes.wanted)
            .into_iter()
            .rev()
            .flatten()
        {
            let name = wanted.name();
            let live = live.iter().find(|live| live.name() == name);
            let is_updated = self.updated.contains(name);
            let is_recreated = self.is_forced(wanted) || pulled.contains(name);
            let follows = wanted.services().any(|service| {
                replaced
                    .iter()
                    .any(|other| restarts_with(&plan.project, service, other))
            });

            let stays = live.filter(|_| !is_updated && !is_recreated);
            if self.args.no_start {
                self.create(wanted, stays).await?;
            } else {
                plan.apply(wanted.deployment.clone()).await?;
            }
            match live {
                Some(live) if is_recreated && !is_updated => {
                    lifecycle::recreate(deployed, live).await?;
                }
                Some(live) if !is_updated && !self.args.no_start => {
                    lifecycle::start_again(deployed, live, |state| {
                        follows && state.has_started() || state.is_stuck()
                    })
                    .await?;
                }
                _ => {}
            }
            if live.is_some() && stays.is_none() {
                replaced.extend(wanted.services());
            }
        }
        Ok(())
    }

    /// Applies a Deployment without replicas, unless it `stays` as it is.
    async fn create(
        &self,
        wanted: &Workload,
        stays: Option<&Workload>,
    ) -> Result<(), anyhow::Error> {
        if stays.is_some() {
            return Ok(());
        }
        let mut deployment = wanted.deployment.clone();
        deployment.set(["spec", "replicas"], 0);
        deployment.set(
            ["metadata", "annotations", STOPPED_REPLICAS],
            wanted.replicas().to_string(),
        );
        deployment.set(["metadata", "annotations", CREATED], "true");
        self.plan.apply(deployment).await?;
        wait::report(&wanted.title(), "Created");
        Ok(())
    }

    /// Returns the Deployments whose images have changed, now or by `coracle compose pull`.
    async fn pull(&self) -> Result<BTreeSet<String>, anyhow::Error> {
        let deployed = &self.plan.deployed;
        let mut pulled = pull::pulled_images(deployed);
        let is_pulled = |workload: &Workload| {
            workload
                .containers
                .iter()
                .any(|container| pulled.contains(text(&container.spec, "/image")))
        };
        let deployments = |is_due: &dyn Fn(&Workload) -> bool| -> Vec<Value> {
            let due = self.selected().filter(|workload| is_due(workload));
            due.map(|workload| workload.deployment.clone()).collect()
        };
        let pulling = deployments(&|workload| self.pulls(workload));
        let updating = deployments(&|workload| self.pulls(workload) || is_pulled(workload));
        if updating.is_empty() {
            return Ok(BTreeSet::new());
        }
        let changed =
            pull::update(&deployed.session, &updating, &pulling, self.plan.node()).await?;

        // A service that this command leaves out may have the same image.
        let others = self
            .live
            .iter()
            .filter(|workload| !self.changes.names.contains(&workload.name()));
        let waiting: Vec<&str> = others
            .flat_map(|workload| &workload.containers)
            .map(|container| text(&container.spec, "/image"))
            .collect();
        let before = pulled.len();
        pulled.retain(|reference| waiting.contains(&reference.as_str()));
        if pulled.len() < before {
            pull::note_pulled(deployed, &pulled).await?;
        }
        Ok(changed)
    }

    /// For `--pull never`. It stays out of the objects, where it would replace all pods and hold in a failover too.
    async fn check_images(&self) -> Result<(), anyhow::Error> {
        let session = &self.plan.deployed.session;
        let node = pull::project_node(session, &self.changes.objects, self.plan.node()).await?;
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
            ports::print_addresses(deployed, &self.changes.names).await
        });

        match self.args.wait_timeout {
            0 => start.await?,
            seconds => {
                let result = tokio::time::timeout(Duration::from_secs(seconds), start)
                    .await
                    .ok();
                result.with_context(|| {
                    format!(
                        "the services are not ready after {seconds} s: see `coracle compose ps -a`"
                    )
                })??;
            }
        }
        if let (Some(nodes), None) = (&self.plan.nodes, &self.plan.translation.node)
            && let Err(error) = prefetch::for_failover(deployed, nodes).await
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
        let attached =
            futures::future::try_join(self.await_start(), logs.follow(&plan.deployed, after));
        tokio::select! {
            result = attached => return result.map(|_| ExitCode::SUCCESS),
            () = signals.wait() => eprintln!("Stopping; press Ctrl-C again to stop waiting."),
        }

        let workloads = plan.deployed.select(&services).await?;
        tokio::select! {
            result = lifecycle::scale_down(&plan.deployed, &workloads, None) => result?,
            () = signals.wait() => eprintln!("Some services may still run: `coracle compose stop` stops them."),
        }
        Ok(ExitCode::from(INTERRUPTED))
    }
}
