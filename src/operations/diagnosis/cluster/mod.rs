//! The state of the whole cluster: what is not well and why, and the figures of its nodes.

mod accounts;
mod backups;
mod capacity;
mod collect;
mod compose;
mod consequences;
mod contention;
mod coverage;
pub mod daily_hours;
mod dns;
mod failed_jobs;
mod faults;
mod imported_images;
mod kills;
mod maintenance;
mod manifests;
mod namespace;
mod node_reports;
mod nodes;
mod objects;
mod pod_faults;
mod reader;
mod references;
pub mod release;
mod remote_agents;
mod replacements;
mod report_request;
mod resources;
mod restore;
mod routing;
mod runs;
mod servers;
mod shared_limits;
pub mod silences;
pub mod sites;
mod storage;
pub mod stored_silences;
mod summary;
mod unhealthy_pods;
mod volumes;

pub use backups::backup_age;
pub use collect::{Checks, ask, collect};
pub use coverage::{NoBackup, backup_report, read_backup_order};
pub use manifests::listed_objects;
pub use namespace::collect_namespace;
pub use objects::is_ignored;
pub use remote_agents::RemoteAgents;
pub(crate) use routing::{certificate_secrets, gateway_kind, observed_name, read_issuance};
pub use routing::{routing_problems, ungranted_port};
pub use volumes::{ClaimList, Storage, VolumeState, volume_states};

use crate::problem::{ObjectName, Problem, Severity};
use coracle_client::ClientError;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The report of `coracle status -o json` and `/coracle/status`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ClusterStatus {
    /// When it was collected.
    pub time: String,
    /// Present if only this namespace was judged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// Nobody has to act. There may still be something to watch.
    pub well: bool,
    /// An object that is not named has no problem.
    pub complete: bool,
    /// What the status of a namespace has done without, because the user may not read it.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub forbidden: BTreeSet<String>,
    /// The most urgent first.
    pub problems: Vec<Problem>,
    /// Each problem of a hub's sites, which `problems` may only summarize. `None` if they could not be checked.
    #[serde(skip)]
    pub site_problems: Option<Vec<Problem>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub in_progress: Vec<Progress>,
    /// The CustomResourceDefinitions with objects whose status has no known meaning.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub not_judged: Vec<String>,
    pub nodes: Vec<NodeState>,
    pub pods: PodCounts,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unhealthy_pods: Vec<UnhealthyPod>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<VolumeState>,
    /// Missing unless the cluster follows a release channel.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub release: Option<release::ReleaseStatus>,
    /// Missing unless the cluster is a site of a hub.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hub: Option<HubLink>,
    /// When the first certificate of a node ends. Nodes renew them months before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificates_expire: Option<String>,
    /// The newest snapshot on the server that answered, or in the cluster's repository.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_snapshot: Option<String>,
}

/// A site's link to its hub, as the answering server sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HubLink {
    pub addresses: Vec<String>,
    /// For people, such as `connected as shop-1`.
    pub state: String,
    /// The ceiling for the hub's users: `none`, `view` or `admin`.
    pub access: String,
}

/// An object that does not have what it asks for yet, and still has time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    pub object: ObjectName,
    /// A sentence.
    pub title: String,
    /// As [`Problem::depends_on`].
    #[serde(skip)]
    pub depends_on: Vec<ObjectName>,
}

/// A pod that has failed or is in progress. Its problem is listed under its workload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct UnhealthyPod {
    pub name: String,
    pub workload: ObjectName,
    pub has_failed: bool,
}

impl ClusterStatus {
    /// The problems for which somebody must act.
    pub fn urgent(&self) -> impl Iterator<Item = &Problem> {
        self.problems
            .iter()
            .filter(|problem| problem.severity == Severity::Act)
    }

    /// Whether a problem of this object would be listed. That of a silent node is unknown, and a consequence is folded into its cause.
    pub fn has_checked(&self, object: Option<&ObjectName>) -> bool {
        let is_hidden = |object: &ObjectName| {
            let is_down = |node: &NodeState| !node.ready && node.name == object.name;
            (object.kind == "Node" && self.nodes.iter().any(is_down))
                || (self.problems.iter()).any(|problem| problem.affected.contains(object))
        };
        self.complete && !object.is_some_and(is_hidden)
    }

    /// Whether the cluster is well, whatever its sites or its hub do.
    pub fn is_itself_well(&self) -> bool {
        self.urgent()
            .all(|problem| sites::is_fleet_code(&problem.code))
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
    /// It does not answer. Without a quorum, its Node still says that it is ready.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub unreachable: bool,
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
    pub duties: Option<Vec<coracle_node_health::duties::DutyStatus>>,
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

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PodCounts {
    pub running: usize,
    pub pending: usize,
    pub failed: usize,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dead_node_hides_its_other_problems_and_those_of_its_pods() {
        let status: ClusterStatus = serde_json::from_value(serde_json::json!({
            "complete": true, "nodes": [{"name": "dead"}, {"name": "pi", "ready": true}],
            "problems": [{"severity": "act", "title": "", "affected": [{"kind": "Deployment", "name": "web"}]}],
        }))
        .unwrap();

        let objects = [
            ("Node", "dead"),
            ("Deployment", "web"),
            ("Node", "pi"),
            ("Deployment", "dead"),
        ];
        let checked =
            objects.map(|(kind, name)| status.has_checked(Some(&ObjectName::new(kind, "", name))));
        assert_eq!(checked, [false, false, true, true]);
    }
}
