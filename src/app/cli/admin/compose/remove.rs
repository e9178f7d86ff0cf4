//! `coracle compose rm`: removes the services whose containers have ended.

use super::claim_job::{self, MOUNT_PATH, Transfer};
use super::containers::Workload;
use super::context::Context;
use super::deployed::annotation;
use super::lifecycle::{self, ServiceArgs};
use anyhow::ensure;
use coracle_compose::names::anonymous_directory;
use coracle_kubectl::Outcome;
use coracle_kubelet::compose_claim::down::DELETE_VOLUMES;
use coracle_object::json_fields::{Fields, list, text};
use coracle_records::compose_volumes::{VOLUMES_FROM, VolumesFrom};
use std::collections::BTreeMap;
use std::path::Path;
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
    let paths: Vec<String> = services()
        .map(|service| anonymous_directory(service))
        .collect();
    if args.volumes {
        for other in deployed.workloads().await? {
            let stays = removed
                .iter()
                .all(|workload| workload.name() != other.name());
            ensure!(
                !stays || !mounts_any(&other, &paths)?,
                "service {} has the same volumes through `volumes_from`: name it too, or leave out --volumes",
                other.title()
            );
        }
    }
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
        let mut step = vec![DELETE_VOLUMES, MOUNT_PATH];
        step.extend(paths.iter().map(String::as_str));
        claim_job::run_step(&deployed, None, &step, Transfer::None).await?;
    }
    Ok(ExitCode::SUCCESS)
}

fn mounts_any(workload: &Workload, directories: &[String]) -> Result<bool, serde_json::Error> {
    let template = workload.deployment.field(["spec", "template"]);
    let inherited: BTreeMap<String, Vec<VolumesFrom>> =
        serde_json::from_str(annotation(template, VOLUMES_FROM).unwrap_or("{}"))?;
    let inherited = inherited
        .values()
        .flatten()
        .map(|from| from.directory.as_str());

    let containers = list(template, "/spec/initContainers")
        .iter()
        .chain(list(template, "/spec/containers"));
    let listed = containers
        .flat_map(|container| list(container, "/volumeMounts"))
        .map(|mount| text(mount, "/subPath"));
    Ok(listed.chain(inherited).any(|path| {
        directories
            .iter()
            .any(|directory| Path::new(path).starts_with(directory))
    }))
}
