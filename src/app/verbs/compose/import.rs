//! `coracle compose import`: copies local data into the project's claim.

use super::changes::workloads;
use super::claim_job::{self, NAME, Transfer};
use super::context::{Context, is_enabled, names_in};
use super::deployed::{Deployed, label, name_of};
use super::options::TranslateArgs;
use super::plan::{Plan, Purpose};
use crate::volume::job::DEPLOYMENT;
use anyhow::{Context as _, bail, ensure};
use coracle_applications::helper_pod::MOUNT_PATH;
use coracle_compose::names;
use coracle_compose::translate::{Storage, StorageSource, storage};
use coracle_kubectl::Outcome;
use coracle_object::json_fields::{integer, list, text};
use coracle_paths::posix;
use coracle_records::claim_helper::import::RECEIVE;
use coracle_records::compose::{CLAIM, anonymous_volume};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
pub struct ImportArgs {
    /// A local directory or file, such as `/var/lib/docker/volumes/NAME/_data`.
    source: PathBuf,
    /// A volume's name, a bind's source such as `./data`, or `SERVICE:/PATH` for a volume without a name.
    target: String,
    /// If the target has data, move that to the claim's directory `replaced`.
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    translate: TranslateArgs,
}

pub async fn run(args: &ImportArgs, context: &Context) -> Outcome {
    // Any service may pin the project, and so decide on which node the data must be.
    let project = context.load(&[])?;
    let services = names_in(&project, "services");
    let is_bind = project.system.is_explicit_path(&args.target);
    let plan = Plan::for_project(
        context,
        project,
        &services,
        &args.translate,
        Purpose::Import { is_bind },
    )
    .await?;
    let path = claim_path(&plan, &args.target)?;
    ensure!(
        is_bind || !args.source.is_file(),
        "a volume needs a directory, but {} is a file",
        args.source.display()
    );
    ensure!(
        !names::is_bind_path(&path) || is_mounted(&plan, &path)?,
        "no service mounts {0} from the project's claim: add `--claim-path {0}`",
        args.target
    );
    super::orders::end_deletions(&plan.deployed).await?;
    ensure_stopped(&plan.deployed).await?;
    args.source
        .metadata()
        .with_context(|| format!("cannot read {}", args.source.display()))?;

    // Otherwise the next `up` would set the imported data aside.
    if let Some((service, _)) = args.target.split_once(':').filter(|_| !is_bind) {
        let live = plan.deployed.workloads().await?;
        super::unnamed_volumes::renew_removed(&plan.deployed, &[service.to_owned()], &live).await?;
    }
    plan.create_claim().await?;
    // Until `up` has converted a local claim, its volume decides the node.
    let node = plan
        .translation
        .node
        .as_deref()
        .filter(|_| plan.conversion.is_none());
    let copied = copy(&plan.deployed, node, &args.source, &path, args.replace).await;
    copied.context("the import failed")?;
    println!("Imported. `coracle compose up -d` starts the project.");
    plan.print_storage().await?;
    Ok(ExitCode::SUCCESS)
}

/// Copies `source` to `path` in the claim.
pub async fn copy(
    deployed: &Deployed,
    node: Option<&str>,
    source: &Path,
    path: &str,
    replaces: bool,
) -> Result<(), anyhow::Error> {
    let transfer = Transfer::of_files(source, path)?;
    let replaces = replaces.to_string();
    let step = [RECEIVE, MOUNT_PATH, path, &replaces];
    let kept = claim_job::run_step(deployed, node, &step, transfer).await?;
    if !kept.is_empty() {
        println!("The previous data is kept in the claim as {kept}.");
    }
    Ok(())
}

/// The path in the claim of a volume's name, a bind's source, or `SERVICE:/PATH`.
pub fn claim_path(plan: &Plan, target: &str) -> Result<String, anyhow::Error> {
    let storage = storage(&plan.project, &plan.options)?;
    if plan.project.system.is_explicit_path(target) {
        let source = plan.project.resolve(target);
        return storage.iter().find_map(|mount| bind_path(mount, &source)).with_context(|| {
            format!("no bind at {target} lives in the project's claim: check the path, or add `--claim-path {target}`")
        });
    }

    let Some((service, path)) = target.split_once(':') else {
        let volume = storage.iter().find(|mount| {
            matches!(&mount.source, StorageSource::Volume { key, docker_name } if key == target || docker_name == target)
        });
        return volume.map(|mount| mount.claim_path.clone()).with_context(|| {
            format!("no service mounts a volume {target:?} of the claim: see `coracle compose config --volumes`, or write ./{target} for a bind")
        });
    };

    ensure!(
        is_enabled(&plan.project, service),
        "no such service: {service}"
    );
    let path = posix::clean(path);
    ensure!(
        path.starts_with('/') && path != "/",
        "{target} needs the absolute path of a volume in the container"
    );
    let mount = storage
        .iter()
        .find(|mount| mount.service == service && mount.target == path);
    match mount.map(|mount| &mount.source) {
        Some(StorageSource::Volume { key, .. }) => {
            bail!("{target} is a named volume: use the target {key}")
        }
        Some(StorageSource::Bind(source)) => {
            bail!("{target} is a bind: use the target {}", source.display())
        }
        Some(StorageSource::Anonymous) => {}
        None => eprintln!(
            "Warning: {service} gets the data only if its image declares the VOLUME {path}, and nothing else is mounted there."
        ),
    }
    Ok(anonymous_volume(
        &names::anonymous_directory(service),
        &path,
    ))
}

/// A small bind that no service can write to is mounted from a Secret.
fn is_mounted(plan: &Plan, path: &str) -> Result<bool, anyhow::Error> {
    Ok(workloads(&plan.translation.objects)?
        .iter()
        .flat_map(|workload| &workload.containers)
        .flat_map(|container| list(&container.spec, "/volumeMounts"))
        .filter(|mount| text(mount, "/name") == CLAIM)
        .map(|mount| text(mount, "/subPath"))
        .any(|mounted| posix::starts_with(mounted, path) || posix::starts_with(path, mounted)))
}

/// The place in the claim of `wanted`, if that is the bind's source, or lies below or above it.
fn bind_path(mount: &Storage, wanted: &Path) -> Option<String> {
    let StorageSource::Bind(source) = &mount.source else {
        return None;
    };
    if let Ok(below) = wanted.strip_prefix(source) {
        return Some(posix::join(
            &mount.claim_path,
            &posix::from_relative(below)?,
        ));
    }

    let suffix = format!(
        "/{}",
        posix::from_relative(source.strip_prefix(wanted).ok()?)?
    );
    mount.claim_path.strip_suffix(&suffix).map(str::to_owned)
}

/// Another import, or a service that starts during this one, waits for the claim's lock.
pub async fn ensure_stopped(deployed: &Deployed) -> Result<(), anyhow::Error> {
    let deployments = deployed.list(DEPLOYMENT).await?;
    ensure!(
        deployments
            .iter()
            .all(|deployment| integer(deployment, "/spec/replicas") == 0),
        "project {0} is running: run `coracle compose -p {0} stop` first",
        deployed.name
    );

    for pod in deployed.claim_users().await? {
        ensure!(
            label(&pod, "app") == NAME,
            "pod {} still uses the project's claim: try again when it has ended",
            name_of(&pod)
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_may_lie_below_or_above_a_bind() {
        let mount = Storage {
            service: "db".into(),
            target: "/db".into(),
            claim_path: "project/data/db".into(),
            source: StorageSource::Bind("/srv/project/data/db".into()),
        };
        for (wanted, expected) in [
            ("/srv/project/data/db", Some("project/data/db")),
            ("/srv/project/data/db/a", Some("project/data/db/a")),
            ("/srv/project/data", Some("project/data")),
            ("/srv/project/data/db2", None),
            ("/srv", None),
        ] {
            assert_eq!(
                bind_path(&mount, Path::new(wanted)).as_deref(),
                expected,
                "{wanted}"
            );
        }
    }
}
