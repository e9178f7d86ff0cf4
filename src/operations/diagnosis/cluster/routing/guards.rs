//! Ingresses and routes that refuse their users, because their passwords or their sign-in service are not available.

use super::APPLY_SECONDS;
use super::facts::Facts;
use super::owner::Owner;
use crate::cause::Cause;
use crate::problem::{Code, ObjectName, Problem, Severity};
use coracle_ingress_rules::guards::SignInUrl;
use coracle_ingress_rules::passwords::PasswordsError;
use coracle_ingress_rules::route::Policy;
use coracle_node_health::path_checks::Observation;

/// The time that a sign-in service has to restart.
const RESTART_SECONDS: u64 = 30;

/// Problems that others may share. `host` is the first one that the owner serves.
pub fn problems(facts: &Facts, owner: Owner, policy: &Policy, host: Option<&str>) -> Vec<Problem> {
    if !owner.is_ours || policy.is_closed {
        return Vec::new();
    }
    passwords(facts, owner, policy)
        .into_iter()
        .chain(sign_in(facts, owner, policy, host))
        .collect()
}

fn passwords(facts: &Facts, owner: Owner, policy: &Policy) -> Option<Problem> {
    let secret = &policy.guards.password.as_ref()?.secret;
    let error = facts.password_errors.get(secret)?;
    let object = ObjectName::new("Secret", &secret.namespace, &secret.name);

    let cause = Cause::new(format!(
        "{owner} refuses the users of Secret {}",
        secret.name
    ))
    .because(format!("the Secret cannot be used: {error}"))
    .mend("write the file `auth` with `htpasswd -B -c auth USER`, and put it into the Secret");
    let cause = match error {
        PasswordsError::Missing => cause.command(format!(
            "coracle -n {} create secret generic {} --from-file=auth",
            secret.namespace, secret.name
        )),
        _ => cause,
    };
    let problem = owner.problem(Code::IngressPasswordsInvalid, Severity::Act, cause);
    Some(
        problem
            .with_subject(format!("{}/{}", secret.namespace, secret.name))
            .depending_on([object]),
    )
}

fn sign_in(
    facts: &Facts,
    owner: Owner,
    policy: &Policy,
    own_host: Option<&str>,
) -> Option<Problem> {
    let url = &policy.guards.sign_in.as_ref()?.url;
    let host = url.host.as_deref().or(own_host)?;
    let cause = Cause::new(format!(
        "{owner} is shut, because its sign-in service {host} fails"
    ))
    .mend("check that the service runs, and the host, port and path in auth-url");
    let problem = |cause| {
        let service = url
            .service()
            .map(|service| ObjectName::new("Service", service.namespace, service.name));
        let subject = url
            .port
            .map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"));
        owner
            .problem(Code::IngressSignInFailing, Severity::Act, cause)
            .with_subject(subject)
            .depending_on(service)
    };

    if let Some(why) = service_fault(facts, owner, url) {
        return Some(
            problem(cause.because(why)).early_if(facts.is_within(APPLY_SECONDS, owner.edited)),
        );
    }

    let (node, calls) = facts
        .observed()
        .find_map(|(node, observation)| match observation {
            Observation::SignIn {
                namespace,
                ingress: name,
                calls,
            } if owner.is_observed(namespace, name) => Some((node, calls)),
            _ => None,
        })?;
    let cause = cause
        .because(format!(
            "the last {} calls from node {node} have all failed",
            calls.count
        ))
        .said(&calls.error);
    Some(problem(cause).early_if(calls.seconds_since_first < RESTART_SECONDS))
}

/// The faults that show without a request.
fn service_fault(facts: &Facts, owner: Owner, url: &SignInUrl) -> Option<String> {
    let name = url
        .service()
        .filter(|name| !facts.is_one_namespace || name.namespace == owner.name.namespace)?;
    let Some(service) = facts.routing.service(name.namespace, name.name) else {
        return Some(format!(
            "Service {}/{} does not exist",
            name.namespace, name.name
        ));
    };

    let number = url.port.unwrap_or(if url.is_https { 443 } else { 80 });
    if service.external_name.is_none()
        && !service
            .ports
            .iter()
            .any(|port| port.number == i64::from(number))
    {
        return Some(format!("{} has no port {number}", service.name));
    }
    service
        .is_scaled_to_zero()
        .then(|| format!("the workload of {} wants no pods", service.name))
}
