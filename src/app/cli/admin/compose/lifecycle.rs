//! `coracle compose stop` and `start`, and the steps that `up` and `down` share with them.

use super::containers::{State, Workload, dependants_first};
use super::context::{Context, is_enabled};
use super::deployed::{Deployed, annotation, is_selected, label, name_of};
use super::wait::{self, Goal};
use crate::admin::volume::job::{DEPLOYMENT, POD, POLL};
use anyhow::ensure;
use coracle_kubectl::Outcome;
use coracle_object::json_fields::integer;
use coracle_records::compose::{SERVICE, STOPPED_REPLICAS};
use serde_json::json;
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
pub struct ServiceArgs {
    /// Default: all services of the enabled profiles.
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

impl ServiceArgs {
    /// Without names, only the file's enabled services count: another profile may have one that restores a backup.
    fn covers(&self, deployed: &Deployed, workload: &Workload) -> bool {
        match &deployed.file {
            Some(file) if self.services.is_empty() => {
                workload.services().any(|service| is_enabled(file, service))
            }
            _ => true,
        }
    }
}

#[derive(Debug, clap::Args)]
pub struct StopArgs {
    #[command(flatten)]
    pub selection: ServiceArgs,
    /// Kill the containers after this time, at least 1, instead of their `stop_grace_period`.
    #[arg(short, long, value_name = "SECONDS")]
    timeout: Option<u32>,
}

pub async fn stop(args: &StopArgs, context: &Context) -> Outcome {
    let deployed = context.connect().await?;
    let mut workloads = select_to_stop(&deployed, &args.selection.services).await?;
    workloads.retain(|workload| args.selection.covers(&deployed, workload));
    ensure!(
        deployed.namespace.is_some(),
        "there is no project {}: see `coracle compose ls`",
        deployed.name
    );
    scale_down(&deployed, &workloads, args.timeout).await?;
    Ok(ExitCode::SUCCESS)
}

pub async fn start(args: &ServiceArgs, context: &Context) -> Outcome {
    let deployed = context.connect().await?;
    deployed.ensure_changeable().await?;
    let mut workloads = deployed.select(&args.services).await?;
    workloads.retain(|workload| args.covers(&deployed, workload));
    ensure!(
        !workloads.is_empty(),
        "there is nothing to start: run `coracle compose up`"
    );

    let all = deployed.workloads().await?;
    let mut names: Vec<&str> = workloads.iter().map(Workload::name).collect();
    let mut needed = Vec::new();
    for workload in dependants_first(&all).into_iter().flatten() {
        if names.contains(&workload.name()) {
            names.extend(workload.dependencies());
            needed.push(workload);
        }
    }

    for workload in needed.into_iter().rev() {
        if workload.replicas() == 0 {
            let before = annotation(&workload.deployment, STOPPED_REPLICAS)
                .and_then(|count| count.parse().ok());
            scale(&deployed, workload, before.unwrap_or(0)).await?;
        } else if workload
            .services()
            .any(|service| is_selected(&args.services, service))
        {
            replace_pods(&deployed, workload, State::is_stuck).await?;
        }
    }

    wait::until(&deployed, &names, Goal::Started).await?;
    Ok(ExitCode::SUCCESS)
}

/// Refuses to stop a service that was not named.
pub async fn select_to_stop(
    deployed: &Deployed,
    services: &[String],
) -> Result<Vec<Workload>, anyhow::Error> {
    deployed.ensure_changeable().await?;
    let workloads = deployed.select(services).await?;
    for workload in &workloads {
        ensure!(
            workload
                .services()
                .all(|service| is_selected(services, service)),
            "the services {} share a network and stop together: name them all",
            workload.title()
        );
    }
    Ok(workloads)
}

async fn scale(
    deployed: &Deployed,
    workload: &Workload,
    replicas: i64,
) -> Result<(), anyhow::Error> {
    let before = (replicas == 0).then(|| workload.replicas().to_string());
    let patch = json!({"metadata": {"annotations": {STOPPED_REPLICAS: before}}, "spec": {"replicas": replicas}});
    deployed
        .objects()
        .patch(DEPLOYMENT, workload.name(), &patch)
        .await?;
    Ok(())
}

/// Stops dependants before their dependencies, and returns when all pods are gone.
pub async fn scale_down<'a>(
    deployed: &Deployed,
    workloads: impl IntoIterator<Item = &'a Workload>,
    grace_seconds: Option<u32>,
) -> Result<(), anyhow::Error> {
    for wave in dependants_first(workloads) {
        for workload in &wave {
            // Only the first deletion can lengthen the grace period. A successor keeps its scheduling gate meanwhile.
            for pod in &workload.pods {
                let own = integer(pod, "/spec/terminationGracePeriodSeconds");
                if let Some(seconds) = grace_seconds.filter(|seconds| i64::from(*seconds) > own) {
                    deployed
                        .objects()
                        .discard_pod(name_of(pod), seconds)
                        .await?;
                }
            }
            if workload.replicas() > 0 {
                scale(deployed, workload, 0).await?;
            }
        }
        let names: Vec<&str> = wave.into_iter().map(Workload::name).collect();
        tokio::select! {
            result = wait::until(deployed, &names, Goal::Stopped) => result?,
            Err(error) = shorten_grace(deployed, &names, grace_seconds) => return Err(error),
        }
    }
    Ok(())
}

/// Keeps limiting the grace period of pods that are terminating. A pod that is deleted earlier would get a successor.
async fn shorten_grace(
    deployed: &Deployed,
    names: &[&str],
    seconds: Option<u32>,
) -> Result<(), anyhow::Error> {
    let Some(seconds) = seconds else {
        return Ok(());
    };
    loop {
        for pod in deployed.list(POD).await? {
            let grace = integer(&pod, "/metadata/deletionGracePeriodSeconds");
            if names.contains(&label(&pod, SERVICE)) && grace > i64::from(seconds.max(1)) {
                deployed
                    .objects()
                    .discard_pod(name_of(&pod), seconds)
                    .await?;
            }
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Stops workloads and deletes their objects.
pub async fn remove(
    deployed: &Deployed,
    workloads: &[&Workload],
    grace_seconds: Option<u32>,
) -> Result<(), anyhow::Error> {
    scale_down(deployed, workloads.iter().copied(), grace_seconds).await?;

    // The Deployments go last, so that a repeated command finds what an interrupted one has left.
    deployed
        .prune(|_, object| {
            workloads
                .iter()
                .any(|workload| workload.name() == label(object, SERVICE))
        })
        .await?;
    for workload in workloads {
        deployed
            .objects()
            .discard(DEPLOYMENT, workload.name())
            .await?;
        wait::report(&workload.title(), "Removed");
    }
    Ok(())
}

/// Deletes the pods with a container in such a state. Their successors start when they have ended.
pub async fn replace_pods(
    deployed: &Deployed,
    workload: &Workload,
    is_due: impl Fn(State) -> bool,
) -> Result<(), anyhow::Error> {
    if workload.pods.is_empty() {
        return Ok(());
    }
    for container in workload
        .containers
        .iter()
        .filter(|container| is_due(container.state))
    {
        deployed
            .objects()
            .discard(POD, name_of(&container.pod))
            .await?;
    }
    Ok(())
}
