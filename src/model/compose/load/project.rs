//! A loaded project.

use crate::Error;
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// A project after merging, interpolation and normalisation.
#[derive(Debug, Clone)]
pub struct Project {
    pub name: String,
    /// The absolute path that relative paths start from.
    pub directory: PathBuf,
    /// What `docker compose config --format json` prints, except that `$` is not doubled.
    pub model: Value,
    /// The services that profiles or the selection leave out, in the form of the model.
    pub disabled_services: BTreeMap<String, Value>,
    /// The variables of the process and the `.env` files.
    pub environment: BTreeMap<String, String>,
    /// Every file that was read.
    pub files: Vec<PathBuf>,
    pub warnings: Vec<Error>,
}
