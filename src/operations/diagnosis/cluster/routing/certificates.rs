//! TLS Secrets of Ingresses and Gateways that clients refuse, or soon will.

use super::facts::Facts;
use super::ingress::{Ingress, Tls};
use super::owner::Owner;
use super::{APPLY_SECONDS, act_if, issuance};
use crate::cause::Cause;
use crate::cluster::objects::is_ignored;
use crate::gather::each;
use crate::gather::fetch;
use crate::problem::{Code, ObjectName, Problem, Severity};
use coracle_client::{Client, ClientError, object_path};
use coracle_ingress_rules::certificate_index::{CertificateIndex, Choice};
use coracle_ingress_rules::issuance::State;
use coracle_ingress_rules::route::{HttpsRedirect, Listener};
use coracle_ingress_rules::tls_secret::{CertificateError, Leaf, covers};
use coracle_object::time::human_duration;
use serde_json::Value;
use std::collections::BTreeMap;

const DAY: i64 = 24 * 3600;
/// Time for cert-manager to get a certificate, which may wait for DNS.
const ISSUE_SECONDS: i64 = 600;
/// The issuer's clock may be ahead of the cluster's.
const CLOCK_SKEW_SECONDS: i64 = 60;
const NAMES_MAX: usize = 5;

pub enum Secret {
    Missing,
    Found {
        is_ignored: bool,
        leaf: Result<Leaf, CertificateError>,
    },
}

impl Secret {
    /// `secret` is null if it does not exist.
    pub fn new(secret: &Value) -> Secret {
        match secret {
            Value::Null => Secret::Missing,
            _ => Secret::Found {
                is_ignored: is_ignored(secret),
                leaf: Leaf::of(secret),
            },
        }
    }

    /// Its certificate, if that is usable.
    pub fn leaf(&self) -> Option<&Leaf> {
        match self {
            Secret::Found { leaf, .. } => leaf.as_ref().ok(),
            Secret::Missing => None,
        }
    }
}

/// How a `tls` entry or a listener uses a Secret.
pub struct Usage<'a> {
    pub owner: Owner<'a>,
    pub secret: &'a ObjectName,
    /// The hosts whose clients get its certificate.
    pub hosts: Vec<&'a str>,
    /// No other Secret has a certificate for all of them.
    pub is_needed: bool,
    /// cert-manager is to create it.
    pub has_issuer: bool,
}

impl<'a> Usage<'a> {
    fn of_ingress(facts: &Facts, ingress: &'a Ingress, tls: &'a Tls) -> Usage<'a> {
        let hosts = served_hosts(ingress, tls);
        let is_covered = |host: &&str| has_certificate(facts, ingress, host);
        Usage {
            owner: ingress.owner(),
            secret: &tls.secret,
            is_needed: hosts.is_empty() || !hosts.iter().all(is_covered),
            hosts,
            has_issuer: ingress.has_issuer,
        }
    }
}

pub fn problems(facts: &Facts, ingress: &Ingress) -> Vec<Problem> {
    ingress
        .tls
        .iter()
        .filter_map(|tls| judge(facts, &Usage::of_ingress(facts, ingress, tls)))
        .chain(unnamed_certificate(facts, ingress))
        .collect()
}

pub fn judge(facts: &Facts, usage: &Usage) -> Option<Problem> {
    let mut problem = issuance::explain(facts, usage, problem(facts, usage))?;
    let is_unusable = problem.code == Code::IngressCertificateInvalid
        || problem.code == Code::IngressCertificateNotIssued;
    if is_unusable && problem.severity == Severity::Watch && !usage.is_needed {
        problem
            .reasons
            .push("Another Secret has a certificate for its hosts.".to_owned());
    }
    Some(problem)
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

/// The usable Secrets, by whether their Ingress is the built-in controller's.
pub type Served = BTreeMap<bool, CertificateIndex<ObjectName>>;

fn index_served(facts: &Facts) -> Served {
    let mut ingresses: Vec<_> = facts
        .ingresses
        .iter()
        .chain(&facts.other_ingresses)
        .collect();
    ingresses.sort_by_key(|ingress| ingress.created);

    let mut served = Served::new();
    for ingress in ingresses {
        let rule_hosts: Vec<_> = ingress
            .routes
            .iter()
            .map(|route| route.host.as_str())
            .collect();
        for tls in &ingress.tls {
            if let Some(Secret::Found { leaf: Ok(leaf), .. }) = facts.secrets.get(&tls.secret) {
                let hosts: Vec<_> = tls.hosts.iter().map(String::as_str).collect();
                served.entry(ingress.is_ours).or_default().add(
                    tls.secret.clone(),
                    &leaf.names,
                    &hosts,
                    &rule_hosts,
                );
            }
        }
    }
    served
}

fn choice<'a>(facts: &'a Facts, ingress: &Ingress, host: &str) -> Option<Choice<'a, ObjectName>> {
    let served = facts.served.get_or_init(|| index_served(facts));
    served.get(&ingress.is_ours)?.find(host)
}

/// The Secret that the controller serves for this host, if its certificate has that name.
fn served_secret<'a>(facts: &'a Facts, ingress: &Ingress, host: &str) -> Option<&'a ObjectName> {
    let choice = choice(facts, ingress, host)?;
    choice.is_for_host.then_some(choice.certificate)
}

fn has_certificate(facts: &Facts, ingress: &Ingress, host: &str) -> bool {
    served_secret(facts, ingress, host).is_some()
}

/// Whether valid certificates name all hosts of the rules, and none of those under `tls`. Then only `tls` is misspelled,
/// and the site works.
pub fn match_only_rules(facts: &Facts, ingress: &Ingress) -> bool {
    let is_served = |host: &str| {
        let secret = served_secret(facts, ingress, host).and_then(|name| facts.secrets.get(name));
        matches!(secret, Some(Secret::Found { leaf: Ok(leaf), .. }) if (leaf.not_before..leaf.not_after).contains(&facts.now))
    };
    let mut tls_hosts = ingress.tls.iter().flat_map(|tls| &tls.hosts);

    !ingress.routes.is_empty()
        && ingress.routes.iter().all(|route| is_served(&route.host))
        && !tls_hosts.any(|host| has_certificate(facts, ingress, host))
}

/// If only one namespace was read and has a problem, adds the certificates of the others, which may serve its hosts.
pub async fn read_other_namespaces(
    facts: &mut Facts<'_>,
    client: &Client,
    namespace: &str,
) -> Result<(), ClientError> {
    if facts
        .ingresses
        .iter()
        .all(|ingress| problems(facts, ingress).is_empty())
    {
        return Ok(());
    }

    let mut others = Vec::new();
    each(
        client,
        "/apis/networking.k8s.io/v1/ingresses",
        &mut |ingress| {
            let ingress = Ingress::new(&ingress, facts.classes.as_deref(), facts.now);
            if ingress.name.namespace != namespace && !ingress.tls.is_empty() {
                others.push(ingress);
            }
        },
    )
    .await?;

    for ingress in &others {
        for Tls { secret, .. } in &ingress.tls {
            if secret.name.is_empty() || facts.secrets.contains_key(secret) {
                continue;
            }
            let path = object_path(
                "",
                "v1",
                "secrets",
                Some(&secret.namespace),
                Some(&secret.name),
                None,
            );
            let object = match fetch(client, &path, &[]).await {
                Err(error) if error.is_not_found() => Value::Null,
                read => read?,
            };
            facts.secrets.insert(secret.clone(), Secret::new(&object));
        }
    }
    facts.other_ingresses = others;
    facts.served.take();
    Ok(())
}

/// The hosts that are meant for HTTPS, although the Ingress names no Secret for them.
fn hosts_without_secret<'a>(facts: &Facts, ingress: &'a Ingress) -> Vec<&'a str> {
    // A forced redirect without `tls` is usual behind a tunnel that ends TLS, so only `why` mentions it.
    let is_https_only = ingress.policy.listener == Some(Listener::Https)
        || ingress.policy.https == HttpsRedirect::Always
            && (facts.is_thorough || !ingress.tls.is_empty());
    let routes = ingress
        .routes
        .iter()
        .filter(|route| is_https_only && !route.host.is_empty());
    let mut hosts: Vec<_> = routes.map(|route| route.host.as_str()).collect();

    let mut with_secret = Vec::new();
    for tls in &ingress.tls {
        if tls.secret.name.is_empty() {
            hosts.extend(served_hosts(ingress, tls));
        } else {
            with_secret.extend(served_hosts(ingress, tls));
        }
    }
    hosts.retain(|host| !with_secret.contains(host));
    hosts
}

/// Judges the hosts that rely on the certificate of another Ingress.
fn unnamed_certificate(facts: &Facts, ingress: &Ingress) -> Option<Problem> {
    if !ingress.is_ours {
        return None;
    }

    let name = &ingress.name.name;
    let wants_default = ingress.routes.iter().any(|route| route.host.is_empty())
        && ingress
            .tls
            .iter()
            .any(|tls| tls.secret.name.is_empty() && served_hosts(ingress, tls).is_empty());
    let mut lacking = (wants_default && choice(facts, ingress, "").is_none())
        .then_some("its rule without a host");
    for host in hosts_without_secret(facts, ingress) {
        let Some(secret) = served_secret(facts, ingress, host) else {
            lacking.get_or_insert(host);
            continue;
        };
        if let Some(Secret::Found {
            is_ignored: false,
            leaf: Ok(leaf),
        }) = facts.secrets.get(secret)
            && leaf.not_after <= facts.now
        {
            let tls = Tls {
                hosts: vec![host.to_owned()],
                secret: secret.clone(),
            };
            return problem(facts, &Usage::of_ingress(facts, ingress, &tls));
        }
    }

    let cause = Cause::new(format!(
        "Ingress {name} has no certificate for {}, so browsers refuse its HTTPS",
        lacking?
    ))
    .mend("list the host under `tls` with a `secretName`; `coracle tls` can fill that Secret")
    .command(format!(
        "kubectl -n {} edit ingress {name}",
        ingress.name.namespace
    ));
    let problem = Problem::new(
        Code::IngressCertificateInvalid,
        Severity::Watch,
        ingress.name.clone(),
        cause,
    );
    Some(problem)
}

fn advise(facts: &Facts, usage: &Usage, cause: Cause) -> Cause {
    let ObjectName {
        namespace,
        name: secret,
        ..
    } = usage.secret;
    let entry = issuance::entry(facts, usage.secret);
    let cause = issuance::with_clock(facts, cause);
    if entry.is_some_and(|entry| entry.state == State::Ready) {
        return cause
            .mend("check the cluster's clock, and Coracle's certificates")
            .command("coracle tls ls");
    }

    let cause = if usage.has_issuer {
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
        None if usage.owner.is_ours => cause.mend("or let Coracle issue and renew it: `coracle tls acme --agree-tos` for public names, `coracle tls local` for a LAN's"),
        None => cause,
    }
}

fn problem(facts: &Facts, usage: &Usage) -> Option<Problem> {
    let Usage {
        owner, is_needed, ..
    } = *usage;
    let ObjectName {
        namespace,
        name: secret,
        ..
    } = usage.secret;

    let problem = |code, severity, cause: Cause| {
        let cause = advise(facts, usage, cause);
        owner
            .problem(code, severity, cause)
            .with_subject(format!("{namespace}/{secret}"))
    };
    let invalid = |severity, why: &str| {
        let cause = Cause::new(format!(
            "{owner} has no valid certificate in Secret {secret}"
        ))
        .because(why);
        problem(Code::IngressCertificateInvalid, severity, cause)
            .early_if(usage.has_issuer && facts.is_within(ISSUE_SECONDS, owner.edited))
    };

    let leaf = match facts.secrets.get(usage.secret)? {
        Secret::Found {
            is_ignored: true, ..
        } => return None,
        Secret::Missing => {
            let time = if usage.has_issuer {
                ISSUE_SECONDS
            } else {
                APPLY_SECONDS
            };
            return Some(
                invalid(act_if(is_needed), "the Secret does not exist")
                    .depending_on([usage.secret.clone()])
                    .early_if(facts.is_within(time, owner.edited)),
            );
        }
        // Other controllers support more kinds of keys.
        Secret::Found {
            leaf: Err(CertificateError::Key(_)),
            ..
        } if !owner.is_ours => return None,
        Secret::Found {
            leaf: Err(error), ..
        } => {
            return Some(invalid(
                act_if(is_needed),
                &format!("it is unusable: {error}"),
            ));
        }
        Secret::Found { leaf: Ok(leaf), .. } => leaf,
    };

    let left = leaf.not_after - facts.now;
    let certificate = format!("the certificate of {owner} in Secret {secret}");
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
    if let Some(host) = usage.hosts.iter().find(|host| !leaf.is_for(host)) {
        // A route attaches to all listeners by default, also if it is only meant for HTTP.
        let may_be_intended =
            !owner.is_ingress() && usage.hosts.iter().any(|host| leaf.is_for(host));
        let names: Vec<_> = leaf.names.iter().take(NAMES_MAX).collect();
        return Some(invalid(
            act_if((!owner.is_ours || is_needed) && !may_be_intended),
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
