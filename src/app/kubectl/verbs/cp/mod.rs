//! `coracle cp`: copies files and directories to and from a container, with the container's `tar`.

mod archive;
mod copy_path;

use super::exec::query;
use crate::Outcome;
use crate::connect::ClientArgs;
use crate::remote::{SessionResult, Target, copy_streams, open};
use copy_path::CopyPath;
use coracle_client::Client;
use coracle_paths::System;
use coracle_streaming::channel::V5;
use std::path::Path;
use std::process::ExitCode;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::io::SyncIoBridge;

#[derive(Debug, clap::Args)]
pub struct CpArgs {
    /// A local path, or `[NAMESPACE/]POD:PATH`.
    #[arg(value_name = "SOURCE")]
    source: String,
    /// A local path, or `[NAMESPACE/]POD:PATH`.
    #[arg(value_name = "DESTINATION")]
    destination: String,
    /// Container; default: the pod's default container.
    #[arg(short, long, value_name = "NAME")]
    container: Option<String>,
    /// Do not preserve owner and permissions in the container.
    #[arg(long)]
    no_preserve: bool,
    /// Retries when a copy from a container fails; negative: unlimited.
    #[arg(
        long,
        value_name = "COUNT",
        default_value_t = 0,
        allow_negative_numbers = true
    )]
    retries: i64,
}

/// Buffer size between the connection and the archive.
const PIPE_BYTES: usize = 32 * 1024;
/// Longest wait for the pod to run; kubectl does not wait.
const RUNNING_TIMEOUT_SECONDS: u64 = 10;

pub async fn run(args: CpArgs, client: ClientArgs) -> Outcome {
    let paths = (
        CopyPath::parse(&args.source, System::CURRENT)?,
        CopyPath::parse(&args.destination, System::CURRENT)?,
    );
    match paths {
        (CopyPath::Local(source), CopyPath::Remote(remote)) => {
            anyhow::ensure!(
                source.symlink_metadata().is_ok(),
                "{} doesn't exist in local filesystem",
                source.display()
            );
            let container = Container::find(&args, &remote, client).await?;
            container
                .upload(&source, Destination::AtOrIn(&remote.path), args.no_preserve)
                .await?;
        }
        (CopyPath::Remote(remote), CopyPath::Local(destination)) => {
            let container = Container::find(&args, &remote, client).await?;
            let mut attempts = 0;
            while let Err(error) = container
                .download(&remote.path, Destination::AtOrIn(&destination))
                .await
            {
                if args.retries >= 0 && attempts >= args.retries {
                    return Err(error);
                }
                attempts += 1;
                eprintln!("copy failed, retry {attempts}: {error:#}");
            }
        }
        _ => anyhow::bail!(
            "exactly one of source and destination must be in a pod: [NAMESPACE/]POD:PATH"
        ),
    }
    Ok(ExitCode::SUCCESS)
}

#[derive(Clone, Copy)]
pub enum Destination<P> {
    /// The copy gets this path. Two directories are merged.
    At(P),
    /// If this is a directory, the copy goes into it under the source's name.
    AtOrIn(P),
}

/// A container whose image has `tar`.
pub struct Container {
    client: Client,
    exec_path: String,
    name: String,
    /// More parameters for each `exec`.
    pub query: Vec<(&'static str, String)>,
}

impl Container {
    pub fn new(client: &Client, exec_path: String, name: String) -> Container {
        Container {
            client: client.clone(),
            exec_path,
            name,
            query: Vec::new(),
        }
    }

    pub async fn can_run_tar(&self) -> bool {
        let nothing = None::<tokio::io::Empty>;
        let ran = self
            .exec(
                &["tar", "--help"],
                nothing,
                tokio::io::sink(),
                tokio::io::sink(),
            )
            .await;
        matches!(ran, Ok(SessionResult::Success | SessionResult::Exit(_)))
    }

    async fn find(
        args: &CpArgs,
        remote: &copy_path::ContainerPath,
        client: ClientArgs,
    ) -> Result<Container, anyhow::Error> {
        let mut session = client.connect()?;
        if let Some(namespace) = &remote.namespace {
            session.namespace.clone_from(namespace);
        }
        let target = Target::find(&session, &remote.pod, RUNNING_TIMEOUT_SECONDS).await?;
        let name = target.container(args.container.as_deref(), false)?;
        Ok(Container::new(&session.client, target.path("exec"), name))
    }

    /// Runs `command` in the container with these streams.
    async fn exec(
        &self,
        command: &[&str],
        input: Option<impl AsyncRead + Send + Unpin>,
        output: impl AsyncWrite + Unpin,
        errors: impl AsyncWrite + Unpin,
    ) -> Result<SessionResult, anyhow::Error> {
        let command: Vec<String> = command
            .iter()
            .map(|&argument| argument.to_owned())
            .collect();
        let mut query = query(&command, &self.name, input.is_some(), false);
        query.extend(self.query.iter().cloned());
        let socket = open(&self.client, &self.exec_path, &query, V5).await?;
        copy_streams(socket, input, false, output, errors).await
    }

    pub async fn upload(
        &self,
        source: &Path,
        place: Destination<&str>,
        no_preserve: bool,
    ) -> Result<(), anyhow::Error> {
        let nothing = None::<tokio::io::Empty>;
        let (Destination::At(destination) | Destination::AtOrIn(destination)) = place;
        let check = ["test", "-d", destination];
        let is_directory = matches!(place, Destination::AtOrIn(_))
            && self
                .exec(&check, nothing, tokio::io::sink(), tokio::io::sink())
                .await?
                == SessionResult::Success;
        let (directory, name) = copy_path::unpack_target(source, destination, is_directory)?;
        let mut command = vec!["tar"];
        if no_preserve {
            command.extend(["--no-same-permissions", "--no-same-owner"]);
        }
        command.extend(["-xmf", "-", "-C", &directory]);
        let (reading, writing) = tokio::io::duplex(PIPE_BYTES);
        let (source, bridge) = (source.to_owned(), SyncIoBridge::new(writing));
        let packing = tokio::task::spawn_blocking(move || {
            archive::pack(&source, &name, bridge, System::CURRENT)
        });
        let finish = self
            .exec(
                &command,
                Some(reading),
                tokio::io::stdout(),
                tokio::io::stderr(),
            )
            .await?;
        // The session has closed the reading end, so packing ends as well.
        let packed = packing.await?;
        into_result(finish)?;
        packed.map_err(Into::into)
    }

    /// Returns the number of links and special files that were skipped.
    pub async fn download(
        &self,
        source: &str,
        destination: Destination<&Path>,
    ) -> Result<usize, anyhow::Error> {
        let (reading, writing) = tokio::io::duplex(PIPE_BYTES);
        let (source_path, destination) = (
            source.to_owned(),
            archive::place(source, destination, System::CURRENT)?,
        );
        let bridge = SyncIoBridge::new(reading);
        let unpacking = tokio::task::spawn_blocking(move || {
            archive::unpack(bridge, &source_path, &destination, System::CURRENT)
        });
        let nothing = None::<tokio::io::Empty>;
        let command = ["tar", "cf", "-", source];
        // The session closes the writing end, which ends the archive.
        let finish = self
            .exec(&command, nothing, writing, tokio::io::stderr())
            .await;
        let unpacked = unpacking.await?;
        // Report an unpacking error first: it also closes the connection and causes the other error.
        let skipped = unpacked?;
        into_result(finish?).map(|()| skipped)
    }
}

fn into_result(finish: SessionResult) -> Result<(), anyhow::Error> {
    match finish {
        SessionResult::Success => Ok(()),
        SessionResult::Exit(code) => anyhow::bail!("command terminated with exit code {code}"),
        SessionResult::Failure(message) => anyhow::bail!("{message}"),
    }
}
