//! Finds the project that a command is about.

use super::deployed::Deployed;
use super::display::DisplayArgs;
use anyhow::Context as _;
use coracle_compose::files::read_limited;
use coracle_compose::load::FILE_BYTES_MAX;
use coracle_compose::{Disk, ErrorKind, LoadOptions, Project, load};
use coracle_kubectl::connect::ClientArgs;
use coracle_object::json_fields::Fields;
use std::path::PathBuf;

#[derive(Debug, clap::Args)]
pub struct ProjectArgs {
    /// Compose file, or `-` for standard input. Repeat it to merge files.
    #[arg(short, long, value_name = "FILE")]
    file: Vec<PathBuf>,
    /// Name of the project; default: the file's `name`, or that of its directory.
    #[arg(short, long, value_name = "NAME")]
    project_name: Option<String>,
    /// Where relative paths start; default: the directory of the first file.
    #[arg(long, value_name = "DIR", alias = "workdir")]
    project_directory: Option<PathBuf>,
    /// Read variables from this file instead of `.env`.
    #[arg(long, value_name = "FILE")]
    env_file: Vec<PathBuf>,
    /// Enable the services of this profile.
    #[arg(long, value_name = "NAME")]
    profile: Vec<String>,
}

pub struct Context {
    pub client: ClientArgs,
    pub display: DisplayArgs,
    options: LoadOptions,
}

impl Context {
    pub fn new(
        args: ProjectArgs,
        display: DisplayArgs,
        client: ClientArgs,
    ) -> Result<Context, anyhow::Error> {
        let mut standard_input = Vec::new();
        if args.file.iter().any(|file| file.as_os_str() == "-") {
            standard_input = read_limited(std::io::stdin(), FILE_BYTES_MAX)
                .context("cannot read standard input")?;
        }
        let environment = std::env::vars_os()
            .map(|(name, value)| (name.display().to_string(), value.display().to_string()));

        let options = LoadOptions {
            working_directory: std::env::current_dir()
                .context("cannot find the working directory")?,
            files: args.file,
            standard_input,
            project_name: args.project_name.filter(|name| !name.is_empty()),
            project_directory: args.project_directory,
            env_files: args.env_file,
            profiles: args.profile,
            environment: environment.collect(),
            ..LoadOptions::default()
        };
        Ok(Context {
            client,
            display,
            options,
        })
    }

    /// Loads these services and their dependencies, or else all enabled ones. Prints the warnings.
    pub fn load(&self, services: &[String]) -> Result<Project, anyhow::Error> {
        let project = self.load_quietly(services)?;
        warn(&project.warnings);
        Ok(project)
    }

    pub fn load_quietly(&self, services: &[String]) -> Result<Project, coracle_compose::Error> {
        let options = LoadOptions {
            services: services.to_vec(),
            ..self.options.clone()
        };
        load(&options, &Disk)
    }

    /// As with Docker, `-p` without `-f` reads no file.
    pub async fn connect(&self) -> Result<Deployed, anyhow::Error> {
        if let Some(name) = &self.options.project_name
            && self.options.files.is_empty()
        {
            return Deployed::find(&self.client, name).await;
        }

        let name = self.options.environment.get("COMPOSE_PROJECT_NAME");
        match (self.load_quietly(&[]), name) {
            (Ok(project), _) => {
                let mut deployed = Deployed::find(&self.client, &project.name).await?;
                deployed.file = Some(project);
                Ok(deployed)
            }
            (Err(error), Some(name)) if error.kind == ErrorKind::NoComposeFile => {
                Deployed::find(&self.client, name).await
            }
            (Err(error), _) => anyhow::bail!(
                "{error}\nWith `coracle compose -p NAME`, this command needs no file; `coracle compose ls` lists the names."
            ),
        }
    }
}

/// The names in a top-level section, such as `services`.
pub fn names_in(project: &Project, section: &str) -> Vec<String> {
    let entries = project.model.field(section).as_object();
    entries
        .into_iter()
        .flat_map(|entries| entries.keys().cloned())
        .collect()
}

pub fn is_enabled(project: &Project, service: &str) -> bool {
    !project.model.field(["services", service]).is_null()
}

pub fn is_declared(project: &Project, service: &str) -> bool {
    is_enabled(project, service) || project.disabled_services.contains_key(service)
}

pub fn warn(warnings: &[impl std::fmt::Display]) {
    for warning in warnings {
        eprintln!("Warning: {warning}");
    }
}
