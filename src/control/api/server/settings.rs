//! The configuration of an API server.

use crate::AuthenticationConfig;
use std::net::IpAddr;
use std::sync::Arc;

/// What a node's options say about its API.
#[derive(Debug)]
pub struct Settings {
    /// The IPv4 network of cluster IPs.
    pub service_network: ipnet::Ipv4Net,
    /// How long new pods tolerate a node that is not ready, and one that is unreachable, unless they say so themselves.
    pub toleration_seconds: [i64; 2],
    pub authentication: Option<Arc<AuthenticationConfig>>,
    /// Whether this host reaches an address without a router. Such clients get no compression.
    pub is_on_lan: fn(IpAddr) -> bool,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            service_network: crate::server::bootstrap::SERVICE_NETWORK,
            toleration_seconds: crate::kinds::TOLERATION_SECONDS,
            authentication: None,
            is_on_lan: |_| false,
        }
    }
}
