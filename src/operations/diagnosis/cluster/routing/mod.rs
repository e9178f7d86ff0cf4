//! Judges everything between a client and a pod: Services, Ingresses, Gateways, routes, NetworkPolicies and webhooks.
//!
//! [`Routing`] takes the Services, then the pods and workloads, one by one. `facts.rs` reads the rest. The other files
//! are pure functions of those facts.

mod addresses;
mod backends;
mod certificates;
mod claims;
mod endpoints;
mod facts;
mod gateway;
mod guards;
mod index;
mod ingress;
mod ingress_controllers;
mod issuance;
mod owner;
mod policies;
mod ports;
mod service;
#[cfg(test)]
mod tests;
mod webhooks;

pub use gateway::{JUDGED as JUDGED_GATEWAY_KINDS, certificate_secrets, gateway_kind};
pub use index::Routing;
pub use issuance::read as read_issuance;
pub use owner::observed_name;
pub use service::ungranted_port;

use super::node_reports::NodeReports;
use crate::cause::Cause;
use crate::gather::each;
use crate::problem::{Code, ObjectName, Problem, Severity};
use coracle_client::{Client, object_path};
use coracle_node_health::path_checks::Observation;
use coracle_object::json_fields::{list, text};
use coracle_object::time::unix_seconds;
use facts::Facts;
use serde_json::Value;
use std::collections::BTreeMap;

/// Objects that belong together may be applied this far apart.
const APPLY_SECONDS: i64 = 30;
/// Group, resource and kind, in the order in which [`Routing`] takes them.
const INDEXED: [(&str, &str, &str); 7] = [
    ("", "services", "Service"),
    ("", "pods", "Pod"),
    ("apps", "deployments", "Deployment"),
    ("apps", "statefulsets", "StatefulSet"),
    ("apps", "daemonsets", "DaemonSet"),
    ("batch", "cronjobs", "CronJob"),
    ("", "replicationcontrollers", "ReplicationController"),
];

impl Routing {
    /// Needs all Services, pods and workloads of the cluster.
    pub async fn problems(
        self,
        client: &Client,
        nodes: &[Value],
        reports: &NodeReports,
        now: i64,
    ) -> Vec<Problem> {
        let mut problems = Vec::new();
        let mut facts = Facts {
            routing: self,
            nodes,
            observations: reports.parts("/paths", &mut problems),
            now,
            ..Facts::default()
        };

        problems.extend(facts.read(client, None).await);
        problems.extend(judge(&facts));
        problems
    }

    /// Needs all Services, pods and workloads of the namespace. What only nodes can observe is left out.
    pub async fn namespace_problems(
        self,
        client: &Client,
        namespace: &str,
        now: i64,
    ) -> Vec<Problem> {
        let mut facts = Facts {
            routing: self,
            now,
            is_one_namespace: true,
            ..Facts::default()
        };

        let mut problems = facts.read(client, Some(namespace)).await;
        problems.extend(judge(&facts));
        problems
    }
}

/// For `coracle why`: all that keeps the Services, Ingresses, Gateways and routes of a namespace from answering, even on purpose.
pub async fn routing_problems(client: &Client, namespace: &str) -> Vec<Problem> {
    let mut routing = Routing::default();
    for (group, resource, kind) in INDEXED {
        let path = object_path(group, "v1", resource, Some(namespace), None, None);
        let mut add = |object| match kind {
            "Service" => routing.add_service(&object),
            "Pod" => routing.add_pod(&object),
            _ => routing.add_workload(kind, &object),
        };
        if let Err(error) = each(client, &path, &mut add).await {
            return vec![Problem::unknown(resource, &error)];
        }
    }

    let mut nodes = Vec::new();
    let listed = each(client, "/api/v1/nodes", &mut |node| nodes.push(node)).await;
    if let Some(error) = listed.err().filter(|error| error.code() != Some(403)) {
        return vec![Problem::unknown("nodes", &error)];
    }

    let mut facts = Facts {
        routing,
        nodes: &nodes,
        now: coracle_object::clock::now().as_second(),
        is_one_namespace: true,
        is_thorough: true,
        ..Facts::default()
    };
    let mut problems = facts.read(client, Some(namespace)).await;
    problems.extend(judge(&facts));
    problems
}

/// The problems of Ingresses, Gateways and routes.
#[derive(Default)]
struct Findings {
    own: Vec<Problem>,
    /// Their subject is a cause that other objects may have too.
    shared: Vec<Problem>,
}

fn judge(facts: &Facts) -> Vec<Problem> {
    let mut problems = Vec::new();
    for service in facts.routing.services.values() {
        if service.is_ignored && !facts.is_thorough {
            continue;
        }
        if service.is_built_in() {
            problems.extend(addresses::of_api(facts, service));
            continue;
        }
        problems.extend(addresses::problem(facts, service));
        problems.extend(addresses::other_balancer(service));
        // Its endpoints are judged with the Ingresses and Gateways.
        if service.is_ingress {
            continue;
        }
        if let Some(problem) = endpoints::problem(facts, service) {
            problems.push(problem);
            continue;
        }
        problems.extend(ports::problems(facts, service));
        problems.extend(policies::problem(facts, service));
        problems.extend(endpoints::local_policy_problem(facts, service));
    }

    let mut by_service: BTreeMap<ObjectName, Vec<Problem>> = BTreeMap::new();
    for problem in &problems {
        if let Some(service) = problem.object.clone() {
            by_service.entry(service).or_default().push(problem.clone());
        }
    }

    let claims = claims::Claims::new(&facts.ingresses);
    let mut found = Findings::default();
    for ingress in &facts.ingresses {
        if ingress.is_ignored && !facts.is_thorough {
            continue;
        }
        let Findings { own, shared } = &mut found;
        let owner = ingress.owner();
        let host = ingress.routes.first().map(|route| route.host.as_str());
        own.extend(backends::problems(
            facts,
            owner,
            ingress.backends(),
            &by_service,
        ));
        own.extend(ingress_controllers::rule_problems(facts, &claims, ingress));
        shared.extend(ingress_controllers::problems(facts, ingress));
        shared.extend(ingress_controllers::closed(ingress));
        shared.extend(guards::problems(facts, owner, &ingress.policy, host));
        shared.extend(certificates::problems(facts, ingress));
    }
    gateway::judge(facts, &by_service, &mut found);
    problems.extend(found.own);
    problems.extend(if facts.is_thorough {
        found.shared
    } else {
        merge_equal_causes(found.shared)
    });

    problems.extend(webhooks::problems(facts));
    for (node, observation) in facts.observed() {
        if let Observation::Unchecked { subject, error } = observation {
            let cause = Cause::new(format!("cannot check {subject} on node {node}"))
                .said(error)
                .mend("try again");
            problems.push(
                Problem::without_object(Code::Unknown, Severity::Watch, cause)
                    .with_subject(format!("{node}/{subject}")),
            );
        }
    }
    problems
}

/// Many objects fail for one certificate or controller, which is their problems' subject. The first stands for all.
fn merge_equal_causes(problems: Vec<Problem>) -> Vec<Problem> {
    let mut merged: Vec<Problem> = Vec::new();
    let mut positions = BTreeMap::new();
    for problem in problems {
        let cause = (
            problem.code.clone(),
            problem.subject.clone(),
            problem.severity,
            problem.is_early,
        );
        let position = *positions.entry(cause).or_insert(merged.len());
        match merged.get_mut(position) {
            Some(first) if first.object == problem.object => {}
            Some(first) => first.affected.extend(problem.object),
            None => merged.push(problem),
        }
    }
    merged
}

/// Unix seconds. A missing time counts as long ago.
fn time_at(object: &Value, pointer: &str) -> i64 {
    unix_seconds(text(object, pointer)).unwrap_or(0)
}

/// When an object was created or last edited, apart from its status.
fn last_edit(object: &Value) -> i64 {
    list(object, "/metadata/managedFields")
        .iter()
        .filter(|entry| text(entry, "/subresource").is_empty())
        .map(|entry| time_at(entry, "/time"))
        .fold(time_at(object, "/metadata/creationTimestamp"), i64::max)
}

fn act_if(is_urgent: bool) -> Severity {
    if is_urgent {
        Severity::Act
    } else {
        Severity::Watch
    }
}
