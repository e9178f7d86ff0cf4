//! Runs steps of the volume helper on a project's claim, in a Job with the built-in image.

use super::deployed::{Deployed, name_of};
use super::up::INTERRUPTED;
use crate::admin::volume::job::JOB;
use anyhow::{anyhow, bail, ensure};
use coracle_kubectl::connect::Session;
use coracle_kubectl::remote::{SessionResult, Socket, Target, copy_streams, open};
use coracle_kubectl::verbs::exec::query;
use coracle_kubelet::HELPER_VERB;
use coracle_kubelet::compose_claim::archive::{self, Tree};
use coracle_kubelet::compose_claim::import::WAIT;
use coracle_records::compose::{CLAIM, RUNS_COMPOSE};
use coracle_streaming::channel::V5;
use coracle_upgrade::cluster::BUILT_IN_IMAGE;
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::{Value, json};
use std::io::BufWriter;
use std::path::PathBuf;
use tokio_util::io::SyncIoBridge;

/// Of the Job, its label and its container.
pub const NAME: &str = "compose-import";
const PROGRAM: &str = "/coracle";
pub const MOUNT_PATH: &str = "/data";
/// Enough to create and format a replicated volume on SD cards.
const START_TIMEOUT_SECONDS: u64 = 300;
/// For a step without a tree, whose volume exists.
const MOUNT_TIMEOUT_SECONDS: u64 = 60;
const PIPE_BYTES: usize = 128 * 1024;

pub enum Transfer {
    None,
    /// The step reads this tree from its input.
    Send(Tree),
    /// The step's output is a tree or nothing, which is unpacked in this directory.
    Receive(PathBuf),
}

/// Runs a step of the volume helper in a Job, and returns its output. A Job that has lost its client starts no step.
pub async fn run_step(
    deployed: &Deployed,
    node: Option<&str>,
    step: &[&str],
    transfer: Transfer,
) -> Result<String, anyhow::Error> {
    let words = [PROGRAM, HELPER_VERB]
        .into_iter()
        .chain(step.iter().copied());
    let command: Vec<String> = words.map(str::to_owned).collect();
    let objects = deployed.objects();
    let job = objects.create(JOB, &job(node)).await?;

    let sent = tokio::select! {
        sent = exec(&deployed.session, name_of(&job), &command, transfer) => sent,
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

/// Runs `command` in the Job's pod, and returns its output.
async fn exec(
    session: &Session,
    job: &str,
    command: &[String],
    transfer: Transfer,
) -> Result<String, anyhow::Error> {
    let seconds = match transfer {
        Transfer::Send(_) => START_TIMEOUT_SECONDS,
        _ => MOUNT_TIMEOUT_SECONDS,
    };
    let pod = Target::find(session, &format!("job/{job}"), seconds).await?;
    let query = query(command, NAME, true, false);
    let socket = open(&session.client, &pod.path("exec"), &query, V5).await?;

    let (mut output, mut errors) = (Vec::new(), Vec::new());
    let ended = match transfer {
        Transfer::None => {
            copy_streams(
                socket,
                Some(tokio::io::empty()),
                false,
                &mut output,
                &mut errors,
            )
            .await
        }
        Transfer::Send(tree) => send(socket, tree, &mut output, &mut errors).await,
        Transfer::Receive(directory) => receive(socket, directory, &mut errors).await,
    };
    match ended? {
        SessionResult::Success => Ok(String::from_utf8_lossy(&output).into_owned()),
        SessionResult::Exit(code) if errors.is_empty() => {
            bail!("pod {} ended with exit code {code}", pod.name)
        }
        SessionResult::Exit(_) => bail!("{}", String::from_utf8_lossy(&errors)),
        SessionResult::Failure(message) => bail!("{message}"),
    }
}

async fn send(
    socket: Socket,
    tree: Tree,
    output: &mut Vec<u8>,
    errors: &mut Vec<u8>,
) -> Result<SessionResult, anyhow::Error> {
    let style = ProgressStyle::with_template("{wide_bar} {bytes} of {total_bytes}")?;
    let bar = ProgressBar::new(tree.bytes).with_style(style);
    let (mut reading, writing) = tokio::io::duplex(PIPE_BYTES);
    let writing = BufWriter::with_capacity(PIPE_BYTES, bar.wrap_write(SyncIoBridge::new(writing)));
    let packing = tokio::task::spawn_blocking(move || tree.pack(writing));

    // The pipe stays open, so packing fails only for reasons of its own.
    let copying = copy_streams(socket, Some(&mut reading), false, output, errors);
    let ended = tokio::select! {
        biased;
        Ok(Err(error)) = packing => Err(error.into()),
        ended = copying => ended,
    };
    bar.finish_and_clear();
    ended
}

async fn receive(
    socket: Socket,
    directory: PathBuf,
    errors: &mut Vec<u8>,
) -> Result<SessionResult, anyhow::Error> {
    let bar = ProgressBar::no_length().with_style(ProgressStyle::with_template("{bytes}")?);
    let (reading, writing) = tokio::io::duplex(PIPE_BYTES);
    let mut reading = bar.wrap_read(SyncIoBridge::new(reading));
    let unpacking = tokio::task::spawn_blocking(move || {
        let is_complete = archive::unpack(&mut reading, &directory)?;
        // The archive's padding follows its last entry.
        std::io::copy(&mut reading, &mut std::io::sink()).map(|_| is_complete)
    });

    // The session closes the writing end, which ends the archive.
    let ended = copy_streams(socket, Some(tokio::io::empty()), false, writing, errors).await;
    let unpacked = unpacking.await?;
    let is_empty = bar.position() == 0;
    bar.finish_and_clear();
    // A step that fails cuts the archive off, and an error of unpacking ends the session.
    if !matches!(
        ended,
        Ok(SessionResult::Exit(_) | SessionResult::Failure(_))
    ) {
        ensure!(unpacked? || is_empty, "the transfer ended early");
    }
    ended
}
