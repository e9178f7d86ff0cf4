//! BackendTLSPolicies: which one applies to a port of a Service, and whether it can be obeyed.
//!
//! Invariant: a Service with a policy that cannot be obeyed gets no requests, and never any in plain text.

use super::cluster::Index;
use super::objects::{BackendTlsPolicy, Name, Reference};
use super::status::{Condition, Fault, ParentStatus, Reason, Report, Status};
use crate::upstream::PolicyTls;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use coracle_object::json_fields::Fields;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::collections::{BTreeMap, BTreeSet};

struct Policy<'a> {
    object: &'a BackendTlsPolicy,
    /// Without the client's certificate, which belongs to the Gateway.
    settings: Option<PolicyTls>,
    refusal: Option<Fault>,
    unresolved: Option<Fault>,
    /// The Gateways with a route to one of its Services.
    ancestors: BTreeSet<Name>,
}

/// A policy's claim on a Service, or on one of its ports.
struct Target<'a> {
    policy: usize,
    port_name: Option<&'a str>,
    /// The Service has no such port, so the policy may be meant for any.
    is_astray: bool,
}

pub struct TlsPolicies<'a> {
    policies: Vec<Policy<'a>>,
    /// The oldest first.
    targets: BTreeMap<Name, Vec<Target<'a>>>,
}

/// The Service's policy cannot be obeyed, which that policy's status explains.
pub struct Unusable;

impl<'a> TlsPolicies<'a> {
    pub fn new(index: &Index<'a>) -> TlsPolicies<'a> {
        let mut all = TlsPolicies {
            policies: Vec::new(),
            targets: BTreeMap::new(),
        };
        for object in &index.tls_policies {
            let mut policy = Policy::new(index, object);
            for target in &object.spec.target_refs {
                let fault = all.claim(index, &object.metadata.namespace, target);
                policy.refusal = policy.refusal.or(fault);
            }
            all.policies.push(policy);
        }
        all
    }

    /// Notes a target of the next policy.
    fn claim(&mut self, index: &Index, namespace: &str, target: &'a Reference) -> Option<Fault> {
        if !target.is_core("Service") {
            let message = format!("{} is not a Service", target.describe());
            return Some(Reason::Invalid.because(message));
        }

        let name = Name::new(namespace, &target.name);
        let port_name = target.section_name.as_deref();
        let service = index.cluster.services.get(&name);
        let astray = port_name.filter(|wanted| {
            service.is_some_and(|service| service.ports.iter().all(|port| port.name != *wanted))
        });

        let rivals = self.targets.entry(name.clone()).or_default();
        let older = rivals.iter().find(|rival| rival.port_name == port_name);
        if let Some(older) = older.and_then(|older| self.policies.get(older.policy)) {
            return Some(Reason::Conflicted.because(format!(
                "the older BackendTLSPolicy {} has the same target; delete one of them",
                older.object.metadata.name
            )));
        }

        rivals.push(Target {
            policy: self.policies.len(),
            port_name,
            is_astray: astray.is_some(),
        });
        astray.map(|port| {
            Reason::TargetNotFound.because(format!(
                "Service {name} has no port named {port}, and gets no requests until sectionName is corrected"
            ))
        })
    }

    /// The settings for a port. `None`: no policy applies.
    pub fn find(&self, service: &Name, port_name: &str) -> Result<Option<&PolicyTls>, Unusable> {
        let targets = self.targets.get(service).map_or(&[][..], Vec::as_slice);
        let named = |name| targets.iter().find(|target| target.port_name == name);
        match named(Some(port_name)).or_else(|| named(None)) {
            Some(target) => {
                let policy = self.policies.get(target.policy).ok_or(Unusable)?;
                policy.settings.as_ref().map(Some).ok_or(Unusable)
            }
            None if targets.iter().any(|target| target.is_astray) => Err(Unusable),
            None => Ok(None),
        }
    }

    /// `users` has the Gateways with a route to each Service.
    pub fn statuses(mut self, users: &BTreeMap<Name, BTreeSet<Name>>) -> Vec<(Name, Status)> {
        for policy in &mut self.policies {
            for target in &policy.object.spec.target_refs {
                let service = Name::new(&policy.object.metadata.namespace, &target.name);
                let gateways = users.get(&service).into_iter().flatten();
                policy.ancestors.extend(gateways.cloned());
            }
        }
        self.policies.iter().map(Policy::status).collect()
    }
}

impl<'a> Policy<'a> {
    fn new(index: &Index, object: &'a BackendTlsPolicy) -> Policy<'a> {
        let validation = &object.spec.validation;
        let mut authorities = Vec::new();
        let mut unresolved = None;
        for reference in &validation.ca_certificate_refs {
            match read_authorities(index, &object.metadata.namespace, reference) {
                Ok(certificates) => authorities.extend(certificates),
                Err(fault) => unresolved = unresolved.or(Some(fault)),
            }
        }

        let trusts_system = validation.well_known_authorities.as_deref() == Some("System");
        let refusal = if let Some(key) = object.spec.options.keys().next() {
            Some(Reason::Invalid.because(format!("the option {key} is not supported; remove it")))
        } else if authorities.is_empty() && !trusts_system {
            let cause = unresolved.as_ref().map(|fault| fault.message.as_str());
            let cause =
                cause.unwrap_or("it needs caCertificateRefs, or wellKnownCACertificates: System");
            Some(Reason::NoValidCACertificate.because(cause))
        } else {
            None
        };

        let settings = (refusal.is_none() && unresolved.is_none()).then(|| PolicyTls {
            server_name: validation.hostname.as_str().into(),
            alternative_names: validation.subject_alt_names.clone(),
            authorities,
            client_secret: None,
        });
        Policy {
            object,
            settings,
            refusal,
            unresolved,
            ancestors: BTreeSet::new(),
        }
    }

    fn status(&self) -> (Name, Status) {
        let ancestor = |gateway: &Name| ParentStatus {
            parent: Reference::to_gateway(gateway),
            conditions: vec![
                Condition::accepted(self.refusal.as_ref()),
                Condition::resolved_refs(self.unresolved.as_ref()),
            ],
        };
        let status = Status {
            generation: self.object.metadata.generation,
            report: Report::Policy(self.ancestors.iter().map(ancestor).collect()),
        };
        (self.object.metadata.name(), status)
    }
}

/// The certificates in DER. There is at least one.
fn read_authorities(
    index: &Index,
    namespace: &str,
    reference: &Reference,
) -> Result<Vec<Vec<u8>>, Fault> {
    const KEY: [&str; 2] = ["data", "ca.crt"];
    let name = Name::new(namespace, &reference.name);
    let pem = if reference.is_core("ConfigMap") {
        let text = index
            .config_map(&name)
            .and_then(|map| map.field(KEY).as_str());
        text.map(|text| text.as_bytes().to_vec())
    } else if reference.is_core("Secret") {
        let text = index
            .secret(&name)
            .and_then(|secret| secret.field(KEY).as_str());
        text.and_then(|text| STANDARD.decode(text).ok())
    } else {
        let message = format!(
            "{} is neither a ConfigMap nor a Secret",
            reference.describe()
        );
        return Err(Reason::InvalidKind.because(message));
    };

    let pem = pem.unwrap_or_default();
    let parsed = CertificateDer::pem_slice_iter(&pem).map(|read| read.map(|der| der.to_vec()));
    let parsed: Result<Vec<_>, _> = parsed.collect();
    parsed.ok().filter(|all| !all.is_empty()).ok_or_else(|| {
        Reason::InvalidCACertificateRef.because(format!(
            "{} does not exist, or has no certificate in PEM format under the key ca.crt",
            reference.describe()
        ))
    })
}
