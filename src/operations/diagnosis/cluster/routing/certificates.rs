//! TLS Secrets of Ingresses that clients refuse, or soon will.

use super::facts::Facts;
use super::ingress::{Ingress, Tls};
use super::{APPLY_SECONDS, act_if, issuance};
use crate::cause::Cause;
use crate::cluster::objects::is_ignored;
use crate::cluster::{Code, Problem, Severity};
use coracle_ingress_rules::issuance::State;
use coracle_ingress_rules::tls_secret::{CertificateError, Leaf, SECRET_TYPE, covers};
use coracle_object::json_fields::text;
use coracle_object::time::human_duration;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

const DAY: i64 = 24 * 3600;
/// Time for cert-manager to get a certificate, which may wait for DNS.
const ISSUE_SECONDS: i64 = 600;
/// The issuer's clock may be ahead of the cluster's.
const CLOCK_SKEW_SECONDS: i64 = 60;
const NAMES_MAX: usize = 5;

pub enum Secret {
    Missing,
    Ignored,
    Found {
        has_tls_type: bool,
        leaf: Result<Leaf, CertificateError>,
    },
}

impl Secret {
    /// `secret` is null if it does not exist.
    pub fn new(secret: &Value) -> Secret {
        match secret {
            Value::Null => Secret::Missing,
            _ if is_ignored(secret) => Secret::Ignored,
            _ => Secret::Found {
                has_tls_type: text(secret, "/type") == SECRET_TYPE,
                leaf: Leaf::of(secret),
            },
        }
    }
}

pub fn problems(facts: &Facts, ingress: &Ingress) -> Vec<Problem> {
    ingress
        .tls
        .iter()
        .filter_map(|tls| {
            let mut problem = issuance::explain(facts, ingress, tls, problem(facts, ingress, tls))?;
            let is_unusable = problem.code == Code::IngressCertificateInvalid
                || problem.code == Code::IngressCertificateNotIssued;
            if is_unusable && problem.severity == Severity::Watch && !tls.secret.name.is_empty() {
                problem
                    .reasons
                    .push("Another Secret has a certificate for its hosts.".to_owned());
            }
            Some(problem)
        })
        .collect()
}

/// Issuers renew when a third of the lifetime is left, so both limits come after that.
fn expiry_severity(leaf: &Leaf, now: i64) -> Option<Severity> {
    let lifetime = leaf.not_after - leaf.not_before;
    let left = leaf.not_after - now;
    (left < (lifetime / 4).min(21 * DAY)).then(|| act_if(left < (lifetime / 6).min(7 * DAY)))
}

/// The hosts whose clients get this certificate.
fn served_hosts<'a>(ingress: &'a Ingress, tls: &'a Tls) -> Vec<&'a str> {
    let mut hosts = Vec::new();
    for route in &ingress.routes {
        let has_host = |tls: &Tls| tls.hosts.iter().any(|host| covers(host, &route.host));
        let is_fallback = tls.hosts.is_empty() && ingress.tls.len() == 1;
        let has_own_entry = ingress
            .tls
            .iter()
            .any(|other| other.hosts.contains(&route.host));
        if !route.host.is_empty() && !has_own_entry && (is_fallback || has_host(tls)) {
            hosts.push(route.host.as_str());
        }
        hosts.extend(
            tls.hosts
                .iter()
                .map(String::as_str)
                .filter(|host| route.host.is_empty() || covers(&route.host, host)),
        );
    }
    hosts
}

/// The hosts and wildcards that have a usable Secret, by whether their Ingress is the built-in controller's.
pub type Served = BTreeMap<bool, BTreeSet<String>>;

fn index_served(facts: &Facts) -> Served {
    let is_in =
        |patterns: &[String], host: &str| patterns.iter().any(|pattern| covers(pattern, host));
    let mut served = Served::new();
    for ingress in &facts.ingresses {
        for tls in &ingress.tls {
            if let Some(Secret::Found {
                has_tls_type: true,
                leaf: Ok(leaf),
            }) = facts.secrets.get(&tls.secret)
            {
                let in_both = tls.hosts.iter().chain(&leaf.names).filter(|host| {
                    is_in(&leaf.names, host) && (tls.hosts.is_empty() || is_in(&tls.hosts, host))
                });
                served
                    .entry(ingress.is_ours)
                    .or_default()
                    .extend(in_both.map(|host| host.to_ascii_lowercase()));
            }
        }
    }
    served
}

/// Whether the controller has a usable Secret for this host from any Ingress.
fn has_certificate(facts: &Facts, ingress: &Ingress, host: &str) -> bool {
    let served = facts.served.get_or_init(|| index_served(facts));
    let host = host.to_ascii_lowercase();
    served.get(&ingress.is_ours).is_some_and(|names| {
        names.contains(&host)
            || host
                .split_once('.')
                .is_some_and(|(_, domain)| names.contains(&format!("*.{domain}")))
    })
}

fn advise(facts: &Facts, ingress: &Ingress, tls: &Tls, cause: Cause) -> Cause {
    let secret = &tls.secret.name;
    let namespace = &tls.secret.namespace;
    let entry = issuance::entry(facts, tls);
    let cause = issuance::with_clock(facts, cause);
    if entry.is_some_and(|entry| entry.state == State::Ready) {
        return cause
            .mend("check the cluster's clock, and Coracle's certificates")
            .command("coracle tls ls");
    }

    let cause = if ingress.has_issuer {
        cause
            .mend("check that cert-manager runs, and why it has not issued the certificate")
            .command(format!(
                "coracle -n {namespace} describe certificate {secret}"
            ))
    } else {
        cause
            .mend("create the Secret with a valid certificate; delete an old one first")
            .command(format!(
                "kubectl -n {namespace} create secret tls {secret} --cert=FILE --key=FILE"
            ))
    };
    match entry {
        Some(entry) => cause.because(&entry.reason).mend(format!("or {}", entry.advice)),
        None if ingress.is_ours => cause.mend("or let Coracle issue and renew it: `coracle tls acme --agree-tos` for public names, `coracle tls local` for a LAN's"),
        None => cause,
    }
}

fn problem(facts: &Facts, ingress: &Ingress, tls: &Tls) -> Option<Problem> {
    let name = &ingress.name.name;
    let secret = &tls.secret.name;
    let namespace = &tls.secret.namespace;
    let hosts = served_hosts(ingress, tls);
    let is_needed = || {
        hosts.is_empty()
            || !hosts
                .iter()
                .all(|host| has_certificate(facts, ingress, host))
    };
    if secret.is_empty() {
        // This asks for the controller's default certificate.
        let cause = Cause::new(format!(
            "Ingress {name} names no TLS Secret, so its clients get a self-signed certificate"
        ))
        .mend("set `secretName`; `coracle tls` can fill that Secret");
        return (ingress.is_ours && is_needed()).then(|| {
            Problem::new(
                Code::IngressCertificateInvalid,
                Severity::Watch,
                ingress.name.clone(),
                cause,
            )
        });
    }

    let problem = |code, severity, cause: Cause| {
        let cause = advise(facts, ingress, tls, cause);
        Problem::new(code, severity, ingress.name.clone(), cause)
            .with_subject(format!("{namespace}/{secret}"))
    };
    let invalid = |severity, why: &str| {
        let cause = Cause::new(format!(
            "Ingress {name} has no valid certificate in Secret {secret}"
        ))
        .because(why);
        problem(Code::IngressCertificateInvalid, severity, cause)
            .early_if(ingress.has_issuer && facts.is_within(ISSUE_SECONDS, ingress.edited))
    };

    let leaf = match facts.secrets.get(&tls.secret)? {
        Secret::Ignored => return None,
        Secret::Missing => {
            let time = if ingress.has_issuer {
                ISSUE_SECONDS
            } else {
                APPLY_SECONDS
            };
            return Some(
                invalid(act_if(is_needed()), "the Secret does not exist")
                    .depending_on([tls.secret.clone()])
                    .early_if(facts.is_within(time, ingress.edited)),
            );
        }
        Secret::Found {
            has_tls_type: false,
            ..
        } if ingress.is_ours => {
            return Some(invalid(
                act_if(is_needed()),
                &format!("the Secret's type is not {SECRET_TYPE}"),
            ));
        }
        // Other controllers support more kinds of keys.
        Secret::Found {
            leaf: Err(CertificateError::Key(_)),
            ..
        } if !ingress.is_ours => return None,
        Secret::Found {
            leaf: Err(error), ..
        } => {
            return Some(invalid(
                act_if(is_needed()),
                &format!("it is unusable: {error}"),
            ));
        }
        Secret::Found { leaf: Ok(leaf), .. } => leaf,
    };

    let left = leaf.not_after - facts.now;
    let certificate = format!("the certificate of Ingress {name} in Secret {secret}");
    if left <= 0 {
        let cause = Cause::new(format!(
            "{certificate} expired {} ago",
            human_duration(-left)
        ));
        return Some(problem(
            Code::IngressCertificateExpired,
            Severity::Act,
            cause,
        ));
    }
    if leaf.not_before > facts.now + CLOCK_SKEW_SECONDS {
        return Some(invalid(
            Severity::Act,
            &format!(
                "by the cluster's clock it becomes valid in {}",
                human_duration(leaf.not_before - facts.now)
            ),
        ));
    }
    if let Some(host) = hosts
        .iter()
        .find(|host| !leaf.names.iter().any(|name| covers(name, host)))
    {
        let names: Vec<_> = leaf.names.iter().take(NAMES_MAX).collect();
        return Some(invalid(
            Severity::Act,
            &format!("it is for {names:?}, and not for {host}"),
        ));
    }

    let cause = Cause::new(format!("{certificate} expires in {}", human_duration(left)));
    Some(problem(
        Code::IngressCertificateExpiring,
        expiry_severity(leaf, facts.now)?,
        cause,
    ))
}
