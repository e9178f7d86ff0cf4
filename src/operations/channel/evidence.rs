//! The last lines of the containers that have failed a trial.

use coracle_diagnosis::problem::ObjectName;
use serde::{Deserialize, Serialize};

/// Servers answer it with the [`Evidence`]. The built-in roles that allow it also allow all logs.
pub const EVIDENCE_PATH: &str = "/coracle/release/logs";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Evidence {
    /// The undone release.
    pub number: u64,
    /// The object that has failed the trial.
    pub object: Option<ObjectName>,
    pub logs: Vec<LogTail>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogTail {
    pub workload: ObjectName,
    pub container: String,
    pub has_crashed: bool,
    pub lines: Vec<String>,
}
