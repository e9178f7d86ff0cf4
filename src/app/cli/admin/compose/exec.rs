//! `coracle compose exec`: runs a command in the container of a service.

use super::containers::State;
use super::context::Context;
use anyhow::{Context as _, ensure};
use clap::ArgAction;
use coracle_kubectl::Outcome;
use coracle_kubectl::remote::{SessionResult, attach_stdio, exit, open};
use coracle_kubectl::verbs::exec::query;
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
    #[arg(short, long, hide = true)]
    user: Option<String>,
    /// The service, the command and its arguments.
    #[arg(value_names = ["SERVICE", "COMMAND"], required = true, num_args = 2.., trailing_var_arg = true)]
    words: Vec<String>,
}

pub async fn run(args: &ExecArgs, context: &Context) -> Outcome {
    ensure!(
        args.user.is_none(),
        "--user is not supported, because Kubernetes runs commands as the container's user: \
         if that is root, run `su USER -s /bin/sh -c COMMAND`"
    );
    let (service, words) = args.words.split_first().context("name a service")?;

    let deployed = context.connect().await?;
    let containers = deployed.containers(std::slice::from_ref(service)).await?;
    let mut running = containers
        .iter()
        .filter(|container| container.state == State::Running);
    let container = match args.index {
        None => running
            .next()
            .with_context(|| format!("service {service} is not running"))?,
        Some(index) => running
            .find(|container| container.index == index)
            .with_context(|| format!("service {service} has no running container {index}"))?,
    };

    let session = &deployed.session;
    let path = container.pod_path("exec");
    let wants_tty = args.tty || (!args.no_tty && std::io::stdout().is_terminal());
    let tty = wants_tty && args.interactive && std::io::stdin().is_terminal();
    ensure!(
        tty || !args.tty,
        "standard input is not a terminal: leave out -t"
    );

    let query = query(
        &command(args, words),
        &container.name,
        args.interactive,
        tty,
    );
    let socket = open(&session.client, &path, &query, V5).await?;
    match attach_stdio(socket, args.interactive, tty).await? {
        SessionResult::Exit(code) => Ok(ExitCode::from(u8::try_from(code).unwrap_or(1))),
        result => exit(result),
    }
}

/// The exec API takes only a command, so programs of the image set the directory and the variables.
fn command(args: &ExecArgs, words: &[String]) -> Vec<String> {
    let mut command = Vec::new();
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
