//! The object of a replacement: a ConfigMap that the command creates, the controller advances, and `status` reads.
//!
//! It is in `kube-system`, because the controller changes volumes and workloads for it. Who may only write objects of the
//! claim's namespace cannot order that. The command creates the Job and the temporary claim with its user's own rights.

use crate::claim_backup::object_name;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub const NAMESPACE: &str = "kube-system";
/// The leader gives the named claim a new volume, or stops its workloads for an import or export.
/// - On: ConfigMap in `kube-system` (label and finalizer)
/// - Set by: `volume replicate`, `restore`, `import` and `export`; administrator
/// - Section: Names that Coracle sets
pub const LABEL: &str = "coracle.dev/volume-replacement";
/// The claim whose volume this object helps to replace. A pod with it gets the node's binary. Otherwise it has no effect
/// without a `volume-replacement` ConfigMap.
/// - On: Claim, Job, Pod
/// - Set by: `volume replicate`, `volume restore`; editor
/// - Section: Names that Coracle sets
pub const NEW_VOLUME_FOR: &str = "coracle.dev/new-volume-for";

/// The key of the [`Request`], which the command writes.
pub const REQUEST: &str = "request";
/// The key of the [`Progress`], which the controller writes.
pub const PROGRESS: &str = "progress";
/// The command sets this key and the controller removes it, which shows that the leader has seen the operation.
pub const PROBE: &str = "probe";
/// The key that says what the current phase waits for.
pub const OBSTACLE: &str = "obstacle";

/// The name of the ConfigMap. A namespace has no dot, so different claims get different names.
pub fn operation_name(namespace: &str, claim: &str) -> String {
    format!("{}.{namespace}", object_name("new-volume", claim))
}

/// The name of the Job that fills the temporary claim, and of its Secret.
pub fn job_name(namespace: &str, claim: &str, is_in_system: bool) -> String {
    if is_in_system {
        return object_name("cluster-restore", &format!("{namespace}.{claim}"));
    }
    temporary_name(claim)
}

/// The name of the temporary claim.
pub fn temporary_name(claim: &str) -> String {
    object_name("next-volume", claim)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Source {
    /// The claim's old volume, which nothing may write meanwhile.
    OldVolume,
    Backup,
    /// The command sends files into the claim's present volume.
    Import,
    /// The command reads the claim's files.
    Export,
}

impl Source {
    /// The verb of `coracle volume`.
    pub fn verb(self) -> &'static str {
        match self {
            Source::OldVolume => "replicate",
            Source::Backup => "restore",
            Source::Import => "import",
            Source::Export => "export",
        }
    }

    /// Whether the Job works on the claim itself, which gets no new volume.
    pub fn is_in_place(self) -> bool {
        matches!(self, Source::Import | Source::Export)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Request {
    pub namespace: String,
    pub claim: String,
    pub source: Source,
    /// Whether the claim may have a volume already.
    pub may_replace: bool,
    /// The options that decide the result. A command with the same ones attaches to this operation.
    pub options: String,
    /// The uid of the suspended Job, once the command has created all that the Job needs.
    pub job_uid: Option<String>,
    /// The Job is in [`NAMESPACE`], because it has the credentials of the cluster's repository.
    #[serde(default)]
    pub is_job_in_system: bool,
    /// The old claim's `managedFields`, which the controllers do not cache.
    #[serde(default)]
    pub field_managers: Vec<Value>,
}

impl Request {
    /// The namespace and the name of the Job.
    pub fn job(&self) -> (&str, String) {
        let namespace = if self.is_job_in_system {
            NAMESPACE
        } else {
            &self.namespace
        };
        (
            namespace,
            job_name(&self.namespace, &self.claim, self.is_job_in_system),
        )
    }

    /// The failure that the Job's log explains.
    pub fn job_failure(&self) -> String {
        format!("job {} has failed", self.job().1)
    }

    /// Completes "The cluster is …".
    pub fn activity(&self, phase: Phase) -> &'static str {
        match phase {
            Phase::Filling if self.source.is_in_place() => "keeping pods off the claim",
            phase => phase.activity(),
        }
    }
}

/// A copy stops the workloads before it fills the new volume, a restore afterwards.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// The command creates the Job.
    #[default]
    Preparing,
    /// Other replacements come first.
    Queued,
    Stopping,
    Filling,
    /// The old claim is deleted, and created again with the new volume.
    Swapping,
    /// Workloads are started and the temporary claim is deleted, also after a failure.
    Finishing,
    Ended,
}

impl Phase {
    /// Completes "The cluster is …".
    pub fn activity(self) -> &'static str {
        match self {
            Phase::Preparing => "waiting for the command to create the Job",
            Phase::Queued => "waiting for other claims to get their volumes",
            Phase::Stopping => "stopping the claim's pods",
            Phase::Filling => "filling the new volume",
            Phase::Swapping => "giving the claim its new volume",
            Phase::Finishing => "starting the workloads and cleaning up",
            Phase::Ended => "done",
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Progress {
    pub phase: Phase,
    /// When the phase began, in seconds since the epoch.
    pub since: i64,
    /// Why the claim does not get the new volume.
    pub failure: Option<String>,
    /// The Job has failed because the new volume is too small.
    pub lacks_space: bool,
    /// Workloads that were scaled to zero, such as `deployments/web`.
    pub stopped: Vec<String>,
    /// Volumes that have lost their claim, and are kept.
    pub kept_volumes: Vec<String>,
    pub swap: Option<Swap>,
}

impl Progress {
    pub fn since(&self) -> Timestamp {
        Timestamp::from_second(self.since).unwrap_or_default()
    }
}

/// All that is needed to create the claim again, recorded before the old one is deleted.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Swap {
    pub metadata: Value,
    pub new_spec: Value,
    /// The new volume is retained during the swap, and gets this policy back afterwards.
    pub reclaim_policy: Option<String>,
    /// Null if there was no claim.
    pub old_spec: Value,
    pub old_uid: Option<String>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Operation {
    pub request: Request,
    pub progress: Progress,
}

impl Operation {
    /// `data` returns the text of a key of the ConfigMap.
    pub fn parse<'a>(
        data: impl Fn(&str) -> Option<&'a str>,
    ) -> Result<Operation, serde_json::Error> {
        Ok(Operation {
            request: serde_json::from_str(data(REQUEST).unwrap_or_default())?,
            progress: serde_json::from_str(data(PROGRESS).unwrap_or("{}"))?,
        })
    }

    pub fn of(config_map: &Value) -> Result<Operation, serde_json::Error> {
        Operation::parse(|key| config_map.get("data")?.get(key)?.as_str())
    }
}

/// The claim for which the workload was stopped. The leader scales it up again when the claim's replacement has ended.
/// - On: Workload
/// - Set by: The leader; editor
/// - Section: Names that Coracle sets
pub const STOPPED_FOR: &str = "coracle.dev/stopped-for";
