//! The streams of the volume helper's steps.

use crate::interrupts::Interrupts;
use anyhow::{anyhow, bail, ensure};
use coracle_applications::helper_pod::{CONTAINER, command};
use coracle_kubectl::connect::Session;
use coracle_kubectl::remote::{SessionResult, Socket, Target, copy_streams, open};
use coracle_kubectl::verbs::exec::query;
use coracle_streaming::channel::V5;
use coracle_tree_archive::Tree;
use indicatif::{HumanBytes, ProgressBar, ProgressStyle};
use std::io::BufWriter;
use std::path::{Path, PathBuf};
use tokio_util::io::SyncIoBridge;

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

impl Transfer {
    /// Reads the tree, and says what will be copied to `place`.
    pub fn of_files(source: &Path, place: &str) -> Result<Transfer, anyhow::Error> {
        let tree = Tree::scan(source)?;
        println!(
            "Copying {} in {} files to {place}.",
            HumanBytes(tree.bytes),
            tree.files
        );
        if tree.skipped > 0 {
            eprintln!(
                "Warning: {} sockets or devices were left out.",
                tree.skipped
            );
        }
        Ok(Transfer::Send(tree))
    }
}

/// Ends `work` with an error at Ctrl-C, so that the caller can clean up. Another Ctrl-C then ends the command.
pub async fn until_interrupted<T>(
    work: impl Future<Output = Result<T, anyhow::Error>>,
) -> Result<T, anyhow::Error> {
    let mut interrupts = Interrupts::listen()?;
    tokio::select! {
        result = work => result,
        () = interrupts.next() => Err(anyhow!("interrupted")),
    }
}

/// Waits until the Job's pod runs.
pub async fn find_pod(
    session: &Session,
    job: &str,
    transfer: &Transfer,
) -> Result<Target, anyhow::Error> {
    let seconds = match transfer {
        Transfer::Send(_) => START_TIMEOUT_SECONDS,
        _ => MOUNT_TIMEOUT_SECONDS,
    };
    Target::find(session, &format!("job/{job}"), seconds).await
}

/// Runs a step in the pod, and returns its output.
pub async fn exec(
    session: &Session,
    pod: &Target,
    step: &[&str],
    transfer: Transfer,
) -> Result<String, anyhow::Error> {
    let query = query(&command(step), CONTAINER, true, false);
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
        let is_complete = coracle_tree_archive::unpack(&mut reading, &directory)?;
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
