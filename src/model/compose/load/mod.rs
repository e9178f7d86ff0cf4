//! Turns Compose files into the model that `docker compose config` prints.

mod options;
mod project;

pub use options::{FILE_NAMES, LoadOptions};
pub use project::Project;
