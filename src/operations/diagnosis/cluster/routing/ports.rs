//! Ports of Services whose ready endpoints accept no connections, as nodes report them.

use super::facts::Facts;
use super::index::Pod;
use super::service::{Port, Service};
use super::{APPLY_SECONDS, act_if, endpoints};
use crate::cause::Cause;
use crate::cluster::{Code, Problem};
use coracle_node_health::path_checks::{Observation, PortFailure, PortFault};
use std::collections::BTreeMap;

/// A pod without a probe is ready before it listens.
const START_SECONDS: i64 = 60;
/// A program may close its port for a moment, to reload.
const RELOAD_SECONDS: u64 = 10;
/// Charts list ports and Services with these words, also when the feature is off.
const OPTIONAL_WORDS: [&str; 7] = [
    "metric",
    "prom",
    "telemetry",
    "debug",
    "pprof",
    "jmx",
    "stats",
];

struct FailedEndpoint<'a> {
    node: &'a str,
    pod: Option<&'a Pod>,
    failure: &'a PortFailure,
}

pub fn problems(facts: &Facts, service: &Service) -> Vec<Problem> {
    if service.external_name.is_some() || service.is_scaled_to_zero() {
        return Vec::new();
    }
    let failures: Vec<_> = service
        .ports
        .iter()
        .map(|port| (port, failed_endpoints(facts, service, port)))
        .collect();
    let is_dead = failures
        .iter()
        .all(|(port, failed)| failed.len() == port.endpoints.len());

    let mut problems = Vec::new();
    for (port, failed) in failures {
        let is_needed = port.is_backend || !service.is_optional && !looks_optional(service, port);
        let problem = match failed
            .iter()
            .min_by_key(|endpoint| endpoint.is_early(facts, service))
        {
            Some(example) => {
                let is_used = example.failure.has_listened
                    || example.failure.fault == PortFault::QueueFull
                    || port.is_backend;
                let is_mistake = is_dead
                    || failed.len() < port.endpoints.len()
                    || example.is_misdirected(service);
                let cause = example.cause(service, port, failed.len());
                let problem = Problem::new(
                    Code::ServicePortClosed,
                    act_if(is_used || is_needed && is_mistake),
                    service.name.clone(),
                    cause,
                );
                Some(
                    problem
                        .depending_on(example.pod.map(|pod| pod.workload.clone()))
                        .early_if(example.is_early(facts, service)),
                )
            }
            None if port.endpoints.is_empty() => {
                endpoints::port_problem(facts, service, port, is_needed)
            }
            None => None,
        };
        problems.extend(problem.map(|problem| problem.with_subject(port.to_string())));
    }

    // If no port works, they have one cause.
    if is_dead {
        problems.sort_by_key(|problem| (problem.is_early, problem.severity));
        problems.truncate(1);
    }
    problems
}

fn looks_optional(service: &Service, port: &Port) -> bool {
    let has_word = OPTIONAL_WORDS.iter().any(|word| port.name.contains(word));
    has_word || service.name.name.ends_with("-metrics")
}

/// A report may be older than the endpoints, so only failures of current ones count.
fn failed_endpoints<'a>(
    facts: &'a Facts,
    service: &'a Service,
    port: &Port,
) -> Vec<FailedEndpoint<'a>> {
    let mut failed = BTreeMap::new();
    for (node, observation) in facts.observed() {
        if let Observation::Port(failure) = observation
            && failure.protocol == port.protocol
            && port.endpoints.contains(&failure.address)
        {
            let pod = service
                .pods
                .iter()
                .find(|pod| pod.addresses.contains(&failure.address.ip()))
                .map(|pod| &**pod);
            if pod.map_or(service.selector.is_empty(), |pod| {
                pod.node == node && !pod.is_ignored
            }) {
                failed
                    .entry(failure.address)
                    .or_insert(FailedEndpoint { node, pod, failure });
            }
        }
    }
    failed.into_values().collect()
}

impl FailedEndpoint<'_> {
    fn is_early(&self, facts: &Facts, service: &Service) -> bool {
        let Some(pod) = self.pod else {
            return facts.is_within(APPLY_SECONDS, service.edited);
        };
        self.failure.seconds < RELOAD_SECONDS
            || !pod.is_probed && facts.is_within(START_SECONDS, pod.started)
    }

    /// Whether the pod seems to serve this port in another place. Otherwise it may be that of a disabled feature.
    fn is_misdirected(&self, service: &Service) -> bool {
        let is_target = |open: &String| {
            service.ports.iter().any(|port| {
                port.endpoints
                    .iter()
                    .any(|endpoint| format!("{}/{}", endpoint.port(), port.protocol) == *open)
            })
        };
        let mut declared = self.pod.iter().flat_map(|pod| &pod.ports);
        let is_declared = declared.any(|port| {
            port.number == i64::from(self.failure.address.port())
                && port.protocol == self.failure.protocol
        });
        self.failure.fault != PortFault::Closed
            || !is_declared && !self.failure.open_ports.iter().all(is_target)
    }

    fn cause(&self, service: &Service, port: &Port, failed: usize) -> Cause {
        let PortFailure {
            address,
            protocol,
            fault,
            open_ports,
            has_listened,
            ..
        } = self.failure;
        let name = &service.name.name;
        let cause = Cause::new(match port.endpoints.len() {
            all if all == failed => format!("Service {name} does not answer on port {port}"),
            all => {
                format!("Service {name} fails on port {port} at {failed} of its {all} endpoints")
            }
        });
        let Some(Pod { name: pod, .. }) = self.pod else {
            let verb = if *fault == PortFault::NoAnswer {
                "does not answer"
            } else {
                "refuses"
            };
            return cause
                .because(format!(
                    "its endpoint {address} {verb} connections from node {}",
                    self.node
                ))
                .mend("start the server at that address, or correct the Service's EndpointSlice");
        };

        let target = format!("{}/{protocol}", address.port());
        let restart = "read its log and restart it; a liveness probe would do that for you";
        let cause = match fault {
            PortFault::LoopbackOnly => cause
                .because(format!(
                    "pod {pod} listens on {target} only at its loopback address"
                ))
                .mend("make the program listen on 0.0.0.0 or ::"),
            PortFault::OtherFamily => cause
                .because(format!(
                    "pod {pod} listens on {target}, but not in the IP family of {}",
                    address.ip()
                ))
                .mend("make the program listen on ::, or change the Service's `ipFamilies`"),
            PortFault::QueueFull | PortFault::NoAnswer => cause
                .because(format!(
                    "pod {pod} has stopped accepting connections on {target}"
                ))
                .mend(restart),
            PortFault::Closed if *has_listened => cause
                .because(format!("pod {pod} no longer listens on {target}"))
                .mend(restart),
            PortFault::Closed if open_ports.is_empty() => cause
                .because(format!(
                    "pod {pod} is ready, but does not listen on {target}"
                ))
                .mend("read its log; if it is still starting, give it a readiness probe"),
            PortFault::Closed => cause
                .because(format!(
                    "pod {pod} listens on {}, and not on {target}",
                    open_ports.join(", ")
                ))
                .mend("correct the Service's `targetPort` or `protocol`, or remove the port"),
        };
        cause.command(service.command(&format!("logs {pod}")))
    }
}
