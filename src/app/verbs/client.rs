//! The command line of the client. It knows the names of a node's verbs, and says where they run.

use crate::command_line::{answer_unparsed, exit_code};
use crate::{Verb, global_flags, help, local_node, switches};
use anyhow::bail;
use clap::{Arg, Command, CommandFactory, FromArgMatches, Parser, Subcommand, value_parser};
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::ClientArgs;
use std::ffi::OsString;
use std::process::ExitCode;

/// The client of Coracle, a Kubernetes-compatible cluster for small boards.
#[derive(Debug, Parser)]
#[command(name = "coracle", version, disable_help_subcommand = true)]
struct Cli {
    #[command(flatten)]
    client: ClientArgs,
    #[command(subcommand)]
    verb: Verb,
}

pub fn main() -> ExitCode {
    exit_code(run(std::env::args_os().collect()))
}

fn run(line: Vec<OsString>) -> Outcome {
    let line = switches::expand(line, command);
    let matches = match command().try_get_matches_from(&line) {
        Ok(matches) => matches,
        Err(error) => return Ok(answer_unparsed(error, line, command)),
    };
    if let Some(verb) = matches
        .subcommand_name()
        .filter(|verb| !Verb::has_subcommand(verb))
    {
        bail!(local_node::refusal(verb, &alternative(verb)));
    }

    let cli = match Cli::from_arg_matches(&matches) {
        Ok(cli) => cli,
        Err(error) => return Ok(answer_unparsed(error, line, command)),
    };
    global_flags::check(&matches)?;
    coracle_tls::install_default();
    cli.verb.run(cli.client, Cli::command)
}

fn node_verbs() -> impl Iterator<Item = &'static str> {
    let names = help::GROUPS.iter().flat_map(|(_, names)| names.split(' '));
    names.filter(|name| !Verb::has_subcommand(name))
}

/// A node's verbs take any arguments, so that the answer is the same for all.
fn command() -> Command {
    let anything = Arg::new("arguments")
        .num_args(0..)
        .allow_hyphen_values(true)
        .value_parser(value_parser!(OsString));
    let placeholder = |name| {
        Command::new(name)
            .hide(true)
            .disable_help_flag(true)
            .arg(&anything)
    };
    let names = node_verbs().collect::<Vec<_>>().join(", ");
    Cli::command()
        .subcommands(node_verbs().map(placeholder))
        .after_help(format!("These commands run only on a board: {names}."))
}

fn alternative(verb: &str) -> String {
    match verb {
        "up" | "join" => "`coracle node add USER@HOST` installs a board and starts it".to_owned(),
        "doctor" | "report" => format!("`coracle node {verb} NODE` runs it on a node"),
        _ => format!("run it there, such as with `ssh USER@HOST sudo coracle {verb}`"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(line: &str) -> String {
        let error = run(line.split(' ').map(OsString::from).collect()).unwrap_err();
        error.to_string()
    }

    #[test]
    fn the_command_line_is_consistent() {
        command().debug_assert();
    }

    #[test]
    fn a_verb_of_a_node_says_where_it_runs() {
        for (line, advice) in [
            ("coracle up --node-name pi", "`coracle node add USER@HOST`"),
            ("coracle doctor --help", "`coracle node doctor NODE`"),
            (
                "coracle -n shop snapshot save -x",
                "ssh USER@HOST sudo coracle snapshot",
            ),
            ("coracle reset", "ssh USER@HOST sudo coracle reset"),
            ("coracle kubeconfig", "--ssh"),
            ("coracle get pods --local", "leave --local out"),
            ("coracle volume recover data", "--node"),
        ] {
            let message = refusal(line);
            assert!(
                message.contains("runs on a board") && message.contains(advice),
                "{line}: {message}"
            );
        }
    }

    #[test]
    fn the_help_lists_only_the_verbs_that_work() {
        let help = help::arrange(command()).render_help().to_string();
        assert!(help.contains("\n  compose "), "{help}");
        assert!(!help.contains("\n  reset "), "{help}");
        assert!(help.contains("only on a board: up, "), "{help}");
    }
}
