//! Gateway API 1.6: GatewayClass, Gateway, HTTPRoute, GRPCRoute, ReferenceGrant and BackendTLSPolicy.
//! <https://gateway-api.sigs.k8s.io/reference/spec/>
//!
//! [`resolve`] turns all of these objects into the proxy's routes, the Gateways' Services and each object's status.
//!
//! Invariants: a reference into another namespace needs a grant. A route with an unknown field or filter, or with another
//! controller's policy that may protect it, is closed, and keeps its requests from other routes.

mod addresses;
mod backends;
mod cluster;
mod filters;
mod foreign_policies;
mod gateways;
pub mod grants;
pub mod hostname;
mod listeners;
mod matches;
pub mod objects;
mod resolve;
mod routes;
pub mod rule;
mod status;
mod tls_policies;

pub use addresses::{WantedService, service_name};
pub use cluster::{Assignment, Cluster, Network, Resource, Service, Sources};
pub use foreign_policies::{ForeignPolicy, TARGET_FIELDS, may_define_foreign_policies};
pub use listeners::Certificate;
pub use resolve::{Reservations, Resolution, ServedListener, resolve};
pub use routes::Candidate;
pub use status::{Condition, Fault, ListenerStatus, ParentStatus, Reason, Report, Status};

use std::ops::RangeInclusive;

pub const GROUP: &str = "gateway.networking.k8s.io";
/// The name of our GatewayClass, which is created when the cluster has the definitions.
pub const CLASS: &str = "coracle";
/// The built-in ingress serves the class.
/// - On: GatewayClass (controllerName)
/// - Set by: Administrator
/// - Section: Field values
pub const CONTROLLER: &str = "coracle.dev/gateway";
/// Begins the names of the Gateways' Services, which are beside that of the ingress.
pub const SERVICE_PREFIX: &str = "coracle-gateway-";
/// Those Services lead to these ports of the servers' addresses in the pod network. They are above the kernel's ports for
/// outgoing connections.
pub const TARGET_PORTS: RangeInclusive<u16> = 61_000..=64_999;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    GatewayClass,
    Gateway,
    HttpRoute,
    GrpcRoute,
    ReferenceGrant,
    BackendTlsPolicy,
}

impl Kind {
    pub const ALL: [Kind; 6] = [
        Kind::GatewayClass,
        Kind::Gateway,
        Kind::HttpRoute,
        Kind::GrpcRoute,
        Kind::ReferenceGrant,
        Kind::BackendTlsPolicy,
    ];
    pub const ROUTES: [Kind; 2] = [Kind::HttpRoute, Kind::GrpcRoute];

    pub fn name(self) -> &'static str {
        match self {
            Kind::GatewayClass => "GatewayClass",
            Kind::Gateway => "Gateway",
            Kind::HttpRoute => "HTTPRoute",
            Kind::GrpcRoute => "GRPCRoute",
            Kind::ReferenceGrant => "ReferenceGrant",
            Kind::BackendTlsPolicy => "BackendTLSPolicy",
        }
    }

    pub fn plural(self) -> &'static str {
        match self {
            Kind::GatewayClass => "gatewayclasses",
            Kind::Gateway => "gateways",
            Kind::HttpRoute => "httproutes",
            Kind::GrpcRoute => "grpcroutes",
            Kind::ReferenceGrant => "referencegrants",
            Kind::BackendTlsPolicy => "backendtlspolicies",
        }
    }

    /// Definitions before 1.5 serve grants only in this beta version.
    pub fn version(self) -> &'static str {
        if self == Kind::ReferenceGrant {
            "v1beta1"
        } else {
            "v1"
        }
    }

    /// The name of its CustomResourceDefinition.
    pub fn definition(self) -> String {
        format!("{}.{GROUP}", self.plural())
    }

    /// The path of all its objects.
    pub fn collection(self) -> String {
        format!("/apis/{GROUP}/{}/{}", self.version(), self.plural())
    }

    /// How metrics, logs and problems name a route where they name an Ingress: `httproute/web`.
    pub fn owner(self, name: &str) -> String {
        format!("{}/{name}", self.name().to_ascii_lowercase())
    }
}
