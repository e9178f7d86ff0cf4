//! `coracle compose stop`, `start`, `restart` and `kill`.

use super::context::{Context, names_in};
use super::deployed::Deployed;
use super::edited_files::EditedFilesArgs;
use super::orders::{self, carry_out};
use super::{pause, restore, wait};
use crate::operation;
use anyhow::ensure;
use coracle_applications::restart::control;
use coracle_applications::wait::Goal;
use coracle_applications::workload::{State, Workload};
use coracle_kubectl::Outcome;
use coracle_orders::application::{Compose, Order, Verb};
use coracle_records::compose_control::exec::SIGNAL;
use nix::sys::signal::Signal;
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
pub struct ServiceArgs {
    /// Default: all services of the enabled profiles.
    #[arg(value_name = "SERVICE")]
    pub services: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub struct StopArgs {
    #[command(flatten)]
    pub selection: ServiceArgs,
    /// Kill the containers after this time, at least 1, instead of their `stop_grace_period`.
    #[arg(short, long, value_name = "SECONDS")]
    pub timeout: Option<u32>,
}

impl StopArgs {
    fn order(&self, deployed: &Deployed, verb: Verb) -> Order {
        Order {
            grace_seconds: self.timeout,
            ..orders::order(deployed, verb, &self.selection.services, Compose::default())
        }
    }
}

#[derive(Debug, clap::Args)]
pub struct StartArgs {
    #[command(flatten)]
    selection: ServiceArgs,
    /// Return when the services are healthy.
    #[arg(long)]
    wait: bool,
    /// With --wait, fail if they need longer than this to become healthy; 0 means no limit.
    #[arg(long, value_name = "SECONDS", default_value_t = 0)]
    wait_timeout: u64,
    #[command(flatten)]
    edited_files: EditedFilesArgs,
}

#[derive(Debug, clap::Args)]
pub struct RestartArgs {
    #[command(flatten)]
    stop: StopArgs,
    /// Do not restart the services that depend on these with `restart: true`.
    #[arg(long)]
    no_deps: bool,
    #[command(flatten)]
    edited_files: EditedFilesArgs,
}

#[derive(Debug, clap::Args)]
pub struct KillArgs {
    #[command(flatten)]
    selection: ServiceArgs,
    /// A name such as HUP, or a number. After KILL the service stays stopped.
    #[arg(short, long, default_value = "KILL", value_parser = parse_signal)]
    signal: i32,
    /// Include the services that are no longer in the file.
    #[arg(long)]
    remove_orphans: bool,
}

fn parse_signal(text: &str) -> Result<i32, &'static str> {
    let name = text.to_uppercase();
    let named = format!("SIG{}", name.trim_start_matches("SIG")).parse::<Signal>();
    let number = named.map(|signal| signal as i32).ok().or(text.parse().ok());
    number
        .filter(|number| (1..=64).contains(number))
        .ok_or("expected a signal such as HUP, or its number")
}

pub async fn stop(args: &StopArgs, context: &Context) -> Outcome {
    let deployed = context.connect().await?;
    deployed.ensure_exists()?;
    carry_out(&deployed, args.order(&deployed, Verb::Stop)).await?;
    Ok(ExitCode::SUCCESS)
}

pub async fn start(args: &StartArgs, context: &Context) -> Outcome {
    let deployed = context.connect().await?;
    let services = &args.selection.services;
    let order = orders::order(&deployed, Verb::Start, services, Compose::default());
    let started = start_with(order, &deployed, &args.edited_files, context).await?;

    if args.wait {
        let workloads = deployed.select(services).await?;
        let names: Vec<&str> = workloads.iter().map(Workload::name).collect();
        let healthy = wait::until(&deployed, &names, Goal::Healthy);
        wait::at_most(&deployed, args.wait_timeout, healthy).await?;
    }
    Ok(started)
}

pub async fn restart(args: &RestartArgs, context: &Context) -> Outcome {
    let deployed = context.connect().await?;
    let mut order = args.stop.order(&deployed, Verb::Restart);
    let file = order
        .compose
        .as_mut()
        .and_then(|compose| compose.file.as_mut());
    if let Some(file) = file.filter(|_| args.no_deps) {
        file.restarts_with.clear();
    }
    start_with(order, &deployed, &args.edited_files, context).await
}

async fn start_with(
    order: Order,
    deployed: &Deployed,
    edited_files: &EditedFilesArgs,
    context: &Context,
) -> Outcome {
    deployed.ensure_changeable().await?;
    restore::finish(deployed, &context.client.data_dir).await?;

    let previewed = operation::preview(&deployed.session, order.into()).await?;
    let starting = deployed.named(&previewed.preview.changes).await?;
    edited_files
        .confirm(context, deployed, &Vec::from_iter(&starting))
        .await?;
    previewed.submit().await?;
    Ok(ExitCode::SUCCESS)
}

pub async fn kill(args: &KillArgs, context: &Context) -> Outcome {
    let deployed = context.connect().await?;
    let mut named = args.selection.services.clone();
    if let Some(file) = deployed.file.as_ref().filter(|_| args.remove_orphans) {
        let orphans = deployed.orphans(file).await?;
        if named.is_empty() && !orphans.is_empty() {
            named = names_in(file, "services");
        }
        named.extend(orphans);
    }
    let named = &named;

    if args.signal == Signal::SIGKILL as i32 {
        deployed.ensure_exists()?;
        let order = orders::order(&deployed, Verb::Kill, named, Compose::default());
        carry_out(&deployed, order).await?;
        return Ok(ExitCode::SUCCESS);
    }

    let mut running = deployed.containers(named).await?;
    running.retain(|container| matches!(container.state, State::Running | State::Paused));
    ensure!(
        !running.is_empty(),
        "no container is running, so no signal was sent"
    );
    for service in &args.selection.services {
        ensure!(
            running
                .iter()
                .any(|container| container.service == *service),
            "service {service} is not running, so no signal was sent"
        );
    }

    for container in &running {
        ensure!(
            control(&deployed, container, SIGNAL, args.signal.into()).await?,
            "service {} is not running, so no signal was sent",
            container.service
        );
        wait::report(&container.title(), "Signalled");
    }

    // A signal ends a pause.
    running.retain(|container| container.state == State::Paused);
    pause::await_reports(&deployed, &running).await?;
    Ok(ExitCode::SUCCESS)
}
