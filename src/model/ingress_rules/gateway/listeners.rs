//! Judges a Gateway's listeners: their protocols, conflicts and certificates, and the routes that they admit.

use super::Kind;
use super::addresses::port_of;
use super::cluster::Index;
use super::objects::{Gateway, ListenerSpec, Reference};
use super::routes::refuse_unknown;
use super::rule::GatewayPort;
use super::status::{Fault, Reason};
use crate::tls_secret::{self, Leaf};
use coracle_object::selector::LabelSelector;
use rustls::sign::CertifiedKey;
use std::sync::Arc;

#[derive(Debug, Clone)]
pub struct Certificate {
    pub key: Arc<CertifiedKey>,
    pub leaf: Leaf,
}

pub(super) struct Listener<'a> {
    pub spec: &'a ListenerSpec,
    /// `None`: it gets no connections.
    pub port: Option<GatewayPort>,
    /// The port of the ingress for which it asks, even if it does not get it.
    pub shared_port: Option<GatewayPort>,
    pub kinds: Vec<Kind>,
    pub certificates: Vec<Certificate>,
    /// Why it is not accepted.
    pub refusal: Option<Fault>,
    pub unresolved: Option<Fault>,
    pub attached_routes: usize,
}

impl<'a> Listener<'a> {
    pub fn new(
        index: &Index,
        gateway: &Gateway,
        service: &Arc<str>,
        spec: &'a ListenerSpec,
    ) -> Listener<'a> {
        let mut listener = Listener {
            spec,
            port: None,
            shared_port: None,
            kinds: Vec::new(),
            certificates: Vec::new(),
            refusal: None,
            unresolved: None,
            attached_routes: 0,
        };
        let Some(is_tls) = speaks_tls(spec) else {
            listener.refusal = Some(Reason::UnsupportedProtocol.because(format!(
                "the protocol {} is not supported, only HTTP and HTTPS; use a Service of type LoadBalancer for it",
                spec.protocol
            )));
            return listener;
        };

        listener.choose_kinds();
        if is_tls {
            listener.load_certificates(index, &gateway.metadata.namespace);
        }
        let port = port_of(&index.cluster.network, service, spec.port, is_tls);
        listener.shared_port = port.clone().ok().filter(|port| port.service.is_none());
        match check_rivals(gateway, spec).and(port) {
            Ok(port) => {
                // It keeps its port, so that a wider listener does not take its hosts.
                listener.port = Some(port);
                listener.refusal = check_settings(gateway, spec, is_tls).err();
            }
            Err(fault) => listener.refusal = Some(fault),
        }
        listener
    }

    fn choose_kinds(&mut self) {
        let listed = &self.spec.allowed_routes.kinds;
        if listed.is_empty() {
            self.kinds = Kind::ROUTES.to_vec();
        }
        for reference in listed {
            if let Some(kind) = Kind::ROUTES
                .into_iter()
                .find(|kind| reference.is_route(*kind))
            {
                self.kinds.push(kind);
            } else {
                self.unresolved = Some(Reason::InvalidRouteKinds.because(format!(
                    "{} is not supported; allow only HTTPRoute and GRPCRoute",
                    reference.describe().trim_end()
                )));
            }
        }
    }

    fn load_certificates(&mut self, index: &Index, namespace: &str) {
        let references = &self.spec.tls.certificate_refs;
        if references.is_empty() {
            let fault = Reason::InvalidCertificateRef.because("it needs tls.certificateRefs");
            self.unresolved = Some(fault);
        }
        for reference in references {
            match certificate(index, namespace, reference, Reason::InvalidCertificateRef) {
                Ok(certificate) => self.certificates.push(certificate),
                Err(fault) => self.unresolved = Some(fault),
            }
        }
    }

    /// Why it serves no routes, whatever its address.
    pub fn obstacle(&self) -> Option<&Fault> {
        let lacks_certificate = speaks_tls(self.spec) == Some(true) && self.certificates.is_empty();
        let unresolved = self.unresolved.as_ref().filter(|_| lacks_certificate);
        self.refusal.as_ref().or(unresolved)
    }

    /// Whether both have the same hostname on the same port of the ingress.
    pub fn conflicts_with(&self, other: &Listener) -> bool {
        self.port
            .as_ref()
            .is_some_and(|port| port.service.is_none())
            && self.port == other.port
            && self.spec.hostname == other.spec.hostname
    }

    pub fn is_named_by(&self, parent: &Reference) -> bool {
        parent
            .section_name
            .as_ref()
            .is_none_or(|name| *name == self.spec.name)
            && parent.port.is_none_or(|port| port == self.spec.port)
    }

    pub fn admits(&self, index: &Index, gateway: &Gateway, kind: Kind, namespace: &str) -> bool {
        let labels = index.cluster.namespaces.get(namespace);
        let matches = |selector: &LabelSelector| labels.is_some_and(|own| selector.matches(own));
        let is_own = namespace == gateway.metadata.namespace;
        self.kinds.contains(&kind) && self.spec.allowed_routes.admits(kind, is_own, matches)
    }
}

/// `None`: it is not for HTTP.
fn speaks_tls(spec: &ListenerSpec) -> Option<bool> {
    match spec.protocol.as_str() {
        "HTTP" => Some(false),
        "HTTPS" => Some(true),
        _ => None,
    }
}

fn check_rivals(gateway: &Gateway, spec: &ListenerSpec) -> Result<(), Fault> {
    let others = gateway.spec.listeners.iter();
    let others = others.filter(|other| !std::ptr::eq(*other, spec));
    for other in others.filter(|other| other.port == spec.port && speaks_tls(other).is_some()) {
        let (reason, what) = if other.protocol != spec.protocol {
            (Reason::ProtocolConflict, "another protocol")
        } else if other.hostname == spec.hostname {
            (Reason::HostnameConflict, "the same hostname")
        } else {
            continue;
        };
        let message = format!(
            "listener {} has this port with {what}; change one of them",
            other.name
        );
        return Err(reason.because(message));
    }
    Ok(())
}

/// Any setting that we do not obey may be a protection.
fn check_settings(gateway: &Gateway, spec: &ListenerSpec, is_tls: bool) -> Result<(), Fault> {
    let unsupported =
        |error: super::routes::Unsupported| Reason::UnsupportedValue.because(error.to_string());
    refuse_unknown(&spec.unknown).map_err(unsupported)?;
    if !is_tls {
        return Ok(());
    }

    let tls = &spec.tls;
    let message = if gateway.spec.tls.unknown.contains_key("frontend") {
        "clients' certificates (tls.frontend) are not supported; use a password, an address list or a sign-in".to_owned()
    } else if let Some(key) = tls.options.keys().next() {
        format!("the TLS option {key} is not supported; remove it")
    } else if tls.mode.as_deref().is_some_and(|mode| mode != "Terminate") {
        "only the TLS mode Terminate is supported".to_owned()
    } else {
        let known =
            refuse_unknown(&tls.unknown).and_then(|()| refuse_unknown(&gateway.spec.tls.unknown));
        return known.map_err(unsupported);
    };
    Err(Reason::UnsupportedValue.because(message))
}

/// A certificate with its key, for a Gateway in `namespace`. `invalid` is the reason for all faults but a missing grant.
pub(super) fn certificate(
    index: &Index,
    namespace: &str,
    reference: &Reference,
    invalid: Reason,
) -> Result<Certificate, Fault> {
    if !reference.is_core("Secret") {
        return Err(invalid.because(format!("{} is not a Secret", reference.describe())));
    }
    let name = reference.target(namespace);
    index.check_grant(Kind::Gateway, namespace, "Secret", &name)?;

    let secret = index.secret(&name).ok_or_else(|| {
        invalid.because(format!(
            "Secret {name} does not exist; create it, or have it issued"
        ))
    })?;
    let parsed = tls_secret::parse(secret).and_then(|key| {
        let leaf = Leaf::of_key(&key)?;
        Ok(Certificate { key, leaf })
    });
    parsed.map_err(|error| invalid.because(format!("Secret {name} is unusable: {error}")))
}
