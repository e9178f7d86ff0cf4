//! Reads the facts about the cluster from the API. Without a quorum the server that answers says what it knows.

use super::capacity::capacity_problem;
use super::faults::fault_problems;
use super::nodes::{NodeFacts, host_problems, node_problems, node_states};
use super::problems::{certificate_problems, first_expiry, server_problems, upgrade_problem};
use super::storage::storage_problems;
use super::unhealthy_pods::{Unhealthy, failed_jobs, pod_problem};
use super::{ClusterStatus, NodeLoad, ObjectName, PodCounts, Problem, Severity};
use crate::applied_manifest;
use crate::cause::Cause;
use crate::gather::{fetch, gather, items};
use crate::object_facts::ObjectFacts;
use coracle_client::{Client, ClientError};
use coracle_containment::{Report, host_problems::REMOVED, storage};
use coracle_object::json_fields::text;
use futures::StreamExt;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

/// Objects per request, so that thousands of pods are never in memory at once.
const PAGE: &str = "250";
/// The state of the last upgrade in turns.
const UPGRADE: &str = "/api/v1/namespaces/kube-system/configmaps/coracle-upgrade?resourceVersion=0";
/// Workloads whose pods are examined; others are only counted.
const WORKLOADS_MAX: usize = 20;
/// Nodes that are asked at the same time, and the time for one.
const CONCURRENT_NODES: usize = 8;
const NODE_TIMEOUT: Duration = Duration::from_secs(3);

/// Reads the state of the whole cluster. Only the nodes must be readable; what else the user may not read is missing.
pub async fn collect(client: &Client) -> Result<ClusterStatus, ClientError> {
    let now = jiff::Timestamp::now();
    let members = fetch(client, "/coracle/members", &[]).await.ok();
    let reader = Reader(client);
    let mut nodes = Vec::new();
    reader
        .each("/api/v1/nodes", |node| nodes.push(node))
        .await?;
    let Reports {
        loads,
        faults,
        storage,
        hosts,
    } = reports(client, &nodes).await;
    let facts = NodeFacts {
        nodes: &nodes,
        members: members.as_ref(),
        loads: &loads,
        now: now.as_second(),
    };
    let mut problems = node_problems(&facts);
    // A single server cannot store the condition of its own disk.
    for problem in storage
        .iter()
        .flat_map(|(node, report)| storage_problems(node, report))
    {
        if problems.iter().all(|known| known.title != problem.title) {
            problems.push(problem);
        }
    }
    problems.extend(members.iter().flat_map(server_problems));
    // What a removed server knows about the others is out of date.
    if hosts.values().any(|report| report.contains_key(REMOVED)) {
        problems.clear();
    }
    problems.extend(
        hosts
            .iter()
            .flat_map(|(node, report)| host_problems(node, report)),
    );
    problems.extend(fault_problems(client, &faults).await);
    let (pods, unhealthy) = reader.pods(now.as_second()).await;
    problems.extend(explain(client, unhealthy).await);
    let mut jobs = Vec::new();
    // A user without the right to read jobs sees none.
    let _ = reader
        .each("/apis/batch/v1/jobs", |job| jobs.push(job))
        .await;
    problems.extend(failed_jobs(jobs, now.as_second()));
    problems.extend(reader.manifests(now.as_second()).await);
    let upgrade = fetch(client, UPGRADE, &[]).await.ok();
    problems.extend(upgrade.as_ref().and_then(upgrade_problem));
    let certificates = fetch(client, "/coracle/certificates", &[]).await.ok();
    problems.extend(certificates.iter().flat_map(certificate_problems));
    let capacity = fetch(client, "/coracle/capacity", &[]).await.ok();
    problems.extend(capacity.as_ref().and_then(capacity_problem));
    let snapshots = fetch(client, "/coracle/snapshots", &[]).await.ok();
    problems.sort_by_key(|problem| problem.severity);
    Ok(ClusterStatus {
        time: now.strftime("%Y-%m-%dT%H:%M:%SZ").to_string(),
        well: problems
            .iter()
            .all(|problem| problem.severity != Severity::Act),
        problems,
        nodes: node_states(&facts),
        pods,
        certificates_expire: certificates.as_ref().and_then(first_expiry),
        last_snapshot: snapshots
            .map(|list| text(&list, "/items/0/created").to_owned())
            .filter(|time| !time.is_empty()),
    })
}

struct Reader<'a>(&'a Client);

impl Reader<'_> {
    /// Passes each object of a collection to `take`.
    async fn each(&self, path: &str, mut take: impl FnMut(Value)) -> Result<(), ClientError> {
        let mut after = String::new();
        loop {
            let mut query = vec![("limit", PAGE.to_owned())];
            if after.is_empty() {
                // Answered from the server's own state, also without a leader.
                query.push(("resourceVersion", "0".to_owned()));
            } else {
                query.push(("continue", std::mem::take(&mut after)));
            }
            let page = fetch(self.0, path, &query).await?;
            text(&page, "/metadata/continue").clone_into(&mut after);
            items(page).into_iter().for_each(&mut take);
            if after.is_empty() {
                return Ok(());
            }
        }
    }

    async fn pods(&self, now: i64) -> (PodCounts, Unhealthy) {
        let (mut counts, mut unhealthy) = (PodCounts::default(), Unhealthy::default());
        // A user without the right to read all pods sees none.
        let _ = self
            .each("/api/v1/pods", |pod| {
                match text(&pod, "/status/phase") {
                    "Running" => counts.running += 1,
                    "Failed" => counts.failed += 1,
                    "Succeeded" => {}
                    _ => counts.pending += 1,
                }
                unhealthy.add(&pod, now);
            })
            .await;
        (counts, unhealthy)
    }

    /// Files and directories that a server could not apply.
    async fn manifests(&self, now: i64) -> Vec<Problem> {
        let mut found = Vec::new();
        let judge = |object: Value| {
            let name = text(&object, "/metadata/name").to_owned();
            let facts = ObjectFacts {
                kind_name: "manifest".to_owned(),
                object,
                now,
                ..ObjectFacts::default()
            };
            let causes = applied_manifest::manifest(&facts);
            found.extend(causes.into_iter().next().map(|cause| {
                let object = ObjectName::new("Manifest", "", &name);
                Problem::new(Severity::Act, object, cause)
            }));
        };
        // The kind only exists in clusters with such files.
        let _ = self
            .each(coracle_manifests::manifest::COLLECTION, judge)
            .await;
        found
    }
}

async fn explain(client: &Client, unhealthy: Unhealthy) -> Vec<Problem> {
    let workloads = unhealthy.into_workloads();
    let rest = workloads.len().saturating_sub(WORKLOADS_MAX);
    let mut problems = Vec::new();
    for (workload, pods) in workloads.into_iter().take(WORKLOADS_MAX) {
        // It may be gone by now.
        if let Ok(facts) = gather(client, &workload.namespace, &pods.example).await {
            problems.extend(pod_problem(workload, pods.count, &facts));
        }
    }
    if rest > 0 {
        let cause = Cause::new(format!(
            "{rest} more workloads have pods that are not ready"
        ))
        .mend("list them")
        .command("coracle get pods -A");
        problems.push(Problem::without_object(Severity::Act, cause));
    }
    problems
}

type ByNode<T> = BTreeMap<String, T>;

#[derive(Default)]
struct Reports {
    loads: ByNode<NodeLoad>,
    faults: ByNode<Report>,
    storage: ByNode<storage::Report>,
    hosts: ByNode<coracle_containment::host_problems::Report>,
}

/// The measurements and faults of the nodes' kubelets. Nodes that do not answer in time, and old versions, are left out.
async fn reports(client: &Client, nodes: &[Value]) -> Reports {
    fn part<T: DeserializeOwned>(name: &str, value: Option<&Value>) -> Option<(String, T)> {
        Some((name.to_owned(), T::deserialize(value?).ok()?))
    }
    let names = nodes.iter().map(|node| text(node, "/metadata/name"));
    let names: Vec<String> = names.map(str::to_owned).collect();
    let asking = futures::stream::iter(names).map(|name| async move {
        let path = format!("/api/v1/nodes/{name}/proxy/stats/board");
        let answer = tokio::time::timeout(NODE_TIMEOUT, fetch(client, &path, &[])).await;
        (name, answer.ok().and_then(Result::ok))
    });
    let (mut answers, mut reports) = (
        asking.buffer_unordered(CONCURRENT_NODES),
        Reports::default(),
    );
    while let Some((name, answer)) = answers.next().await {
        let Some(answer) = answer else { continue };
        reports.loads.extend(part(&name, Some(&answer)));
        reports
            .faults
            .extend(part(&name, answer.get("containment")));
        reports.storage.extend(part(&name, answer.get("storage")));
        reports.hosts.extend(part(&name, answer.get("host")));
    }
    reports
}
