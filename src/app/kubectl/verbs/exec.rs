//! `coracle exec`: runs a command in a container, with its streams and exit code.

use crate::Outcome;
use crate::connect::ClientArgs;
use crate::remote::{StreamArgs, Target, attach_stdio, exit, open};
use coracle_streaming::channel::V5;

#[derive(Debug, clap::Args)]
pub struct ExecArgs {
    /// The pod or workload: `web`, `pod/web`, `deploy/web`, `svc/web` or `job/backup`.
    #[arg(value_name = "POD | TYPE/NAME")]
    pod: String,
    #[command(flatten)]
    streams: StreamArgs,
    /// Command and arguments.
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<String>,
}

pub async fn run(args: ExecArgs, client: ClientArgs) -> Outcome {
    let session = client.connect()?;
    let streams = &args.streams;
    let target = Target::find(&session, &args.pod, streams.pod_running_timeout).await?;
    let container = target.container(streams.container.as_deref(), streams.quiet)?;
    let tty = streams.terminal();
    let query = query(&args.command, &container, streams.stdin, tty);
    let socket = open(&session.client, &target.path("exec"), &query, V5).await?;
    exit(attach_stdio(socket, streams.stdin, tty).await?)
}

/// Query of an exec request with standard output, and with standard error unless there is a terminal.
pub fn query(
    command: &[String],
    container: &str,
    stdin: bool,
    tty: bool,
) -> Vec<(&'static str, String)> {
    let mut query: Vec<_> = command
        .iter()
        .map(|argument| ("command", argument.clone()))
        .collect();
    query.push(("container", container.to_owned()));
    let yes = || "true".to_owned();
    if stdin {
        query.push(("stdin", yes()));
    }
    query.push(("stdout", yes()));
    query.push((if tty { "tty" } else { "stderr" }, yes()));
    query
}
