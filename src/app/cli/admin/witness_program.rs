//! The small program for witnesses: `coracle witness`, `upgrade` and `version`.
//!
//! It accepts the same command lines as the full `coracle`, so that an upgrade can replace one by the other. Verbs that
//! use the API are left out, because they would add every API type to the binary.

use super::secrets_key::SecretsKeyArgs;
use super::{upgrade, witness};
use clap::{Parser, Subcommand};
use coracle_kubectl::print::output;
use coracle_kubectl::{DATA_DIR, Outcome};
use coracle_upgrade::stamp::own_version;
use coracle_verbs::command_line::print_usage;
use coracle_verbs::version::client_version;
use std::path::PathBuf;
use std::process::ExitCode;

/// A witness for a Coracle cluster of two servers.
#[derive(Debug, Parser)]
#[command(name = "coracle", version, disable_help_subcommand = true)]
struct WitnessProgram {
    /// Data directory of the witness.
    #[arg(long, global = true, value_name = "DIR", default_value = DATA_DIR)]
    data_dir: PathBuf,
    #[command(flatten)]
    secrets_key: SecretsKeyArgs,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Run a witness in the foreground: a third voter for a cluster of two servers, which runs no pods.
    Witness(witness::WitnessArgs),
    /// Replace the binary of the witness on this host.
    Upgrade(upgrade::UpgradeArgs),
    /// Print the version of this program.
    Version(VersionArgs),
}

#[derive(Debug, clap::Args)]
struct VersionArgs {
    /// An upgrade passes it to each binary. This program never contacts a server.
    #[arg(long = "client")]
    _client_only: bool,
}

pub fn main() -> ExitCode {
    coracle_containment::install_panic_hook();
    let arguments: Vec<_> = std::env::args_os().skip(1).collect();
    if let [verb, rest @ ..] = &arguments[..]
        && coracle_upgrade::node::guard::is_guard(verb)
    {
        return upgrade::run_guard(rest, |_| Ok(()));
    }
    let small = match WitnessProgram::try_parse_from(std::env::args_os()) {
        Ok(small) => small,
        Err(error) => return print_usage(&error),
    };
    small.secrets_key.apply();
    let outcome = dispatch(small);
    match outcome.and_then(|code| output::finish().map(|()| code)) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn dispatch(small: WitnessProgram) -> Outcome {
    coracle_tls::install_default();
    match small.verb {
        Verb::Witness(args) => {
            witness::run(args, small.data_dir).inspect_err(upgrade::report_failure)
        }
        Verb::Upgrade(args) => tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?
            .block_on(upgrade::run(args, small.data_dir)),
        Verb::Version(_) => {
            println!("{}", client_version(&own_version().to_string()));
            Ok(ExitCode::SUCCESS)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn accepts_command_lines_of_full_program() {
        WitnessProgram::command().debug_assert();
        for line in [
            "coracle witness --join boat --token K --advertise 10.0.0.1 --data-dir /tmp/w",
            "coracle --data-dir /tmp/w witness --node-name w --mesh-listen 0.0.0.0:7443",
            "coracle upgrade --binary /tmp/new --timeout 1m --data-dir /tmp/w",
            "coracle version --client",
        ] {
            let words = || line.split(' ');
            assert!(WitnessProgram::try_parse_from(words()).is_ok(), "{line}");
            assert!(crate::Cli::try_parse_from(words()).is_ok(), "{line}");
        }
        assert!(WitnessProgram::try_parse_from(["coracle", "up"]).is_err());
    }
}
