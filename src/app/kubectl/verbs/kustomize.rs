//! `coracle kustomize`: prints the objects of a kustomization, as `kubectl kustomize`.

use crate::Outcome;
use crate::print::document;
use std::path::PathBuf;
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
pub struct KustomizeArgs {
    /// Directory with a kustomization.yaml.
    #[arg(value_name = "DIR", default_value = ".")]
    directory: PathBuf,
}

pub fn run(args: &KustomizeArgs) -> Outcome {
    let objects = coracle_kustomize::build(&args.directory, &coracle_kustomize::read_from_disk)?;
    for (index, object) in objects.iter().enumerate() {
        if index > 0 {
            println!("---");
        }
        print!("{}", document::yaml(object)?);
    }
    Ok(ExitCode::SUCCESS)
}
