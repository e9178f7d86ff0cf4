//! Finds the Secrets that Ingresses ask for, and the names of each. Pure functions.

use crate::settings::{Issuer, Settings, is_private};
use coracle_ingress_rules::classes::is_ours;
use coracle_ingress_rules::tls_secret::covers;
use coracle_object::json_fields::{Fields, list, present, text};
use coracle_object::names::check_subdomain;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// With `true`, Coracle fills its TLS Secrets whatever its class or cert-manager say. With any other value it leaves
/// them alone.
/// - On: Ingress, Gateway
/// - Set by: Editor
/// - Section: Names that you set
pub const ANNOTATION: &str = "coracle.dev/issue-certificates";
const CERT_MANAGER_ANNOTATIONS: [&str; 3] = [
    "cert-manager.io/issuer",
    "cert-manager.io/cluster-issuer",
    "kubernetes.io/tls-acme",
];
/// As at Let's Encrypt.
pub const NAMES_MAX: usize = 100;

/// What all Ingresses and Gateways together say about a Secret.
#[derive(Default)]
pub struct Wanted {
    pub hosts: BTreeSet<String>,
    pub is_declined: bool,
    pub is_demanded: bool,
    pub asks_cert_manager: bool,
}

/// What the annotations of one Ingress or Gateway say.
#[derive(Clone, Copy)]
pub struct Choice {
    /// The value of [`ANNOTATION`].
    issues: Option<bool>,
    asks_cert_manager: bool,
}

impl Choice {
    /// `is_ours`: the built-in ingress serves the object. `None`: its Secrets are not our concern.
    pub fn of(object: &Value, is_ours: bool) -> Option<Choice> {
        let annotation = |key: &str| object.field(["metadata", "annotations", key]).as_str();
        let issues = annotation(ANNOTATION).map(|value| value.eq_ignore_ascii_case("true"));
        let asks_cert_manager = CERT_MANAGER_ANNOTATIONS
            .iter()
            .any(|key| annotation(key).is_some_and(|value| value != "false"));

        let is_leaving = present(object, "/metadata/deletionTimestamp");
        (!is_leaving && (is_ours || issues == Some(true))).then_some(Choice {
            issues,
            asks_cert_manager,
        })
    }
}

impl Wanted {
    pub fn add<'a>(&mut self, choice: Choice, hosts: impl IntoIterator<Item = &'a str>) {
        self.hosts
            .extend(hosts.into_iter().map(str::to_ascii_lowercase));
        self.is_declined |= choice.issues == Some(false);
        self.is_demanded |= choice.issues == Some(true);
        self.asks_cert_manager |= choice.asks_cert_manager;
    }
}

/// By `NAMESPACE/NAME`.
pub fn secrets(ingresses: &[Value], classes: &[Value]) -> BTreeMap<String, Wanted> {
    let mut all: BTreeMap<String, Wanted> = BTreeMap::new();
    for ingress in ingresses {
        let Some(choice) = Choice::of(ingress, is_ours(ingress, classes.iter())) else {
            continue;
        };

        for tls in list(ingress, "/spec/tls") {
            let name = text(tls, "/secretName");
            if check_subdomain(name).is_err() {
                continue;
            }
            let wanted = all
                .entry(format!("{}/{name}", text(ingress, "/metadata/namespace")))
                .or_default();
            wanted.add(choice, hosts(ingress, tls));
        }
    }
    all
}

fn listed_hosts(tls: &Value) -> impl Iterator<Item = &str> {
    list(tls, "/hosts").iter().filter_map(Value::as_str)
}

/// An entry without hosts stands for the rules' hosts that no other entry has.
fn hosts<'a>(ingress: &'a Value, tls: &'a Value) -> Vec<&'a str> {
    if listed_hosts(tls).next().is_some() {
        return listed_hosts(tls).collect();
    }
    let is_listed = |host: &str| {
        list(ingress, "/spec/tls")
            .iter()
            .flat_map(listed_hosts)
            .any(|listed| covers(listed, host))
    };
    let of_rules = list(ingress, "/spec/rules")
        .iter()
        .map(|rule| text(rule, "/host"));
    of_rules
        .filter(|host| !host.is_empty() && !is_listed(host))
        .collect()
}

/// Why a certificate cannot have a name.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Omission {
    #[error("no Ingress, listener or accepted route names a host")]
    NoHosts,
    #[error("{0} is an address, and certificates are issued only for names")]
    Address(String),
    #[error("{0} is not a public name, and the local authority is off")]
    Private(String),
    #[error("{0} is not in a domain of the local authority, and ACME is off")]
    Public(String),
    #[error("{0} belongs to the local authority, and shares its Secret with public names")]
    Mixed(String),
    #[error("the wildcard {0} needs DNS-01")]
    Wildcard(String),
    #[error("a certificate has at most {NAMES_MAX} names")]
    TooMany,
}

impl Omission {
    pub fn advice(&self) -> &'static str {
        match self {
            Omission::NoHosts | Omission::Address(_) => {
                "list host names in the Ingress's `tls`, or give the listener or its routes a hostname"
            }
            Omission::Private(_) => "run `coracle tls local`",
            Omission::Public(_) => {
                "list its domain in `coracle tls local --domain DOMAIN,…`, or run `coracle tls acme --agree-tos`"
            }
            Omission::Mixed(_) | Omission::TooMany => {
                "split the entry in the Ingress's `tls` or the listener, with another Secret for each part"
            }
            Omission::Wildcard(_) => {
                "pass --cloudflare-token-file or --rfc2136-server to `coracle tls acme`, or list the hosts"
            }
        }
    }
}

/// The certificate that the settings allow for a Secret.
pub struct Request {
    pub issuer: Issuer,
    pub names: Vec<String>,
    pub omission: Option<Omission>,
}

pub fn request(hosts: &BTreeSet<String>, settings: &Settings) -> Request {
    let is_address = |host: &str| host.parse::<std::net::IpAddr>().is_ok();
    let is_public = hosts
        .iter()
        .any(|host| !is_address(host) && settings.issuer_for(host) == Some(Issuer::Acme));
    let issuer = if is_public {
        Issuer::Acme
    } else {
        Issuer::Local
    };

    let mut names: Vec<String> = Vec::new();
    let mut omission = hosts.is_empty().then_some(Omission::NoHosts);
    for host in hosts.iter().cloned() {
        match settings.issuer_for(&host) {
            _ if is_address(&host) => omission = Some(Omission::Address(host)),
            // Wildcards sort first. Let's Encrypt refuses names that they make redundant. Clients refuse `*.lan`.
            _ if is_public && names.iter().any(|name| covers(name, &host)) => {}
            None if is_private(&host) => omission = Some(Omission::Private(host)),
            None => omission = Some(Omission::Public(host)),
            Some(own) if own != issuer => omission = Some(Omission::Mixed(host)),
            Some(Issuer::Acme) if host.starts_with('*') && !settings.has_dns() => {
                omission = Some(Omission::Wildcard(host));
            }
            Some(_) if names.len() == NAMES_MAX => omission = Some(Omission::TooMany),
            Some(_) => names.push(host),
        }
    }
    Request {
        issuer,
        names,
        omission,
    }
}
