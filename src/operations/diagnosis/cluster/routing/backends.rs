//! Ingresses and routes whose Services are missing, have no endpoints, or fail their real requests.

use super::facts::Facts;
use super::ingress::Backend;
use super::owner::Owner;
use super::service::Service;
use crate::cause::Cause;
use crate::problem::{Code, ObjectName, Problem, Severity};
use coracle_node_health::path_checks::{BackendTlsFault, Observation, RequestFailure};
use std::collections::BTreeMap;

/// The time that is left for a request to succeed.
const RECOVERY_SECONDS: u64 = 30;
/// Requests to a program that is still starting do not count.
const START_SECONDS: i64 = 60;

/// `known` has the problems of the Services.
pub fn problems<'a>(
    facts: &Facts,
    owner: Owner,
    backends: impl IntoIterator<Item = &'a Backend>,
    known: &BTreeMap<ObjectName, Vec<Problem>>,
) -> Vec<Problem> {
    let mut problems = Vec::new();
    for backend in backends {
        if facts.is_one_namespace && backend.namespace != owner.name.namespace {
            continue;
        }

        let service = facts.routing.service(&backend.namespace, &backend.service);
        let problem = match missing(owner, backend, service) {
            Some(cause) => {
                let cause = cause.command(format!("coracle -n {} get services", backend.namespace));
                let absent = service
                    .is_none()
                    .then(|| ObjectName::new("Service", &backend.namespace, &backend.service));
                Some(
                    owner
                        .problem(Code::IngressBackendMissing, Severity::Act, cause)
                        .depending_on(absent),
                )
            }
            None => service.and_then(|service| {
                let known = known.get(&service.name).map_or(&[][..], Vec::as_slice);
                closed(owner, service)
                    .or_else(|| tls_problem(facts, owner, backend))
                    .or_else(|| unavailable(facts, owner, backend, service, known))
                    .or_else(|| failing(facts, owner, backend, service))
            }),
        };
        problems.extend(
            problem.map(|problem| {
                problem.with_subject(format!("{}:{}", backend.service, backend.port))
            }),
        );
    }
    problems
}

fn missing(owner: Owner, backend: &Backend, service: Option<&Service>) -> Option<Cause> {
    let Backend {
        service: target,
        port,
        ..
    } = backend;
    let leads_to = |place: &str| Cause::new(format!("{owner} leads to {place}"));
    if target.is_empty() {
        return owner
            .is_ours
            .then(|| leads_to("a resource that is not a Service").mend("name a Service"));
    }
    let Some(service) = service else {
        return Some(
            leads_to(&format!("the Service {target:?}, which does not exist"))
                .mend("create the Service, or correct its name"),
        );
    };

    // An ExternalName Service need not list the ports of its host.
    if service.external_name.is_some() && (!owner.is_ours || port.parse::<u16>().is_ok()) {
        return None;
    }
    let has_port = service.ports.iter().any(|own| own.is_named_by(port));
    (!has_port).then(|| {
        leads_to(&format!(
            "port {port}, which the Service {target} does not have"
        ))
        .mend("name a TCP `port` of the Service, not its `targetPort`")
    })
}

/// The consequence of a problem of the Service.
fn unavailable(
    facts: &Facts,
    owner: Owner,
    backend: &Backend,
    service: &Service,
    known: &[Problem],
) -> Option<Problem> {
    let port = service
        .ports
        .iter()
        .find(|port| port.is_named_by(&backend.port))?
        .to_string();
    // The ingress uses neither the Service's addresses nor its traffic policies.
    let unrelated = [
        Code::LoadBalancerPending,
        Code::ServiceAddressUnreachable,
        Code::ServiceWithoutLocalPods,
    ];
    let root = known.iter().find(|problem| {
        (problem.subject.is_empty() || problem.subject == port)
            && !unrelated.iter().any(|code| problem.code == *code)
    });

    let cause = Cause::new(format!(
        "{owner} cannot serve its requests for Service {}",
        backend.service
    ));
    let problem = |severity, cause| owner.problem(Code::IngressUnavailable, severity, cause);
    match root {
        Some(root) if facts.is_thorough => Some(Problem {
            object: Some(owner.name.clone()),
            ..root.clone()
        }),
        Some(root) => {
            let cause = Cause {
                fix: root.fix.clone(),
                ..cause.because(&root.title)
            };
            Some(
                problem(root.severity, cause)
                    .depending_on([service.name.clone()])
                    .depending_on(root.depends_on.clone())
                    .early_if(root.is_early),
            )
        }
        None if service.is_scaled_to_zero() && !service.is_ignored => {
            let cause = cause.because(format!(
                "{} wants no pods, so clients get 503",
                service.workloads.first()?.name
            ));
            Some(problem(
                Severity::Watch,
                cause.mend(format!("scale it up, or delete the {}", owner.name.kind)),
            ))
        }
        None => None,
    }
}

fn tls_problem(facts: &Facts, owner: Owner, backend: &Backend) -> Option<Problem> {
    let service = &backend.service;
    let BackendTlsFault::Unusable(error) =
        facts
            .observed()
            .find_map(|(_, observation)| match observation {
                Observation::BackendTls {
                    namespace,
                    ingress: name,
                    service: target,
                    fault,
                } if owner.is_observed(namespace, name) && target == service => Some(fault),
                _ => None,
            })?;

    let cause = Cause::new(format!("{owner} answers 502 for Service {service}"))
        .because(format!("it cannot set up TLS: {error}"))
        .mend("create or correct that object");
    Some(owner.problem(Code::IngressBackendTlsInvalid, Severity::Act, cause))
}

fn closed(owner: Owner, service: &Service) -> Option<Problem> {
    // Routes read no annotations of Services.
    let why = (service.refusal.as_ref()).filter(|_| owner.is_ours && owner.is_ingress())?;
    let cause = Cause::new(format!(
        "{owner} does not serve Service {}",
        service.name.name
    ))
    .because(format!("the routes to that Service are closed, as {why}"))
    .mend("correct that annotation of the Service, or replace it with one on the Ingress");
    Some(owner.problem(Code::IngressClosed, Severity::Act, cause))
}

fn failing(facts: &Facts, owner: Owner, backend: &Backend, service: &Service) -> Option<Problem> {
    let failures = facts
        .observed()
        .filter_map(|(node, observation)| match observation {
            Observation::Requests(failure)
                if owner.is_observed(&failure.namespace, &failure.trial.ingress)
                    && failure.service == backend.service
                    && failure.port == backend.port =>
            {
                Some((node, failure))
            }
            _ => None,
        });
    let is_proven = |failure: &RequestFailure| !failure.trial.is_doubtful;
    let (node, failure) = failures
        .max_by_key(|(_, failure)| (is_proven(failure), failure.calls.seconds_since_first))?;
    if !owner.is_ours || service.is_ignored {
        return None;
    }

    let calls = &failure.calls;
    let last = facts.now.saturating_sub_unsigned(calls.seconds_since_last);
    let has_restarted = service.has_started_since(last);
    let evidence = format!(
        "node {node} has tried {}: {}",
        failure.trial.url, calls.error
    );
    let for_certificates = if owner.is_ingress() {
        "set nginx.ingress.kubernetes.io/proxy-ssl-secret and proxy-ssl-name, or proxy-ssl-verify=off"
    } else {
        "name its authority and hostname in a BackendTLSPolicy"
    };
    let cause = Cause::new(format!(
        "the requests of {owner} to Service {} keep failing", backend.service
    ))
    .because(evidence)
    .mend(format!(
        "read the application's log, and set the port's appProtocol if it speaks HTTPS or gRPC. If its certificate is \
         refused, {for_certificates}",
    ));
    let cause = if service.pods.is_empty() {
        cause
    } else {
        cause.command(service.command(&format!("logs service/{}", backend.service)))
    };

    let is_starting = service
        .pods
        .iter()
        .any(|pod| !pod.is_probed && facts.is_within(START_SECONDS, pod.started));
    let problem = owner.problem(
        Code::IngressRequestsFail,
        super::act_if(is_proven(failure)),
        cause,
    );
    Some(
        problem
            .depending_on(service.workload_names())
            .early_if(is_starting || has_restarted || calls.seconds_since_first < RECOVERY_SECONDS),
    )
}
