//! `coracle profile`: resource limits for each kind of board.

use clap::Subcommand;
use coracle_kubectl::Outcome;
use coracle_kubectl::print::table;
use coracle_kubectl::print::table_args::{OutputArgs, print_json};
use coracle_profile::Profile;
use serde_json::json;
use std::path::Path;
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
pub struct ProfileArgs {
    #[command(subcommand)]
    verb: ProfileVerb,
}

#[derive(Debug, Subcommand)]
enum ProfileVerb {
    /// List the profiles; `*` marks the one for this machine.
    #[command(visible_alias = "list")]
    Ls(OutputArgs),
    /// Print a profile's settings [default: those of the profile for this machine].
    Show {
        /// Name from `coracle profile ls`.
        name: Option<String>,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Print the name of the profile for this machine.
    Detect(OutputArgs),
}

pub fn run(args: ProfileArgs) -> Outcome {
    let own = || coracle_profile::detect(Path::new("/"));
    match args.verb {
        ProfileVerb::Ls(output) if output.is_json() => {
            let profiles = coracle_profile::all()?;
            let items = profiles.iter().map(|profile| settings(&profile.name));
            let items = items.collect::<Result<Vec<_>, _>>()?;
            print_json(&json!({"detected": own()?.name, "items": items}));
        }
        ProfileVerb::Ls(_) => print!("{}", list(&coracle_profile::all()?, &own()?.name)),
        ProfileVerb::Show { name, output } => {
            let name = name.map_or_else(|| own().map(|own| own.name), Ok)?;
            if output.is_json() {
                print_json(&json!(settings(&name)?));
            } else {
                print!("{}", coracle_profile::source(&name)?);
            }
        }
        ProfileVerb::Detect(output) if output.is_json() => {
            print_json(&json!({"name": own()?.name}));
        }
        ProfileVerb::Detect(_) => println!("{}", own()?.name),
    }
    Ok(ExitCode::SUCCESS)
}

fn settings(name: &str) -> Result<toml::Table, anyhow::Error> {
    Ok(toml::from_str(coracle_profile::source(name)?)?)
}

fn list(profiles: &[Profile], own: &str) -> String {
    let header = ["", "NAME", "RAM", "PODS", "CACHE", "FLUSH", "DESCRIPTION"];
    let mut lines = vec![header.map(str::to_owned).to_vec()];
    lines.extend(profiles.iter().map(|profile| {
        let mark = if profile.name == own { "*" } else { "" };
        vec![
            mark.to_owned(),
            profile.name.clone(),
            format!("{}Mi", profile.ram_mib),
            profile.pods_max.to_string(),
            format!("{}Mi", profile.store.cache_bytes >> 20),
            format!("{}ms", profile.store.flush_ms),
            profile.description.clone(),
        ]
    }));
    table::render(&lines, &mut Vec::new())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn list_marks_this_machines_profile() {
        let profiles = coracle_profile::all().unwrap();
        let output = list(&profiles, "pi-3");
        assert_eq!(output.lines().count(), profiles.len() + 1);
        let marked: Vec<&str> = output
            .lines()
            .filter(|line| line.starts_with('*'))
            .collect();
        let cells: Vec<&str> = marked[0].split_whitespace().take(6).collect();
        assert_eq!(marked.len(), 1);
        assert_eq!(cells, ["*", "pi-3", "1024Mi", "40", "2Mi", "5000ms"]);
    }
}
