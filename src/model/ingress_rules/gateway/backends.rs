//! Resolves a rule's reference to a backend.

use super::Kind;
use super::cluster::Index;
use super::gateways::OwnGateway;
use super::objects::{Name, Reference};
use super::status::{Fault, Reason};
use super::tls_policies::{TlsPolicies, Unusable};
use crate::upstream::{Backend, BackendProtocol, BackendTls, PolicyTls, Port, UpstreamOptions};
use std::sync::Arc;

/// A port of a Service that exists, and that the route may use.
pub struct Target<'a> {
    pub service: Name,
    port: u16,
    port_name: &'a str,
    protocol: Option<BackendProtocol>,
}

impl<'a> Target<'a> {
    /// For a route of this kind and namespace.
    pub fn find(
        index: &Index<'a>,
        kind: Kind,
        namespace: &str,
        reference: &Reference,
    ) -> Result<Target<'a>, Fault> {
        if !reference.is_core("Service") {
            return Err(Reason::InvalidKind.because(format!(
                "{} is not a Service; for a host outside the cluster, use a Service of type ExternalName",
                reference.describe()
            )));
        }
        let name = reference.target(namespace);
        index.check_grant(kind, namespace, "Service", &name)?;

        let not_found =
            |what: &str| Reason::BackendNotFound.because(format!("Service {name} {what}"));
        let service = index.cluster.services.get(&name);
        let service = service
            .ok_or_else(|| not_found("does not exist; create it, or correct the backend's name"))?;
        let port = reference
            .port
            .ok_or_else(|| not_found("needs a port in the route"))?;
        let listed = service
            .ports
            .iter()
            .find(|own| own.number == i64::from(port));
        if listed.is_none() && !service.is_external_name {
            return Err(not_found(&format!(
                "has no TCP port {port}; name one of its ports"
            )));
        }

        Ok(Target {
            service: name,
            port,
            port_name: listed.map_or("", |own| &own.name),
            protocol: listed.and_then(|own| BackendProtocol::of_app_protocol(&own.app_protocol)),
        })
    }

    pub fn backend(&self) -> Backend {
        Backend {
            namespace: self.service.namespace.as_str().into(),
            service: self.service.name.as_str().into(),
            port: Port::Number(self.port),
        }
    }

    /// Sets the protocol and its TLS.
    pub fn configure(
        &self,
        options: &mut UpstreamOptions,
        kind: Kind,
        gateway: &OwnGateway,
        policies: &TlsPolicies,
    ) -> Result<(), Unusable> {
        use BackendProtocol::{Grpc, Grpcs, Http, Https};

        let policy = policies.find(&self.service, self.port_name)?;
        let stated = options.protocol.or(self.protocol);
        let is_http2 = kind == Kind::GrpcRoute || matches!(stated, Some(Grpc | Grpcs));
        let is_tls = policy.is_some() || matches!(stated, Some(Https | Grpcs));
        options.protocol = Some(match (is_http2, is_tls) {
            (false, false) => Http,
            (false, true) => Https,
            (true, false) => Grpc,
            (true, true) => Grpcs,
        });

        if let Some(policy) = policy {
            let settings = PolicyTls {
                client_secret: gateway.client_secret.clone().map_err(|_| Unusable)?,
                ..policy.clone()
            };
            options.tls = Some(Box::new(BackendTls::Policy(Arc::new(settings))));
        }
        Ok(())
    }
}
