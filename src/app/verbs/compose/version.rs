//! `coracle compose version`, by which installers find Compose and check its age.

use std::process::ExitCode;

/// The release of Docker Compose whose files, verbs and flags are followed.
const COMPOSE_VERSION: &str = "5.5.1";

#[derive(Debug, clap::Args)]
pub struct VersionArgs {
    /// Print only the number.
    #[arg(long)]
    short: bool,
    /// Format of the output.
    #[arg(short, long, default_value = "pretty", value_parser = ["pretty", "json"])]
    format: String,
}

pub fn run(args: &VersionArgs) -> ExitCode {
    let version = format!("v{COMPOSE_VERSION}-coracle");
    if args.short {
        println!("{COMPOSE_VERSION}");
    } else if args.format == "json" {
        println!("{}", serde_json::json!({"version": version}));
    } else {
        println!("Docker Compose version {version}");
    }
    ExitCode::SUCCESS
}
