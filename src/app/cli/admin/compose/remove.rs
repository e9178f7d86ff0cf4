//! `coracle compose rm`: removes the services whose containers have ended.

use super::claim_job::{self, MOUNT_PATH, Transfer};
use super::containers::Workload;
use super::context::Context;
use super::lifecycle::{self, ServiceArgs};
use coracle_compose::names::anonymous_directory;
use coracle_kubectl::Outcome;
use coracle_kubelet::compose_claim::down::DELETE_VOLUMES;
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
pub struct RemoveArgs {
    #[command(flatten)]
    selection: ServiceArgs,
    /// Do not ask.
    #[arg(short, long)]
    force: bool,
    /// Also stop and remove services that run.
    #[arg(short, long)]
    stop: bool,
    /// Delete their volumes without a name.
    #[arg(short, long)]
    volumes: bool,
}

pub async fn run(args: &RemoveArgs, context: &Context) -> Outcome {
    let deployed = context.connect().await?;
    let workloads = args.selection.select_to_stop(&deployed).await?;
    let has_ended = |workload: &&Workload| {
        workload
            .containers
            .iter()
            .all(|container| container.state.has_ended())
    };
    let removed: Vec<&Workload> = workloads
        .iter()
        .filter(|workload| args.stop || has_ended(workload))
        .collect();
    if removed.is_empty() {
        eprintln!("No stopped containers.");
        return Ok(ExitCode::SUCCESS);
    }

    let services = || removed.iter().flat_map(|workload| workload.services());
    if !args.force {
        let volumes = if args.volumes {
            " with their volumes without a name"
        } else {
            ""
        };
        let warning = format!(
            "This removes {}{volumes}.",
            services().cloned().collect::<Vec<_>>().join(", ")
        );
        crate::admin::confirm::ask(&warning, "--force")?;
    }

    lifecycle::remove(&deployed, &removed, None).await?;
    if args.volumes {
        let paths: Vec<String> = services()
            .map(|service| anonymous_directory(service))
            .collect();
        let mut step = vec![DELETE_VOLUMES, MOUNT_PATH];
        step.extend(paths.iter().map(String::as_str));
        claim_job::run_step(&deployed, None, &step, Transfer::None).await?;
    }
    Ok(ExitCode::SUCCESS)
}
