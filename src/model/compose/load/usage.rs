//! Which variables and variable files a project has used. A release must not publish them unasked.

use std::collections::BTreeSet;
use std::path::PathBuf;

#[derive(Debug, Clone, Default)]
pub struct VariableUsage {
    /// Variables that have put a value into the project, and those that are unset and have no default.
    pub names: BTreeSet<String>,
    /// Each `.env`, `env_file` and `label_file`.
    pub files: BTreeSet<PathBuf>,
}

impl VariableUsage {
    pub(super) fn record(&mut self, name: &str, value: Option<&str>) {
        if value != Some("") {
            self.names.insert(name.to_owned());
        }
    }
}
