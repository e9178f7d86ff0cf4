//! `coracle compose run`: runs a command once, in a new container with the settings of a service.

use super::changes::workloads;
use super::context::{Context, names_in, warn};
use super::deployed::{Deployed, SUPPORTING_KINDS, name_of};
use super::one_off::{OneOff, Settings};
use super::options::TranslateArgs;
use super::plan::{Plan, Purpose};
use super::refused_flags::RefusedFlags;
use super::remove::remove_orphans;
use super::up::{self, INTERRUPTED, YES_OF_UP};
use super::{build, hidden_programs, node_images, pull, restore, wait};
use crate::volume::job::{POD, POLL, owned_by};
use crate::{confirm, operation};
use anyhow::{Context as _, bail, ensure};
use clap::ArgAction;
use coracle_applications::images::project_node;
use coracle_applications::workload::{State, Workload};
use coracle_compose::translate::BindMode;
use coracle_compose::{LoadOptions, Memory, Project, names};
use coracle_host::signals::StopRequests;
use coracle_kubectl::Outcome;
use coracle_kubectl::remote::{SessionResult, attach_stdio, open};
use coracle_kubectl::verbs::exec::query;
use coracle_manifests::compose::node_check::check_one_off;
use coracle_object::json_fields::{Fields, FieldsMut, list, text};
use coracle_streaming::channel::V5;
use serde_json::{Value, json};
use std::io::IsTerminal;
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "they are Docker's flags")]
pub struct RunArgs {
    /// Remove the container when it has ended. Otherwise it stays until `down`.
    #[arg(long)]
    rm: bool,
    /// Print the container's name, and let it run.
    #[arg(short, long)]
    detach: bool,
    /// Allocate no terminal.
    #[arg(short = 'T', long, alias = "no-TTY")]
    no_tty: bool,
    /// Allocate a terminal also if the output is none.
    #[arg(short, long, conflicts_with = "no_tty")]
    tty: bool,
    /// Pass standard input to the command.
    #[arg(short, long, value_name = "BOOL", action = ArgAction::Set, num_args = 0..=1, require_equals = true)]
    #[arg(default_value = "true", default_missing_value = "true")]
    interactive: bool,
    /// Do not start the service's dependencies.
    #[arg(long)]
    no_deps: bool,
    /// Set a variable.
    #[arg(short, long, value_name = "NAME[=VALUE]")]
    env: Vec<String>,
    /// Run the command as this user.
    #[arg(short, long, value_name = "USER[:GROUP]")]
    user: Option<String>,
    /// Run the command in this directory.
    #[arg(short, long, value_name = "DIR")]
    workdir: Option<String>,
    /// Replace the image's entrypoint.
    #[arg(long, value_name = "COMMAND")]
    entrypoint: Option<String>,
    /// Also mount this volume of the file, or this path of the board.
    #[arg(short, long, value_name = "SOURCE:TARGET")]
    volume: Vec<String>,
    /// Publish this port.
    #[arg(
        short,
        long,
        value_name = "PORT:PORT",
        conflicts_with = "service_ports"
    )]
    publish: Vec<String>,
    /// Publish the service's ports.
    #[arg(short = 'P', long)]
    service_ports: bool,
    /// Let the service's names lead to this container too.
    #[arg(long)]
    use_aliases: bool,
    /// The name of the container's pod.
    #[arg(long)]
    name: Option<String>,
    /// As for `up`, if the project has no mode for its relative binds yet.
    #[arg(long, value_name = "MODE")]
    binds: Option<BindMode>,
    /// With `always`, update the image of a service that is not deployed. With `never`, fail if the node lacks it.
    #[arg(long, value_name = "POLICY", value_parser = up::PULL_POLICIES)]
    pull: Option<String>,
    /// Print no progress of pulls.
    #[arg(long)]
    quiet_pull: bool,
    /// Print no progress.
    #[arg(short, long)]
    quiet: bool,
    /// First remove the services that are no longer in the file.
    #[arg(long)]
    remove_orphans: bool,
    #[command(flatten)]
    build: build::BuildFlags,
    /// As those of the file, labels are not copied.
    #[arg(short = 'l', long = "label", hide = true)]
    _labels: Vec<String>,
    #[command(flatten)]
    _refused: RefusedFlags,
    /// The service, and a command with its arguments in place of its own.
    #[arg(value_names = ["SERVICE", "COMMAND"], required = true, num_args = 1.., trailing_var_arg = true)]
    words: Vec<String>,
}

impl RunArgs {
    fn has_terminal(&self) -> bool {
        let is_wanted = self.tty || (!self.no_tty && std::io::stdout().is_terminal());
        is_wanted && !self.detach && self.interactive && std::io::stdin().is_terminal()
    }

    /// The flags that have a short syntax, as the loader reads them from a file.
    fn parsed(&self, project: &Project) -> Result<Value, anyhow::Error> {
        let service = json!({"image": "x", "volumes": self.volume, "ports": self.publish, "entrypoint": self.entrypoint});
        let volumes: Value = names_in(project, "volumes")
            .into_iter()
            .map(|name| (name, Value::Null))
            .collect();
        let file = json!({"name": "flags", "services": {"run": service}, "volumes": volumes});

        let directory = std::env::current_dir()?;
        let files = Memory::default().with(
            directory.join("compose.yaml"),
            file.to_string().replace('$', "$$"),
        );
        let loaded = coracle_compose::load(
            &LoadOptions {
                working_directory: directory,
                ..LoadOptions::default()
            },
            &files,
        );
        Ok(loaded
            .context("cannot read --volume, --publish or --entrypoint")?
            .model
            .field(["services", "run"])
            .clone())
    }

    fn override_service(
        &self,
        project: &mut Project,
        name: &str,
        command: &[String],
    ) -> Result<(), anyhow::Error> {
        let parsed = self.parsed(project)?;
        let service = project.model.field_mut(["services", name]);
        service.set("scale", 1);
        service.set("stdin_open", !self.detach);
        service.set("tty", self.has_terminal() || self.tty);
        if !self.service_ports {
            service.set("ports", list(&parsed, "/ports"));
        }
        if self.entrypoint.is_some() {
            service.set("entrypoint", list(&parsed, "/entrypoint"));
        }
        if self.entrypoint.is_some() || !command.is_empty() {
            service.set("command", command);
        }
        for (key, value) in [("user", &self.user), ("working_dir", &self.workdir)] {
            if let Some(value) = value {
                service.set(key, value.as_str());
            }
        }

        for variable in &self.env {
            match variable.split_once('=') {
                Some((name, value)) => service.set(["environment", name], value),
                None => service.set(
                    ["environment", variable],
                    json!(std::env::var(variable).ok()),
                ),
            }
        }
        let added = list(&parsed, "/volumes");
        let kept = list(service, "/volumes").iter().filter(|old| {
            added
                .iter()
                .all(|new| new.field("target") != old.field("target"))
        });
        let volumes: Vec<Value> = kept.chain(added).cloned().collect();
        service.set("volumes", volumes);
        Ok(())
    }
}

pub async fn run(args: &RunArgs, context: &Context) -> Outcome {
    let (service, command) = args.words.split_first().context("name a service")?;
    ensure!(
        args.has_terminal() || !args.tty || args.detach,
        "standard input is not a terminal: leave out -t"
    );
    ensure!(
        !(args.rm && args.detach),
        "--rm with --detach is not supported: leave out --rm, and `down` removes the container; or leave out -d, and end the line with `&`"
    );
    if args.quiet {
        operation::set_quiet();
    }
    let (mut project, mut dependencies) = up::load_whole(context, std::slice::from_ref(service))?;
    dependencies.retain(|other| other == service || !args.no_deps);
    args.build.check(&project, &dependencies)?;
    if args.remove_orphans {
        remove_orphans(&context.connect().await?, &project).await?;
    }

    dependencies.retain(|other| other != service);
    if !dependencies.is_empty() {
        Box::pin(up::start_dependencies(
            context,
            dependencies,
            args.binds,
            args.quiet_pull,
        ))
        .await?;
    }

    args.override_service(&mut project, service, command)?;
    let plan = Plan::for_project(
        context,
        project,
        std::slice::from_ref(service),
        &TranslateArgs::with_binds(args.binds),
        Purpose::Run,
    )
    .await?;
    plan.ensure_not_left_out(std::slice::from_ref(service))?;
    let live = plan.deployed.workloads().await?;
    let left_behind = plan.data_left_behind(&live)?;
    if !left_behind.is_empty() {
        confirm::ask(&left_behind.join("\n"), YES_OF_UP)?;
    }

    let deployed = &plan.deployed;
    let deployment = names::object_name(service);
    let name = args.name.as_deref().map_or_else(
        || format!("{deployment:.36}-run-{:08x}", rand::random::<u32>()),
        names::object_name,
    );
    let settings = Settings {
        service,
        deployment: plan
            .translation
            .deployments
            .get(service)
            .unwrap_or(&deployment),
        name: &name,
        is_attached: !args.detach,
        awaits_dependencies: !args.no_deps,
        has_aliases: args.use_aliases,
    };
    let one_off = settings.convert(&plan.translation.objects)?;
    let planned = plan.translation.deployments.values().map(String::as_str);
    ensure!(
        planned
            .chain(live.iter().map(Workload::name))
            .all(|other| other != name),
        "{name} is the name of a service"
    );
    ensure!(
        deployed.objects().find(POD, &name).await?.is_none(),
        "a container named {name} exists already"
    );
    hidden_programs::check(&plan, &one_off.others, &[], &[]).await?;
    check_node(deployed, settings.deployment, &one_off).await?;
    super::orders::end_deletions(deployed).await?;
    restore::finish(deployed, &context.client.data_dir).await?;
    plan.create_claim().await?;
    let is_quiet = args.quiet_pull || !context.display.shows_pulls();
    obey_pull_policy(args, &plan, settings.deployment, &live, is_quiet).await?;
    eprint!("{}", plan.changed_settings()?.unwrap_or_default());

    let mut signals = StopRequests::new()?;
    let outcome = tokio::select! {
        outcome = Box::pin(start(args, deployed, &one_off)) => outcome,
        () = signals.wait() => Ok(None),
    };
    if args.rm || !matches!(outcome, Ok(Some(_))) {
        tokio::select! {
            removed = Box::pin(remove(deployed, &name)) => removed?,
            () = signals.wait() => bail!("interrupted before pod {name} was removed"),
        }
    }
    Ok(outcome?.unwrap_or(ExitCode::from(INTERRUPTED)))
}

async fn obey_pull_policy(
    args: &RunArgs,
    plan: &Plan,
    deployment: &str,
    live: &[Workload],
    is_quiet: bool,
) -> Result<(), anyhow::Error> {
    let deployed = &plan.deployed;
    let mut own = workloads(&plan.translation.objects)?;
    own.retain(|workload| workload.name() == deployment);
    let deployments: Vec<Value> = own
        .iter()
        .map(|workload| workload.deployment.clone())
        .collect();

    match args.pull.as_deref() {
        Some("always") => {
            // The project records one image for the service and its commands.
            ensure!(
                live.iter().all(|workload| workload.name() != deployment),
                "a command gets the image of its deployed service: leave out --pull, and run `coracle compose up -d --pull always` first"
            );
            pull::update(deployed, &deployments, &deployments, plan.node(), is_quiet).await?;
        }
        Some("never") => {
            let node = project_node(deployed.objects(), &deployments, plan.node()).await?;
            for container in own.iter().flat_map(|workload| &workload.containers) {
                node_images::ensure_image(
                    &deployed.session,
                    &node,
                    text(&container.spec, "/image"),
                )
                .await?;
            }
        }
        _ => {}
    }
    Ok(())
}

async fn check_node(
    deployed: &Deployed,
    deployment: &str,
    one_off: &OneOff,
) -> Result<(), anyhow::Error> {
    let findings = Box::pin(check_one_off(
        &deployed.session.client,
        deployment,
        &one_off.pod,
    ))
    .await?;
    warn(&findings.warnings);
    match findings.refused.first() {
        Some(refusal) => bail!("{refusal}"),
        None => Ok(()),
    }
}

async fn start(
    args: &RunArgs,
    deployed: &Deployed,
    one_off: &OneOff,
) -> Result<Option<ExitCode>, anyhow::Error> {
    let objects = deployed.objects();
    let kind_of = |object: &Value| {
        SUPPORTING_KINDS
            .iter()
            .find(|(name, _)| *name == text(object, "/kind"))
            .map(|(_, kind)| *kind)
    };
    let others = || {
        one_off
            .others
            .iter()
            .filter_map(|object| Some((kind_of(object)?, object)))
    };

    // The policy must hold before the pod starts, and can name its owner only afterwards.
    for (kind, object) in others() {
        objects.create(kind, object).await?;
    }
    let pod = objects.create(POD, &one_off.pod).await?;
    let ownership = json!({"metadata": {"ownerReferences": owned_by(&pod)}});
    for (kind, object) in others() {
        objects.patch(kind, name_of(object), &ownership).await?;
    }

    let name = name_of(&pod);
    let container = wait::until_one_off_starts(deployed, name).await?;
    if args.detach {
        println!("{name}");
        return Ok(Some(ExitCode::SUCCESS));
    }

    let has_terminal = args.has_terminal();
    let query = query(&[], &container.name, true, has_terminal);
    let socket = open(
        &deployed.session.client,
        &container.pod_path("attach"),
        &query,
        V5,
    )
    .await?;
    let ended = if args.interactive {
        attach_stdio(socket, true, has_terminal).await?
    } else {
        coracle_kubectl::remote::copy_streams(
            socket,
            Some(tokio::io::empty()),
            false,
            tokio::io::stdout(),
            tokio::io::stderr(),
        )
        .await?
    };
    if let SessionResult::Failure(message) = ended {
        bail!("{message}");
    }
    exit_code(deployed, name).await.map(Some)
}

async fn exit_code(deployed: &Deployed, name: &str) -> Result<ExitCode, anyhow::Error> {
    loop {
        let workload = Workload::of_one_off(deployed.objects().get(POD, name).await?)?;
        match workload.containers.first().map(|container| container.state) {
            Some(State::Exited(code)) => {
                return Ok(ExitCode::from(u8::try_from(code).unwrap_or(1)));
            }
            Some(State::Running) => tokio::time::sleep(POLL).await,
            _ => bail!("the command's exit code is unknown, because its pod or its node is gone"),
        }
    }
}

/// Does not wait for the pod.
async fn remove(deployed: &Deployed, name: &str) -> Result<(), anyhow::Error> {
    deployed.objects().discard(POD, name).await?;
    Ok(deployed
        .prune(|object| super::deployed::label(object, coracle_records::compose::SERVICE) == name)
        .await?)
}
