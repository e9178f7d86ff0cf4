//! `coracle compose wait`, and the exit codes that a command passes on.

use super::context::Context;
use super::deployed::{is_selected, name_of};
use super::remove;
use crate::volume::job::POLL;
use anyhow::{Context as _, ensure};
use coracle_applications::workload::Container;
use coracle_kubectl::Outcome;
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
pub struct WaitArgs {
    /// The services to wait for.
    #[arg(value_name = "SERVICE", required = true)]
    services: Vec<String>,
    /// Then remove the project's services, as `down --remove-orphans` does.
    #[arg(long)]
    down_project: bool,
}

pub fn code_of(container: &Container) -> Result<u8, anyhow::Error> {
    let unknown = || format!("the exit code of {} is unknown", container.title());
    Ok(u8::try_from(container.exit_code().with_context(unknown)?).unwrap_or(1))
}

pub async fn wait(args: &WaitArgs, context: &Context) -> Outcome {
    let deployed = context.connect().await?;
    let has_exited =
        |container: &Container| container.state.has_ended() || container.exit_code().is_some();

    let containers = loop {
        let workloads = deployed.select(&args.services).await?;
        let is_settled = workloads.iter().all(|workload| workload.is_rolled_out());
        let mut containers: Vec<Container> = workloads
            .into_iter()
            .flat_map(|workload| workload.containers)
            .collect();
        containers.retain(|container| is_selected(&args.services, &container.service));

        ensure!(
            !containers.is_empty(),
            "no containers for project {}",
            deployed.name
        );
        if is_settled && containers.iter().all(has_exited) {
            break containers;
        }
        tokio::time::sleep(POLL).await;
    };

    let mut highest = 0;
    for container in &containers {
        let code = code_of(container)?;
        println!(
            "container {:?} exited with status code {code}",
            name_of(&container.pod)
        );
        highest = highest.max(code);
    }
    if args.down_project {
        let _ = remove::down(&remove::DownArgs::with_orphans(), context).await?;
    }
    Ok(ExitCode::from(highest))
}
