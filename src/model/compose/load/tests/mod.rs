mod projects;
mod properties;
mod refusals;
mod syntax;

use super::{LoadOptions, Project, load};
use crate::{Error, Memory};
use serde_json::Value;
use std::path::Path;

const DIRECTORY: &str = "/srv/app";

fn options() -> LoadOptions {
    let environment = [("HOME", "/home/pi"), ("SET", "value"), ("EMPTY", "")];
    LoadOptions {
        system: coracle_paths::System::Linux,
        working_directory: DIRECTORY.into(),
        environment: environment
            .map(|(name, value)| (name.into(), value.into()))
            .into(),
        ..LoadOptions::default()
    }
}

fn load_with(options: &LoadOptions, files: &[(&str, &str)]) -> Result<Project, Error> {
    let files = files
        .iter()
        .map(|(name, text)| (Path::new(DIRECTORY).join(name), (*text).into()));
    load(options, &Memory(files.collect()))
}

fn load_text(text: &str) -> Result<Project, Error> {
    load_with(&options(), &[("compose.yaml", text)])
}

/// A file whose fourth line is a key of the service `web`.
fn with_key(line: &str) -> String {
    format!("services:\n  web:\n    image: web\n    {line}\n")
}

fn web(project: &Project) -> &Value {
    &project.model["services"]["web"]
}

fn yaml(text: &str) -> Value {
    serde_saphyr::from_str(text).unwrap()
}

/// The rows of a table whose columns are separated by `=>`.
fn rows<const COLUMNS: usize>(table: &str) -> impl Iterator<Item = [&str; COLUMNS]> {
    table.trim().lines().map(|line| {
        let columns: Vec<&str> = line.split("=>").map(str::trim).collect();
        columns.try_into().unwrap()
    })
}
