//! `coracle compose up`: checks a project, applies it, and waits until its services have started.

mod apply;
mod args;
mod attach;
mod imports;

pub use args::{CreateArgs, PULL_POLICIES, ScaleArgs, UpArgs};

use super::changes::{Changes, is_deployment};
use super::context::{Context, names_in, warn};
use super::deployed::{is_selected, label};
use super::node_images::{self, ensure_image};
use super::options::TranslateArgs;
use super::plan::{Plan, Purpose};
use super::{backups, hidden_programs, orders, ports, restore, wait};
use crate::{confirm, operation};
use anyhow::ensure;
use coracle_applications::images::{Present, project_node};
use coracle_applications::wait::Goal;
use coracle_applications::workload::Workload;
use coracle_compose::Project;
use coracle_compose::names::is_bind_path;
use coracle_compose::plan::Survey;
use coracle_compose::plan::losses::{self, Loss, Place};
use coracle_compose::translate::BindMode;
use coracle_kubectl::Outcome;
use coracle_manifests::compose::node_check::covered_files;
use coracle_object::clock;
use coracle_object::json_fields::{Fields, FieldsMut, text};
use coracle_orders::application::{Order, Verb};
use coracle_records::compose::SERVICE;
use std::process::ExitCode;

/// The exit code of a program that SIGINT has ended.
pub const INTERRUPTED: u8 = 130;
/// How the person answers a question of `coracle compose run`.
pub const YES_OF_UP: &str = "`coracle compose up --yes`";

pub async fn create(create: CreateArgs, context: &Context) -> Outcome {
    let args = UpArgs {
        create,
        no_start: true,
        ..UpArgs::default()
    };
    run(&args, context).await
}

pub async fn scale(args: ScaleArgs, context: &Context) -> Outcome {
    let args = UpArgs {
        create: CreateArgs {
            services: args.counts.iter().map(|(name, _)| name.clone()).collect(),
            scale: args.counts,
            dry_run: args.dry_run,
            ..CreateArgs::default()
        },
        no_deps: args.no_deps,
        detach: true,
        ..UpArgs::default()
    };
    run(&args, context).await
}

/// For `coracle compose run`, whose standard output is that of its command.
pub async fn start_dependencies(
    context: &Context,
    services: Vec<String>,
    binds: Option<BindMode>,
    quiet_pull: bool,
) -> Result<(), anyhow::Error> {
    let args = UpArgs {
        create: CreateArgs {
            services,
            quiet_pull,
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
    args.create.build.check(&project, &selected)?;
    args.attach.check(&selected)?;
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
    let mut up = Up {
        args,
        purpose,
        plan: &plan,
        changes,
        live: &live,
        survey,
        outdated: Vec::new(),
        imports: Present::default(),
        hides_pulls: args.create.quiet_pull || !context.display.shows_pulls(),
    };
    if args.create.no_recreate {
        up.keep_containers()?;
    }
    if args.create.pull.as_deref() == Some("never") {
        up.check_images().await?;
    }
    up.imports = Box::pin(up.newer_imports()).await?;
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
    Box::pin(up.attach(began, context)).await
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
    /// The services that have changed, and that `--no-recreate` only starts.
    outdated: Vec<String>,
    /// The imported images that the services lack.
    imports: Present,
    hides_pulls: bool,
}

impl Up<'_> {
    fn selected(&self) -> impl Iterator<Item = &Workload> {
        let wanted = self.changes.wanted.iter();
        wanted.filter(|workload| self.changes.names.contains(&workload.name()))
    }

    fn removed(&self) -> Vec<&Workload> {
        [self.changes.replaced.as_slice(), &self.changes.orphans].concat()
    }

    /// As with Docker, the dependencies of named services have a flag of their own.
    fn is_forced(&self, workload: &Workload) -> bool {
        let create = &self.args.create;
        if workload
            .services()
            .any(|service| is_selected(&create.services, service))
        {
            create.force_recreate || self.args.renew_anon_volumes
        } else {
            self.args.always_recreate_deps && self.changes.names.contains(&workload.name())
        }
    }

    /// Whether `--no-recreate` leaves this Deployment's settings as they are.
    fn is_kept(&self, deployment: &str) -> bool {
        self.args.create.no_recreate && self.live.iter().any(|live| live.name() == deployment)
    }

    /// For `--no-recreate`: only new services are applied, and the number of containers of unchanged ones.
    fn keep_containers(&mut self) -> Result<(), anyhow::Error> {
        ensure!(
            self.plan.conversion.is_none()
                && self.plan.binds.pending.is_none()
                && self.changes.replaced.is_empty(),
            "this change needs new containers: leave out --no-recreate"
        );

        let changed = self
            .live
            .iter()
            .filter(|live| self.survey.replaces_pods_of(live.name()));
        self.outdated = changed.flat_map(Workload::services).cloned().collect();
        for (service, _) in &self.args.create.scale {
            ensure!(
                !self.outdated.contains(service),
                "service {service} has changed, and its containers cannot differ from each other: leave out --no-recreate or --scale"
            );
        }

        let mut applied = std::mem::take(&mut self.survey.wanted);
        applied.retain(|wanted| {
            let is_same_deployment = is_deployment(&wanted.object) && !wanted.has_new_template();
            is_same_deployment || !self.is_kept(label(&wanted.object, SERVICE))
        });
        self.survey.wanted = applied;
        Ok(())
    }

    /// Obeys `--timeout`.
    async fn stop(&self, workloads: &[Workload]) -> Result<(), anyhow::Error> {
        let deployed = &self.plan.deployed;
        let Some(order) = orders::for_workloads(deployed, Verb::Stop, workloads) else {
            return Ok(());
        };
        let order = Order {
            grace_seconds: self.args.timeout,
            ..order
        };
        orders::carry_out(deployed, order).await
    }

    fn pulls(&self, workload: &Workload) -> bool {
        let model = &self.plan.project.model;
        match self.args.create.pull.as_deref() {
            _ if self.is_kept(workload.name()) => false,
            Some("always") => true,
            Some("missing" | "never") => false,
            // The time of the last pull is not known, so an interval has always passed.
            _ => workload.services().any(|service| {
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
                    if self.survey.replaces_pods_of(wanted.name())
                        || self.is_forced(wanted)
                        || self.imports.outdated.contains(wanted.name()) =>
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

        if self.plan.deployed.namespace.is_none() && !operation::is_quiet() {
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
        if self.args.create.no_recreate {
            return Vec::new();
        }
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

        wait::at_most(deployed, self.args.wait_timeout, start).await?;
        if let (Some(nodes), None) = (&self.plan.nodes, &self.plan.translation.node)
            && let Err(error) = node_images::for_failover(deployed, nodes).await
        {
            eprintln!("Warning: a failover may have to wait for an image: {error:#}");
        }
        if operation::is_quiet() {
            return Ok(());
        }
        self.plan.print_storage().await
    }
}
