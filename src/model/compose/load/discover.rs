//! Finds a project's files, directory, variables and name.

use super::context::{Context, STANDARD_INPUT, Scope, Variables};
use super::interpolate::interpolate;
use super::node::Node;
use super::{FILE_NAMES, dotenv, paths, scalar};
use crate::{Error, ErrorKind};
use coracle_paths::System;
use std::path::{Path, PathBuf};

pub const PROJECT_NAME: &str = "COMPOSE_PROJECT_NAME";
const OVERRIDE_NAMES: [&str; 4] = [
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
];

pub struct Inputs {
    pub files: Vec<PathBuf>,
    pub directory: PathBuf,
    pub variables: Variables,
}

pub fn inputs(context: &Context) -> Result<Inputs, Error> {
    let options = context.options;
    let mut variables = options.environment.clone();
    variables.extend(options.placeholders.clone());
    let working_directory = options.working_directory.to_string_lossy().into_owned();
    // Windows's shells do not update it, and Git Bash's `/c/app` would pass for a path of the board.
    if options.system == System::Windows && !options.placeholders.contains_key("PWD") {
        variables.remove("PWD");
    }
    variables
        .entry("PWD".to_owned())
        .or_insert(working_directory);

    let env_files = named_files(
        &options.env_files,
        setting(&variables, "COMPOSE_ENV_FILES"),
        ",",
        context,
    )?;
    dotenv::fill(&mut variables, &env_files, context)?;
    let is_disabled = setting(&variables, "COMPOSE_DISABLE_ENV_FILE")
        .is_some_and(|text| text == "1" || scalar::parse_bool(text) == Some(true));
    let read_default = |directory: &Path, variables: &mut Variables| {
        let path = directory.join(".env");
        if env_files.is_empty() && !is_disabled && context.has_file(&path)? {
            dotenv::fill(variables, &[path], context)?;
        }
        Ok::<_, Error>(())
    };

    // This `.env` may set COMPOSE_FILE, and so move the project to a directory with another `.env`.
    let start = project_directory(&options.files, context);
    read_default(&start, &mut variables)?;
    let separator = path_separator(&variables, context)?;
    let mut files = named_files(
        &options.files,
        setting(&variables, "COMPOSE_FILE"),
        separator,
        context,
    )?;
    if files.is_empty() {
        files = default_files(&start, context)?;
    }

    let directory = project_directory(&files, context);
    if directory != start {
        read_default(&directory, &mut variables)?;
    }
    Ok(Inputs {
        files,
        directory,
        variables,
    })
}

/// An empty variable counts as unset.
pub fn setting<'a>(variables: &'a Variables, name: &str) -> Option<&'a str> {
    variables
        .get(name)
        .map(String::as_str)
        .filter(|value| !value.is_empty())
}

/// The separator of `COMPOSE_FILE`.
fn path_separator<'a>(variables: &'a Variables, context: &Context) -> Result<&'a str, Error> {
    if let Some(separator) = setting(variables, "COMPOSE_PATH_SEPARATOR") {
        return Ok(separator);
    }
    if context.options.system != System::Windows {
        return Ok(":");
    }

    let list = setting(variables, "COMPOSE_FILE").filter(|_| context.options.files.is_empty());
    let mut files = list.unwrap_or_default().split(';');
    if files.any(|file| file.contains(':') && !paths::is_absolute(file) && !file.contains("://")) {
        return Err(Error::new(
            "on Windows, `;` separates the files of COMPOSE_FILE; set COMPOSE_PATH_SEPARATOR=: to keep the colons",
        ));
    }
    Ok(";")
}

/// The absolute paths from a flag, or else from a variable.
fn named_files(
    flag: &[PathBuf],
    variable: Option<&str>,
    separator: &str,
    context: &Context,
) -> Result<Vec<PathBuf>, Error> {
    let mut files = match (flag, variable) {
        ([], Some(list)) => list.split(separator).map(PathBuf::from).collect(),
        _ => flag.to_vec(),
    };
    for file in files
        .iter_mut()
        .filter(|file| file.as_os_str() != STANDARD_INPUT)
    {
        paths::check_local(&file.to_string_lossy())?;
        *file = context.absolute(file);
    }
    Ok(files)
}

fn project_directory(files: &[PathBuf], context: &Context) -> PathBuf {
    if let Some(directory) = &context.options.project_directory {
        return context.absolute(directory);
    }
    match files.iter().find(|file| file.as_os_str() != STANDARD_INPUT) {
        Some(first) => context.absolute(&first.join("..")),
        None => context.absolute(Path::new(".")),
    }
}

/// The Compose file in `start` or the nearest parent, and its override file.
fn default_files(start: &Path, context: &Context) -> Result<Vec<PathBuf>, Error> {
    for directory in start.ancestors() {
        if let Some(file) = first_existing(directory, &FILE_NAMES, context)? {
            let mut files = vec![file];
            files.extend(first_existing(directory, &OVERRIDE_NAMES, context)?);
            return Ok(files);
        }
    }

    let message = format!(
        "no compose.yaml or docker-compose.yml in {} or above it; name the file with --file",
        start.display()
    );
    Err(Error::new(message).of_kind(ErrorKind::NoComposeFile))
}

fn first_existing(
    directory: &Path,
    names: &[&str],
    context: &Context,
) -> Result<Option<PathBuf>, Error> {
    let mut first: Option<PathBuf> = None;
    for name in names {
        let path = directory.join(name);
        if context.has_file(&path)? {
            match &first {
                Some(first) => context.warn(
                    &context.first_line(first),
                    format!("this file is used, and {name} is ignored"),
                )?,
                None => first = Some(path),
            }
        }
    }
    Ok(first)
}

/// The flag wins over the variable, that over the files' last `name`, and that over the directory's name.
pub fn project_name(documents: &[Node], scope: &Scope) -> Result<String, Error> {
    let flag = scope
        .context
        .options
        .project_name
        .as_deref()
        .filter(|name| !name.is_empty());
    if let Some(name) = flag.or_else(|| setting(scope.variables, PROJECT_NAME)) {
        let expected = "a project name: use lower-case letters, digits, `-` and `_`, and start with a letter or digit";
        return sanitize(name)
            .filter(|valid| valid == name)
            .ok_or_else(|| Error::invalid(name, expected));
    }

    if let Some(mut node) = documents
        .iter()
        .rev()
        .find_map(|document| document.get("name"))
        .cloned()
    {
        interpolate(&mut node, scope).map_err(|error| error.at(&node.location).below("name"))?;
        if let Some(name) = node.text().and_then(sanitize) {
            return Ok(name);
        }
    }

    let directory = scope.directory.file_name().unwrap_or_default();
    sanitize(&directory.to_string_lossy()).ok_or_else(|| {
        Error::new("the directory's name gives no project name; set `name` in the Compose file")
    })
}

fn sanitize(name: &str) -> Option<String> {
    let mut name = name.to_lowercase();
    name.retain(|c| c.is_ascii_alphanumeric() || "_-".contains(c));
    let name = name.trim_start_matches(['_', '-']);
    (!name.is_empty()).then(|| name.to_owned())
}
