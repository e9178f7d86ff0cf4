//! What an administrator or the leader has a node do on its host. The kubelet runs its own binary for each step.

use serde::{Deserialize, Serialize};

/// The kubelet takes a [`HostStep`] here by POST, so the right to read through `nodes/proxy` is not enough.
pub const PATH: &str = "/host";
/// The internal verb. Its arguments are the data directory and the step as JSON.
pub const VERB: &str = "host-step";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum HostStep {
    /// The end of the node's own log.
    Log {
        lines: u32,
    },
    Doctor,
    Report,
    /// Fails as a reboot would, and changes nothing.
    CheckReboot,
    /// It does nothing after another boot, so it can be repeated.
    Reboot {
        boot_id: String,
    },
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HostAnswer {
    pub has_succeeded: bool,
    pub output: String,
    pub errors: String,
}

/// The node keeps the answer in memory.
pub const LOG_LINES_MAX: u32 = 10_000;
