//! `coracle compose exec`: runs a command in the container of a service.

use super::context::Context;
use super::deployed::Deployed;
use super::refused_flags::RefusedFlags;
use anyhow::{Context as _, bail, ensure};
use clap::ArgAction;
use coracle_applications::workload::{Container, State};
use coracle_kubectl::Outcome;
use coracle_kubectl::remote::{SessionResult, attach_stdio, exit, open};
use coracle_kubectl::verbs::exec::query;
use coracle_records::compose_control::exec::USER;
use coracle_streaming::channel::V5;
use std::io::IsTerminal;
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
pub struct ExecArgs {
    /// Allocate no terminal.
    #[arg(short = 'T', long, alias = "no-TTY")]
    no_tty: bool,
    /// Allocate a terminal also if the output is none.
    #[arg(short, long, conflicts_with = "no_tty")]
    tty: bool,
    /// Pass standard input to the command.
    #[arg(short, long, value_name = "BOOL", action = ArgAction::Set, num_args = 0..=1, require_equals = true)]
    #[arg(default_value = "true", default_missing_value = "true")]
    interactive: bool,
    /// The replica, counted from 1 by age.
    #[arg(long, value_name = "NUMBER")]
    index: Option<usize>,
    /// Set a variable. The image must have `env`.
    #[arg(short, long, value_name = "NAME[=VALUE]")]
    env: Vec<String>,
    /// Run the command in this directory. The image must have `sh`.
    #[arg(short, long, value_name = "DIR")]
    workdir: Option<String>,
    /// Let the command run in the background. The image must have `sh`.
    #[arg(short, long)]
    detach: bool,
    /// Run the command as this user, if Pod Security would allow a pod of that user.
    #[arg(short, long, value_name = "USER[:GROUP]")]
    user: Option<String>,
    #[command(flatten)]
    _refused: RefusedFlags,
    /// The service, the command and its arguments.
    #[arg(value_names = ["SERVICE", "COMMAND"], required = true, num_args = 2.., trailing_var_arg = true)]
    words: Vec<String>,
}

/// All of them, or the one with this index. There is at least one.
async fn running_containers(
    deployed: &Deployed,
    service: &str,
    index: Option<usize>,
) -> Result<Vec<Container>, anyhow::Error> {
    let mut containers = deployed.containers(&[service.to_owned()]).await?;
    containers.retain(|container| index.is_none_or(|index| index == container.index));
    let is_paused = containers
        .iter()
        .any(|container| container.state == State::Paused);
    containers.retain(|container| container.state == State::Running);
    match index {
        _ if !containers.is_empty() => Ok(containers),
        _ if is_paused => bail!("service {service} is paused: run `coracle compose unpause` first"),
        None => bail!("service {service} is not running"),
        Some(index) => bail!("service {service} has no running container {index}"),
    }
}

pub async fn run(args: &ExecArgs, context: &Context) -> Outcome {
    let (service, words) = args.words.split_first().context("name a service")?;
    let deployed = context.connect().await?;
    let containers = running_containers(&deployed, service, args.index).await?;
    let container = containers.first().context("no container runs")?;

    let session = &deployed.session;
    let path = container.pod_path("exec");
    let has_input = args.interactive && !args.detach;
    let wants_tty = args.tty || (!args.no_tty && std::io::stdout().is_terminal());
    let tty = wants_tty && has_input && std::io::stdin().is_terminal();
    ensure!(
        tty || !args.tty,
        "standard input is not a terminal: leave out -t"
    );

    let mut query = query(&command(args, words), &container.name, has_input, tty);
    if let Some(user) = &args.user {
        query.push((USER, user.clone()));
    }
    let socket = open(&session.client, &path, &query, V5).await?;
    match attach_stdio(socket, has_input, tty).await? {
        SessionResult::Exit(code) => Ok(ExitCode::from(u8::try_from(code).unwrap_or(1))),
        result => exit(result),
    }
}

/// The exec API takes only a command, so programs of the image set the directory and the variables.
fn command(args: &ExecArgs, words: &[String]) -> Vec<String> {
    let mut command = Vec::new();
    if args.detach {
        command.extend(
            [
                "sh",
                "-c",
                r#"trap "" HUP; "$@" < /dev/null > /dev/null 2>&1 &"#,
                "sh",
            ]
            .map(str::to_owned),
        );
    }
    if let Some(directory) = &args.workdir {
        command.extend(
            [
                "sh",
                "-c",
                r#"cd -- "$1" && shift && exec "$@""#,
                "sh",
                directory,
            ]
            .map(str::to_owned),
        );
    }

    if !args.env.is_empty() {
        command.extend(["env", "--"].map(str::to_owned));
    }
    for variable in &args.env {
        if variable.contains('=') {
            command.push(variable.clone());
        } else if let Ok(value) = std::env::var(variable) {
            command.push(format!("{variable}={value}"));
        }
    }

    command.extend(words.iter().skip_while(|word| *word == "--").cloned());
    command
}
