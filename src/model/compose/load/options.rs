//! What to load.

use coracle_paths::System;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// The default names of a Compose file, in order of preference.
pub const FILE_NAMES: [&str; 4] = [
    "compose.yaml",
    "compose.yml",
    "docker-compose.yml",
    "docker-compose.yaml",
];

/// The flags and the environment of a Compose command.
#[derive(Debug, Clone, Default)]
pub struct LoadOptions {
    /// Decides how paths and variables are read, and which owners and modes files get.
    pub system: System,
    /// An absolute path. The other paths may be relative to it.
    pub working_directory: PathBuf,
    /// `--file`. Without any, `COMPOSE_FILE` or the default names apply.
    pub files: Vec<PathBuf>,
    /// The content of the file `-`.
    pub standard_input: Vec<u8>,
    pub project_name: Option<String>,
    pub project_directory: Option<PathBuf>,
    /// `--env-file`. Without any, `COMPOSE_ENV_FILES` or `.env` applies.
    pub env_files: Vec<PathBuf>,
    /// `--profile`; `*` enables all.
    pub profiles: Vec<String>,
    /// Selects these services and their dependencies, whatever their profiles. Without any, all enabled services.
    pub services: Vec<String>,
    /// The process's environment. It also has the value of `~`.
    pub environment: BTreeMap<String, String>,
    /// Variables whose values are known only later, each with the text that stands for it until then. They override
    /// all other sources, and may appear only in a service's environment and commands.
    pub placeholders: BTreeMap<String, String>,
}
