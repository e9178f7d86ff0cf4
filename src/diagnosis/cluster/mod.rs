//! The state of the whole cluster: what is not well and why, and the figures of its nodes.

mod backups;
mod capacity;
mod collect;
mod faults;
mod node_reports;
mod nodes;
mod objects;
mod problems;
mod reader;
mod remote_agents;
mod replacements;
mod routing;
mod storage;
mod unhealthy_pods;
mod volumes;

pub use collect::{Checks, ask, collect};
pub use reader::routing_problems;
pub use remote_agents::RemoteAgents;
pub use volumes::{VolumeState, volume_states};

use crate::cause::{Cause, Fix, sentence};
use coracle_client::ClientError;
use serde::{Deserialize, Serialize};

/// The code of a check that could not be made.
pub const UNKNOWN: &str = "Unknown";

/// The report of `coracle status -o json` and `/coracle/status`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ClusterStatus {
    /// When it was collected.
    pub time: String,
    /// Nobody has to act. There may still be something to watch.
    pub well: bool,
    /// The most urgent first.
    pub problems: Vec<Problem>,
    pub nodes: Vec<NodeState>,
    pub pods: PodCounts,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<VolumeState>,
    /// When the first certificate of a node ends. Nodes renew them months before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificates_expire: Option<String>,
    /// The newest snapshot on the server that answered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_snapshot: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Something does not work, or soon will not, until somebody acts.
    Act,
    /// Everything works, but with less reserve.
    Watch,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Problem {
    /// Names the kind of problem, and never changes. docs/reference/problem-codes.md lists them.
    #[serde(default)]
    pub code: String,
    pub severity: Severity,
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub object: Option<ObjectName>,
    /// A sentence.
    pub title: String,
    /// Deeper reasons, each of which explains the one before, and original messages.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub reasons: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub fix: Vec<Fix>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ObjectName {
    pub kind: String,
    #[serde(skip_serializing_if = "String::is_empty", default)]
    pub namespace: String,
    pub name: String,
}

impl std::fmt::Display for ObjectName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.kind.to_lowercase(), self.name)?;
        match self.namespace.as_str() {
            "" | "default" => Ok(()),
            namespace => write!(f, " in namespace {namespace}"),
        }
    }
}

impl ObjectName {
    pub fn new(kind: &str, namespace: &str, name: &str) -> ObjectName {
        ObjectName {
            kind: kind.to_owned(),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        }
    }
}

impl Problem {
    pub fn new(code: &str, severity: Severity, object: ObjectName, cause: Cause) -> Problem {
        Problem {
            object: Some(object),
            ..Problem::without_object(code, severity, cause)
        }
    }

    pub fn without_object(code: &str, severity: Severity, cause: Cause) -> Problem {
        // Users' texts must not move a terminal's cursor or add lines.
        let plain = |text: String| text.replace(char::is_control, " ");
        let because = cause.because.iter().map(|why| sentence(why));
        let message = Some(cause.message).filter(|message| !message.is_empty());
        Problem {
            code: code.to_owned(),
            severity,
            object: None,
            title: plain(sentence(&cause.problem)),
            reasons: because.chain(message).map(plain).collect(),
            fix: cause.fix,
        }
    }

    /// A check that could not be made. Somebody without the right to it still learns the rest.
    fn unknown(what: &str, error: &ClientError) -> Problem {
        let cause = Cause::new(format!("cannot check {what}")).said(&error.to_string());
        match error.code() {
            Some(403) => Problem::without_object(
                UNKNOWN,
                Severity::Watch,
                cause.mend("ask as a user who may read them"),
            ),
            _ => Problem::without_object(
                UNKNOWN,
                Severity::Act,
                cause.mend("try again; if it stays so, look at the server's log"),
            ),
        }
    }

    /// As `coracle why` prints it.
    pub fn into_cause(self) -> Cause {
        let clause = |sentence: String| {
            let mut letters = sentence.chars();
            letters
                .next()
                .into_iter()
                .flat_map(char::to_lowercase)
                .chain(letters)
                .collect()
        };
        Cause {
            because: self.reasons.into_iter().map(clause).collect(),
            fix: self.fix,
            ..Cause::new(self.title)
        }
    }
}

impl ClusterStatus {
    /// The problems for which somebody must act.
    pub fn urgent(&self) -> impl Iterator<Item = &Problem> {
        self.problems
            .iter()
            .filter(|problem| problem.severity == Severity::Act)
    }

    /// The status of a cluster about which nothing is known.
    pub fn unknown(error: &ClientError) -> ClusterStatus {
        ClusterStatus {
            time: collect::time(coracle_object::clock::now()),
            problems: vec![Problem::unknown("the cluster", error)],
            ..ClusterStatus::default()
        }
    }
}

/// A node, or a witness. What it does not report is missing.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct NodeState {
    pub name: String,
    pub ready: bool,
    pub server: bool,
    /// Counts for the quorum.
    pub voter: bool,
    pub leader: bool,
    /// Only votes.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub witness: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub architecture: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub version: String,
    #[serde(flatten)]
    pub load: NodeLoad,
}

/// A kubelet's answer at `/stats/board`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct NodeLoad {
    /// Of all processors together.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpu_percent: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory_used_bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory_bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_used_bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub temperature_celsius: Option<f64>,
    /// Used part of the flash device's expected lifetime; SD cards do not report it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub card_wear_percent: Option<u64>,
    /// How far its system clock is ahead of the cluster time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clock_skew_seconds: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub daily_writes: Option<DailyWrites>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub history: Option<LoadHistory>,
}

/// Bytes a day that are written to the disk of the data directory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct DailyWrites {
    pub bytes: u64,
    /// The part that no running pod accounts for.
    pub other_bytes: u64,
    /// The few that write most.
    pub pods: Vec<PodWrites>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodWrites {
    /// With its namespace.
    pub name: String,
    pub bytes: u64,
}

/// One value for each minute of the last hour, the oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LoadHistory {
    pub cpu_percent: Vec<u8>,
    pub memory_percent: Vec<u8>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PodCounts {
    pub running: usize,
    pub pending: usize,
    pub failed: usize,
}
