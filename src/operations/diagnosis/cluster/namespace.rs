//! The status of one namespace, for a user who may not read the cluster's. The client has only that user's rights.

use super::ClusterStatus;
use super::collect::{Checks, Excuses, Presented, has_quorum, is_complete, present, time};
use super::reader::read_namespace;
use super::servers::server_problems;
use crate::gather::fetch;
use crate::problem::{Problem, Severity};
use coracle_client::{Client, ClientError, object_path};
use coracle_records::maintenance::Maintenance;
use futures::FutureExt;
use serde_json::Value;
use std::collections::BTreeSet;

/// The role `view` in a namespace lacks these. If one of them keeps a pod from running, that pod shows it.
const OPTIONAL_READS: [&str; 9] = [
    "backendtlspolicies",
    "gateways",
    "grpcroutes",
    "httproutes",
    "priorityclasses",
    "runtimeclasses",
    "secrets",
    "silences",
    "storageclasses",
];

/// Judges the namespace's workloads, claims, Services, Ingresses, Gateways and routes. The Namespace must be readable.
pub async fn collect_namespace(client: &Client, name: &str) -> Result<ClusterStatus, ClientError> {
    let client = &client.clone().with_cached_reads();
    let now = coracle_object::clock::now();
    let path = object_path("", "v1", "namespaces", None, Some(name), None);
    fetch(client, &path, &[]).await?;

    let (objects, has_quorum) = futures::join!(
        read_namespace(client, name, now.as_second()).boxed(),
        has_quorum(client)
    );
    let mut found = server_problems(&Value::Null, has_quorum);
    found.extend(objects.problems);
    objects.kills.report(&mut found);
    if let Some(routing) = objects.routing {
        let routes = routing.namespace_problems(client, name, now.as_second());
        found.extend(routes.boxed().await);
    }

    let excuses = Excuses {
        nodes: &[],
        turns: &Maintenance::default(),
        has_other_members: true,
    };
    let Presented {
        mut problems,
        in_progress,
        ..
    } = present(client, found, excuses, Checks::default(), now.as_second()).await;
    let forbidden = take_optional_reads(&mut problems);

    // The cluster's backup schedules name the claims of other namespaces.
    let mut volumes = objects.volumes.into_list();
    volumes.retain(|volume| volume.namespace == name);
    Ok(ClusterStatus {
        time: time(now),
        namespace: Some(name.to_owned()),
        well: problems
            .iter()
            .all(|problem| problem.severity != Severity::Act),
        complete: is_complete(&problems),
        forbidden,
        problems,
        in_progress,
        pods: objects.pods,
        unhealthy_pods: objects.unhealthy_pods,
        volumes,
        ..ClusterStatus::default()
    })
}

/// Removes the refusals that leave the status complete, and returns what was refused.
fn take_optional_reads(problems: &mut Vec<Problem>) -> BTreeSet<String> {
    let is_optional = |problem: &mut Problem| {
        let refused = problem.forbidden_read.as_deref();
        refused.is_some_and(|what| OPTIONAL_READS.contains(&what))
    };
    problems
        .extract_if(.., is_optional)
        .filter_map(|problem| problem.forbidden_read)
        .collect()
}
