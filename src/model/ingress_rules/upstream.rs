//! Where a route's requests go, and how the proxy talks to that backend.

use crate::gateway::objects::{Name, SubjectAltName};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// A port of a Service.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Port {
    Number(u16),
    Name(Box<str>),
}

impl fmt::Display for Port {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Port::Number(number) => number.fmt(formatter),
            Port::Name(name) => name.fmt(formatter),
        }
    }
}

/// The Service and port that receive requests.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Backend {
    pub namespace: Box<str>,
    /// Empty if the backend is not a Service, which is not supported.
    pub service: Box<str>,
    pub port: Port,
}

/// The controller whose defaults the author of a route has relied on.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Dialect {
    #[default]
    Plain,
    Nginx,
    Traefik,
}

/// `None` stands for the proxy's default.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UpstreamOptions {
    pub dialect: Dialect,
    /// By default, the `appProtocol` of the Service's port decides.
    pub protocol: Option<BackendProtocol>,
    pub connect_timeout: Option<Duration>,
    /// The longest wait for the backend to accept more of the request.
    pub send_timeout: Option<Duration>,
    /// The longest wait for more of the response.
    pub read_timeout: Option<Duration>,
    /// The longest time until the end of the response. It replaces the default wait for its start, and zero means none.
    pub deadline: Option<Duration>,
    /// An ExternalName Service must not lead to a Service of another namespace.
    pub stays_in_namespace: bool,
    /// By default, a request's body has no limit.
    pub body_bytes_max: Option<u64>,
    /// A request's body without a length is stored first, and sent with one.
    pub buffers_requests: bool,
    pub sticky: Option<StickyCookie>,
    /// By default, a backend's certificate is not verified.
    pub tls: Option<Box<BackendTls>>,
}

/// Where the settings for TLS to a backend come from.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum BackendTls {
    Annotations {
        /// `None`: they do not say.
        verifies: Option<bool>,
        /// As Traefik does, unless a ServersTransport says otherwise.
        verifies_by_default: bool,
        /// In the backend's namespace. It has the authorities, and may have a client certificate.
        secret: Option<Box<str>>,
        server_name: Option<Box<str>>,
    },
    /// A ServersTransport of Traefik, as `NAMESPACE-NAME@kubernetescrd`.
    Transport(Box<str>),
    Policy(Arc<PolicyTls>),
}

/// What a BackendTLSPolicy asks for.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct PolicyTls {
    pub server_name: Box<str>,
    /// If there are any, the certificate needs one of these in place of the server's name.
    pub alternative_names: Vec<SubjectAltName>,
    /// In DER. Empty: those of the node's system.
    pub authorities: Vec<Vec<u8>>,
    /// Has the Gateway's certificate.
    pub client_secret: Option<Name>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum BackendProtocol {
    Http,
    Https,
    /// HTTP/2 without TLS.
    Grpc,
    /// HTTP/2 over TLS.
    Grpcs,
}

impl BackendProtocol {
    /// <https://kubernetes.io/docs/concepts/services-networking/service/#application-protocol>
    pub fn of_app_protocol(name: &str) -> Option<BackendProtocol> {
        match name.to_ascii_lowercase().as_str() {
            "https" | "kubernetes.io/wss" => Some(BackendProtocol::Https),
            "grpc" | "h2c" | "kubernetes.io/h2c" => Some(BackendProtocol::Grpc),
            "grpcs" => Some(BackendProtocol::Grpcs),
            _ => None,
        }
    }
}

/// A cookie that keeps a client with one endpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StickyCookie {
    pub name: Box<str>,
    pub path: Box<str>,
    pub domain: Option<Box<str>>,
    /// `None`: until the browser closes.
    pub max_age: Option<Duration>,
    /// `Strict`, `Lax` or `None`.
    pub same_site: Option<&'static str>,
    /// Even if the request did not come by HTTPS.
    pub is_secure: bool,
    pub is_http_only: bool,
}
