//! `coracle compose pause` and `unpause`: the node freezes and thaws the containers' cgroups.

use super::context::{Context, is_enabled};
use super::deployed::{Deployed, name_of};
use super::lifecycle::ServiceArgs;
use super::wait;
use crate::volume::job::POLL;
use anyhow::{bail, ensure};
use coracle_applications::restart::control;
use coracle_applications::workload::{Container, State};
use coracle_kubectl::Outcome;
use coracle_records::compose_control::exec::PAUSE;
use std::process::ExitCode;
use std::time::{Duration, Instant};

/// For the node to report the new state, which the next command reads.
const REPORT_TIMEOUT: Duration = Duration::from_secs(30);

/// `wanted` is [`State::Paused`] or [`State::Running`].
pub async fn run(args: &ServiceArgs, wanted: State, context: &Context) -> Outcome {
    let deployed = context.connect().await?;
    let mut containers = deployed.containers(&args.services).await?;
    containers.retain(|container| {
        let is_enabled = |file| is_enabled(file, &container.service);
        let is_meant = !args.services.is_empty() || deployed.file.as_ref().is_none_or(is_enabled);
        is_meant && !container.state.has_ended()
    });

    // As under Docker, a container in the wrong state fails the command, and the others change anyway.
    let (before, done) = match wanted {
        State::Paused => (State::Running, "Paused"),
        _ => (State::Paused, "Unpaused"),
    };
    let (changing, others): (Vec<Container>, Vec<Container>) =
        (containers.into_iter()).partition(|container| container.state == before);

    for container in &changing {
        ensure!(
            control(
                &deployed,
                container,
                PAUSE,
                (wanted == State::Paused).into()
            )
            .await?,
            "{} has stopped meanwhile, or its node needs an upgrade for pauses",
            container.title()
        );
        wait::report(&container.title(), done);
    }
    await_reports(&deployed, &changing).await?;

    match others.first() {
        None => Ok(ExitCode::SUCCESS),
        Some(other) if other.state == State::Paused => bail!("{} is already paused", other.title()),
        Some(other) if wanted == State::Paused => bail!("{} is not running", other.title()),
        Some(other) => bail!("{} is not paused", other.title()),
    }
}

/// Returns when none of these containers has its former state.
pub async fn await_reports(
    deployed: &Deployed,
    changed: &[Container],
) -> Result<(), anyhow::Error> {
    let is_unchanged = |now: &Container| {
        changed.iter().any(|old| {
            (name_of(&old.pod), &old.name, old.state) == (name_of(&now.pod), &now.name, now.state)
        })
    };

    let began = Instant::now();
    while deployed.containers(&[]).await?.iter().any(is_unchanged) {
        ensure!(
            began.elapsed() < REPORT_TIMEOUT,
            "the node has not reported the change: see `coracle compose ps`"
        );
        tokio::time::sleep(POLL).await;
    }
    Ok(())
}
