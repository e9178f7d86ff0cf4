//! `coracle compose import`: copies local data into the project's claim, through a Job with the built-in image.

use super::changes::workloads;
use super::context::{Context, is_enabled, names_in};
use super::deployed::{Deployed, label, name_of};
use super::options::{Remembered, TranslateArgs};
use super::plan::Plan;
use super::up::INTERRUPTED;
use crate::admin::volume::job::{DEPLOYMENT, JOB};
use anyhow::{Context as _, anyhow, bail, ensure};
use coracle_compose::files::clean;
use coracle_compose::names;
use coracle_compose::translate::{Storage, StorageSource, storage};
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::Session;
use coracle_kubectl::remote::{SessionResult, Target, copy_streams, open};
use coracle_kubectl::verbs::exec::query;
use coracle_kubelet::HELPER_VERB;
use coracle_kubelet::compose_claim::archive::Tree;
use coracle_kubelet::compose_claim::import::{RECEIVE, WAIT};
use coracle_object::json_fields::{integer, list, text};
use coracle_records::compose::{CLAIM, RUNS_COMPOSE, anonymous_volume};
use coracle_streaming::channel::V5;
use coracle_upgrade::cluster::BUILT_IN_IMAGE;
use indicatif::{HumanBytes, ProgressBar, ProgressStyle};
use serde_json::{Value, json};
use std::io::BufWriter;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use tokio_util::io::SyncIoBridge;

/// Of the Job, its label and its container.
const NAME: &str = "compose-import";
const PROGRAM: &str = "/coracle";
pub const MOUNT_PATH: &str = "/data";
/// Enough to create and format a replicated volume on SD cards.
const START_TIMEOUT_SECONDS: u64 = 300;
/// For a step without a tree, whose volume exists.
const MOUNT_TIMEOUT_SECONDS: u64 = 60;
const PIPE_BYTES: usize = 128 * 1024;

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
    let plan = Plan::for_project(context, project, &services, &args.translate).await?;
    let path = claim_path(&plan, args)?;
    ensure!(
        !names::is_bind_path(&path) || is_mounted(&plan, Path::new(&path))?,
        "no service mounts {0} from the project's claim: add `--claim-path {0}`",
        args.target
    );
    ensure_stopped(&plan.deployed).await?;
    let tree = Tree::scan(&args.source)?;

    plan.create_claim().await?;
    // Until `up` has converted a local claim, its volume decides the node.
    let node = plan
        .translation
        .node
        .as_deref()
        .filter(|_| plan.conversion.is_none());
    println!(
        "Copying {} in {} files to {path}.",
        HumanBytes(tree.bytes),
        tree.files
    );

    let replaces = args.replace.to_string();
    let step = [RECEIVE, MOUNT_PATH, &path, &replaces];
    let sent = run_step(&plan.deployed, node, &step, Some(tree.clone())).await;
    let kept = sent.context("the import failed")?;
    if tree.skipped > 0 {
        eprintln!(
            "Warning: {} sockets or devices were left out.",
            tree.skipped
        );
    }
    if !kept.is_empty() {
        println!("The previous data is kept in the claim as {kept}.");
    }
    println!("Imported. `coracle compose up -d` starts the project.");
    plan.print_storage().await?;
    Ok(ExitCode::SUCCESS)
}

/// Runs a step of the volume helper in a Job, and returns its output. A Job that has lost its client starts no step.
pub async fn run_step(
    deployed: &Deployed,
    node: Option<&str>,
    step: &[&str],
    tree: Option<Tree>,
) -> Result<String, anyhow::Error> {
    let words = [PROGRAM, HELPER_VERB]
        .into_iter()
        .chain(step.iter().copied());
    let command: Vec<String> = words.map(str::to_owned).collect();
    let objects = deployed.objects();
    let job = objects.create(JOB, &job(node)).await?;

    let sent = tokio::select! {
        sent = send(&deployed.session, name_of(&job), &command, tree) => sent,
        _ = tokio::signal::ctrl_c() => Err(anyhow!("interrupted")),
    };
    // Tokio keeps its handler, so Ctrl-C would no longer end the command.
    coracle_containment::spawn(async {
        if tokio::signal::ctrl_c().await.is_ok() {
            std::process::exit(INTERRUPTED.into());
        }
    });

    let removed = match &sent {
        Ok(_) => objects.delete(JOB, name_of(&job)).await,
        Err(_) => objects.discard(JOB, name_of(&job)).await,
    };
    if let Err(error) = removed {
        eprintln!(
            "Warning: job {} was not removed, and will end by itself: {error}",
            name_of(&job)
        );
    }
    sent
}

fn claim_path(plan: &Plan, args: &ImportArgs) -> Result<String, anyhow::Error> {
    let target = args.target.as_str();
    let flags = Remembered::read(&plan.deployed)?.with(&args.translate, &plan.project);
    let storage = storage(&plan.project, &flags.options(&args.translate))?;
    if target.starts_with(['.', '/']) {
        let source = clean(&plan.project.directory.join(target));
        return storage.iter().find_map(|mount| bind_path(mount, &source)).with_context(|| {
            format!("no bind at {target} lives in the project's claim: check the path, or add `--claim-path {target}`")
        });
    }

    ensure!(
        !args.source.is_file(),
        "a volume needs a directory, but {} is a file",
        args.source.display()
    );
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
    let path = clean(Path::new(path)).to_string_lossy().into_owned();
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
fn is_mounted(plan: &Plan, path: &Path) -> Result<bool, anyhow::Error> {
    Ok(workloads(&plan.translation.objects)?
        .iter()
        .flat_map(|workload| &workload.containers)
        .flat_map(|container| list(&container.spec, "/volumeMounts"))
        .filter(|mount| text(mount, "/name") == CLAIM)
        .map(|mount| Path::new(text(mount, "/subPath")))
        .any(|mounted| mounted.starts_with(path) || path.starts_with(mounted)))
}

/// The place in the claim of `wanted`, if that is the bind's source, or lies below or above it.
fn bind_path(mount: &Storage, wanted: &Path) -> Option<String> {
    let StorageSource::Bind(source) = &mount.source else {
        return None;
    };
    if let Ok(below) = wanted.strip_prefix(source) {
        let path = format!("{}/{}", mount.claim_path, below.display());
        return Some(path.trim_end_matches('/').to_owned());
    }

    let suffix = format!("/{}", source.strip_prefix(wanted).ok()?.display());
    mount.claim_path.strip_suffix(&suffix).map(str::to_owned)
}

/// Another import, or a service that starts during this one, waits for the claim's lock.
async fn ensure_stopped(deployed: &Deployed) -> Result<(), anyhow::Error> {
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

fn job(node: Option<&str>) -> Value {
    let affinity = node.map(|node| {
        let term = json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]});
        json!({"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}})
    });
    let pod = json!({
        "restartPolicy": "Never",
        "terminationGracePeriodSeconds": 1,
        "automountServiceAccountToken": false,
        "nodeSelector": {RUNS_COMPOSE: "true"},
        "affinity": affinity,
        "volumes": [{"name": CLAIM, "persistentVolumeClaim": {"claimName": CLAIM}}],
        "containers": [{
            "name": NAME,
            "image": BUILT_IN_IMAGE,
            "imagePullPolicy": "Never",
            "command": [PROGRAM, HELPER_VERB, WAIT, MOUNT_PATH],
            "volumeMounts": [{"name": CLAIM, "mountPath": MOUNT_PATH}],
        }],
    });
    json!({
        "apiVersion": "batch/v1",
        "kind": "Job",
        "metadata": {"generateName": format!("{NAME}-")},
        "spec": {
            "backoffLimit": 0,
            "ttlSecondsAfterFinished": 0,
            "template": {"metadata": {"labels": {"app": NAME}}, "spec": pod},
        },
    })
}

/// Streams the tree to `command` in the Job's pod, and returns its output.
async fn send(
    session: &Session,
    job: &str,
    command: &[String],
    tree: Option<Tree>,
) -> Result<String, anyhow::Error> {
    let seconds = if tree.is_some() {
        START_TIMEOUT_SECONDS
    } else {
        MOUNT_TIMEOUT_SECONDS
    };
    let pod = Target::find(session, &format!("job/{job}"), seconds).await?;
    let query = query(command, NAME, true, false);
    let socket = open(&session.client, &pod.path("exec"), &query, V5).await?;

    let style = ProgressStyle::with_template("{wide_bar} {bytes} of {total_bytes}")?;
    let bar = tree.as_ref().map_or_else(ProgressBar::hidden, |tree| {
        ProgressBar::new(tree.bytes).with_style(style)
    });
    let (mut reading, writing) = tokio::io::duplex(PIPE_BYTES);
    let writing = BufWriter::with_capacity(PIPE_BYTES, bar.wrap_write(SyncIoBridge::new(writing)));
    let packing = tokio::task::spawn_blocking(move || tree.map(|tree| tree.pack(writing)));

    let mut output = Vec::new();
    let mut errors = Vec::new();
    // The pipe stays open, so packing fails only for reasons of its own.
    let copying = copy_streams(socket, Some(&mut reading), false, &mut output, &mut errors);
    let ended = tokio::select! {
        biased;
        Ok(Some(Err(error))) = packing => Err(error.into()),
        ended = copying => ended,
    };
    bar.finish_and_clear();

    match ended? {
        SessionResult::Success => Ok(String::from_utf8_lossy(&output).into_owned()),
        SessionResult::Exit(code) if errors.is_empty() => {
            bail!("pod {} ended with exit code {code}", pod.name)
        }
        SessionResult::Exit(_) => bail!("{}", String::from_utf8_lossy(&errors)),
        SessionResult::Failure(message) => bail!("{message}"),
    }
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
