//! `coracle cp`: copies files and directories to and from a container, with the container's `tar`.

mod archive;
mod copy_path;

use super::exec::query;
use crate::Outcome;
use crate::connect::{ClientArgs, Session};
use crate::remote::{SessionResult, Target, copy_streams, open};
use copy_path::CopyPath;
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
        CopyPath::parse(&args.source)?,
        CopyPath::parse(&args.destination)?,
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
                .upload(&source, &remote.path, args.no_preserve)
                .await?;
        }
        (CopyPath::Remote(remote), CopyPath::Local(destination)) => {
            let container = Container::find(&args, &remote, client).await?;
            let mut attempts = 0;
            while let Err(error) = container.download(&remote.path, &destination).await {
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

struct Container {
    session: Session,
    target: Target,
    name: String,
}

impl Container {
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
        Ok(Container {
            session,
            target,
            name,
        })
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
        let query = query(&command, &self.name, input.is_some(), false);
        let path = self.target.path("exec");
        let socket = open(&self.session.client, &path, &query, V5).await?;
        copy_streams(socket, input, false, output, errors).await
    }

    async fn upload(
        &self,
        source: &Path,
        destination: &str,
        no_preserve: bool,
    ) -> Result<(), anyhow::Error> {
        let nothing = None::<tokio::io::Empty>;
        let check = ["test", "-d", destination];
        let is_directory = self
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
        let packing = tokio::task::spawn_blocking(move || archive::pack(&source, &name, bridge));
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

    async fn download(&self, source: &str, destination: &Path) -> Result<(), anyhow::Error> {
        let (reading, writing) = tokio::io::duplex(PIPE_BYTES);
        let (source_path, destination) = (source.to_owned(), destination.to_owned());
        let bridge = SyncIoBridge::new(reading);
        let unpacking = tokio::task::spawn_blocking(move || {
            archive::unpack(bridge, &source_path, &destination)
        });
        let nothing = None::<tokio::io::Empty>;
        let command = ["tar", "cf", "-", source];
        // The session closes the writing end, which ends the archive.
        let finish = self
            .exec(&command, nothing, writing, tokio::io::stderr())
            .await;
        let unpacked = unpacking.await?;
        // Report an unpacking error first: it also closes the connection and causes the other error.
        unpacked?;
        into_result(finish?)
    }
}

fn into_result(finish: SessionResult) -> Result<(), anyhow::Error> {
    match finish {
        SessionResult::Success => Ok(()),
        SessionResult::Exit(code) => anyhow::bail!("command terminated with exit code {code}"),
        SessionResult::Failure(message) => anyhow::bail!("{message}"),
    }
}
