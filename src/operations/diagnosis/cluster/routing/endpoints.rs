//! Services that have nowhere to send a connection.

use super::facts::Facts;
use super::service::{Port, Service};
use super::{APPLY_SECONDS, act_if};
use crate::cause::Cause;
use crate::problem::{Code, Problem, Severity};
use coracle_object::json_fields::text;
use std::collections::BTreeSet;

/// Values of a label, or nodes, that a message lists.
const LISTED_MAX: usize = 5;
/// How long an init container may leave visitors without an answer. Other pods have longer.
const INITIALISATION_SECONDS: i64 = 180;

/// A problem that makes further checks of its ports pointless.
pub fn problem(facts: &Facts, service: &Service) -> Option<Problem> {
    let problem = |code, cause| {
        Problem::new(
            code,
            act_if(service.is_needed()),
            service.name.clone(),
            cause,
        )
    };
    if let Some(target) = &service.external_name {
        let cause = dangling_alias(facts, service, target)?;
        return Some(
            problem(Code::ServiceWithoutEndpoints, cause)
                .early_if(facts.is_within(APPLY_SECONDS, service.edited)),
        );
    }

    if !service.selector.is_empty() && service.pods.is_empty() && service.workloads.is_empty() {
        let severity =
            act_if(service.is_needed() || facts.routing.governing.contains(&service.name));
        return Some(Problem::new(
            Code::ServiceWithoutPods,
            severity,
            service.name.clone(),
            unmatched(facts, service),
        ));
    }

    // A DaemonSet cannot be scaled to zero, so it has lost its nodes or their labels.
    if service.is_scaled_to_zero()
        && service
            .workloads
            .iter()
            .all(|workload| workload.name.kind == "DaemonSet")
    {
        let cause = Cause::new(format!("Service {} has no pod", service.name.name))
            .because("its DaemonSet fits no ready node")
            .mend("label a node for it, or correct its node selector and tolerations")
            .command(service.command("get daemonsets"));
        return Some(
            problem(Code::ServiceWithoutEndpoints, cause)
                .early_if(facts.is_within(APPLY_SECONDS, service.edited)),
        );
    }

    let ending = service
        .pods
        .iter()
        .find(|pod| pod.keeps_ending && !pod.is_ignored);
    if let Some(pod) = ending.filter(|_| service.is_needed() && service.waits_for_pods()) {
        let cause = Cause::new(format!("Service {} has no ready pod", service.name.name))
            .because(format!(
                "the program of pod {} keeps exiting with code 0",
                pod.name
            ))
            .mend("keep the program running in the foreground")
            .command(service.command(&format!("logs {}", pod.name)));
        return Some(problem(Code::PodsNotReady, cause).depending_on(service.workload_names()));
    }

    if let Some(cause) = stalled_initialisation(facts, service) {
        return Some(problem(Code::PodsNotReady, cause).depending_on(service.workload_names()));
    }

    let is_waiting = service.waits_for_pods() || service.is_scaled_to_zero() && facts.is_thorough;
    is_waiting.then(|| {
        problem(Code::PodsNotReady, no_ready_pod(service))
            .depending_on(service.workload_names())
            .early_if(true)
    })
}

/// Visitors get errors because of an init container, and no pod that it might wait for is still on its way.
fn stalled_initialisation(facts: &Facts, service: &Service) -> Option<Cause> {
    let has_visitors = service.is_exposed || service.ports.iter().any(|port| port.is_backend);
    let mut pods = service.pods.iter().filter(|pod| !pod.is_ignored);
    let (pod, init) = pods.find_map(|pod| Some((pod, pod.initialisation.as_ref()?)))?;
    if !has_visitors
        || !service.waits_for_pods()
        || facts.is_within(INITIALISATION_SECONDS, init.started)
    {
        return None;
    }

    let mut neighbours = (facts.routing.pods.iter()).filter(|other| {
        other.workload.namespace == service.name.namespace && other.workload != pod.workload
    });
    if neighbours
        .any(|other| !other.is_ready || facts.is_within(INITIALISATION_SECONDS, other.started))
    {
        return None;
    }

    let cause = Cause::new(format!("Service {} has no ready pod", service.name.name))
        .because(format!(
            "init container {:?} of pod {} has run for over {} minutes, and nothing else in its namespace is starting",
            init.container, pod.name, INITIALISATION_SECONDS / 60
        ))
        .mend("read in its log what it waits for, and check the names in its command")
        .command(service.command(&format!("logs {} -c {}", pod.name, init.container)));
    Some(cause)
}

fn selector(service: &Service) -> String {
    let pairs = service
        .selector
        .iter()
        .map(|(key, value)| format!("{key}={value}"));
    pairs.collect::<Vec<_>>().join(",")
}

fn unmatched(facts: &Facts, service: &Service) -> Cause {
    let mut cause = Cause::new(format!("Service {} leads nowhere", service.name.name))
        .because(format!("its selector {} matches no pod", selector(service)));

    let mut others = BTreeSet::new();
    for labels in facts
        .routing
        .labels
        .get(&service.name.namespace)
        .into_iter()
        .flatten()
    {
        let differing = labels.iter().filter(|(key, value)| {
            service
                .selector
                .get(*key)
                .is_some_and(|wanted| wanted != *value)
        });
        others.extend(differing.map(|(key, value)| format!("{key}={value}")));
    }
    if !others.is_empty() {
        let others: Vec<String> = others.into_iter().take(LISTED_MAX).collect();
        cause = cause.because(format!("pods in its namespace have {}", others.join(", ")));
    }
    cause
        .mend("correct the selector or the pods' labels, or delete the Service")
        .command(service.command("get pods --show-labels"))
}

fn no_ready_pod(service: &Service) -> Cause {
    let selector = selector(service);
    let cause = Cause::new(format!("Service {} has no ready pod", service.name.name));
    let cause = match service.pods.len() {
        0 => cause
            .because(format!(
                "the workload with the labels {selector} has no pods now"
            ))
            .mend("scale it up, or ask why it has none"),
        pods => cause
            .because(format!(
                "none of the {pods} pods with the labels {selector} is ready"
            ))
            .mend("ask why one of them is not"),
    };
    cause.command(service.command(&format!("get pods -l {selector}")))
}

fn dangling_alias(facts: &Facts, service: &Service, target: &str) -> Option<Cause> {
    let mut labels = target
        .trim_end_matches('.')
        .strip_suffix(".svc.cluster.local")?
        .rsplit('.');
    let namespace = labels.next()?;
    let name = labels.next()?;
    if facts.is_one_namespace && namespace != service.name.namespace {
        return None;
    }

    let why = match facts.routing.service(namespace, name) {
        None => format!("there is no Service {name} in namespace {namespace}"),
        Some(found) if found.name == service.name => "that is its own name".to_owned(),
        Some(_) => return None,
    };
    let cause = Cause::new(format!(
        "Service {} is an alias of {target}, which leads nowhere",
        service.name.name
    ));
    Some(
        cause
            .because(why)
            .mend("correct `externalName`, or create that Service"),
    )
}

/// For a port without a ready endpoint.
pub fn port_problem(
    facts: &Facts,
    service: &Service,
    port: &Port,
    is_urgent: bool,
) -> Option<Problem> {
    let name = &service.name.name;
    let problem = |code, cause| Problem::new(code, act_if(is_urgent), service.name.clone(), cause);
    if let Some(target) = &port.target_name
        && !service.pods.is_empty()
        && !service
            .pods
            .iter()
            .any(|pod| pod.port(target, &port.protocol).is_some())
    {
        let cause = Cause::new(format!(
            "Service {name} leads to the port {target:?}, which none of its pods has"
        ))
        .mend(format!(
            "correct `targetPort`, or give a container's {} port that name",
            port.protocol.to_uppercase()
        ));
        return Some(problem(Code::ServicePortMissing, cause));
    }

    let cause = Cause::new(format!("Service {name} has no endpoint for port {port}"));
    let cause = if service.selector.is_empty() {
        cause
            .because("it has no selector, and no EndpointSlice has a ready address and a port of that name")
            .mend("add a selector, or create or correct its EndpointSlice")
    } else {
        cause
            .because("its EndpointSlices do not list its ready pods")
            .mend("compare its IP family and ports with those of the pods")
    };
    let cause = cause.command(service.command(&format!(
        "get endpointslices -l kubernetes.io/service-name={name}"
    )));
    let first_start = service
        .ready_pods()
        .map(|pod| pod.started)
        .min()
        .unwrap_or(0);
    // The slices are read after the pods, which may have been stopped in between.
    let is_stopping = !service.workloads.is_empty()
        && !service.workloads.iter().any(|workload| workload.wants_pods);
    let is_early = is_stopping || facts.is_within(APPLY_SECONDS, service.edited.max(first_start));
    facts.has_slices.then(|| {
        problem(Code::ServiceWithoutEndpoints, cause)
            .depending_on(service.workload_names())
            .early_if(is_early)
    })
}

/// With a traffic policy `Local`, a node without a pod drops the Service's connections.
pub fn local_policy_problem(facts: &Facts, service: &Service) -> Option<Problem> {
    let field = if service.is_internally_local {
        "internalTrafficPolicy"
    } else if service.is_externally_local && service.is_node_port {
        "externalTrafficPolicy"
    } else {
        return None;
    };
    let nodes = facts.nodes.iter().map(|node| text(node, "/metadata/name"));
    let mut lacking: Vec<&str> = nodes
        .filter(|node| !service.pods.iter().any(|pod| pod.node == *node))
        .collect();
    if lacking.is_empty() || service.pods.is_empty() {
        return None;
    }

    lacking.truncate(LISTED_MAX);
    let cause = Cause::new(format!(
        "Service {} does not answer on {}",
        service.name.name,
        lacking.join(", ")
    ))
    .because(format!("its {field} is Local, and it has no pod there"))
    .mend("set the policy to Cluster, or run a pod on each node");
    let problem = Problem::new(
        Code::ServiceWithoutLocalPods,
        Severity::Watch,
        service.name.clone(),
        cause,
    );
    Some(problem.depending_on(service.workload_names()))
}
