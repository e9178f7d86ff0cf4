//! The fields of an EndpointSlice that a node uses.
//! <https://kubernetes.io/docs/reference/kubernetes-api/service-resources/endpoint-slice-v1/>

use super::Protocol;
use serde::Deserialize;
use std::net::IpAddr;

/// Label with the name of the slice's Service.
const SERVICE_NAME: &str = "kubernetes.io/service-name";

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(from = "raw::EndpointSlice")]
pub struct Slice {
    pub namespace: Box<str>,
    pub name: Box<str>,
    /// Name of the Service.
    pub service: Box<str>,
    /// Sorted by name and protocol.
    pub ports: Box<[SlicePort]>,
    pub endpoints: Box<[Endpoint]>,
}

/// A port that all endpoints of the slice have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SlicePort {
    /// Name of the Service's port that forwards here.
    pub name: Box<str>,
    pub protocol: Protocol,
    pub port: u16,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    pub address: IpAddr,
    /// Receives new connections.
    pub ready: bool,
    /// Answers requests, although it may be terminating.
    pub serving: bool,
    pub terminating: bool,
    /// Its host name within the Service's domain.
    pub hostname: Option<Box<str>>,
    pub node: Option<Box<str>>,
    /// Name of the endpoint's pod, in the Service's namespace.
    pub pod: Option<Box<str>>,
    /// Boxed because most endpoints have none.
    pub hints: Option<Box<Hints>>,
}

/// Nodes and zones that should use an endpoint while it is ready. None: all.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Hints {
    pub nodes: Box<[Box<str>]>,
    pub zones: Box<[Box<str>]>,
}

impl Endpoint {
    /// Names of nodes that should use it.
    pub fn for_nodes(&self) -> &[Box<str>] {
        self.hints.as_ref().map_or(&[], |hints| &hints.nodes)
    }

    /// Names of zones that should use it.
    pub fn for_zones(&self) -> &[Box<str>] {
        self.hints.as_ref().map_or(&[], |hints| &hints.zones)
    }
}

impl SlicePort {
    fn key(&self) -> (&str, Protocol) {
        (&self.name, self.protocol)
    }
}

impl Slice {
    /// The endpoints' port number for a port of the Service.
    pub fn port(&self, name: &str, protocol: Protocol) -> Option<u16> {
        let position = self
            .ports
            .binary_search_by_key(&(name, protocol), SlicePort::key);
        Some(self.ports.get(position.ok()?)?.port)
    }
}

mod raw {
    use super::super::Protocol;
    use super::{Endpoint, Hints, SERVICE_NAME, Slice, SlicePort};
    use serde::Deserialize;
    use std::collections::BTreeMap;

    #[derive(Deserialize)]
    pub struct EndpointSlice {
        metadata: Metadata,
        endpoints: Option<Vec<RawEndpoint>>,
        ports: Option<Vec<Port>>,
    }

    #[derive(Deserialize)]
    struct Metadata {
        #[serde(default)]
        namespace: Box<str>,
        name: Box<str>,
        labels: Option<BTreeMap<String, String>>,
    }

    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct RawEndpoint {
        addresses: Option<Vec<String>>,
        conditions: Option<Conditions>,
        hostname: Option<Box<str>>,
        node_name: Option<Box<str>>,
        target_ref: Option<Target>,
        hints: Option<RawHints>,
    }

    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct RawHints {
        for_nodes: Option<Vec<Named>>,
        for_zones: Option<Vec<Named>>,
    }

    #[derive(Deserialize)]
    struct Named {
        name: Box<str>,
    }

    #[derive(Deserialize, Default)]
    struct Conditions {
        ready: Option<bool>,
        serving: Option<bool>,
        terminating: Option<bool>,
    }

    #[derive(Deserialize)]
    struct Target {
        kind: Option<String>,
        name: Option<Box<str>>,
    }

    #[derive(Deserialize)]
    #[allow(clippy::struct_field_names, reason = "the API's names")]
    struct Port {
        name: Option<Box<str>>,
        protocol: Option<String>,
        port: Option<i64>,
    }

    impl From<EndpointSlice> for Slice {
        fn from(raw: EndpointSlice) -> Slice {
            let service = raw.metadata.labels.and_then(|mut l| l.remove(SERVICE_NAME));
            let port = |port: Port| {
                Some(SlicePort {
                    name: port.name.unwrap_or_default(),
                    protocol: Protocol::parse(port.protocol.as_deref())?,
                    // A port without a number means all ports, which Services do not use.
                    port: port.port?.try_into().ok()?,
                })
            };
            let mut ports: Box<[_]> = raw.ports.into_iter().flatten().filter_map(port).collect();
            ports.sort_unstable_by(|one, other| one.key().cmp(&other.key()));

            Slice {
                namespace: raw.metadata.namespace,
                name: raw.metadata.name,
                service: service.unwrap_or_default().into(),
                ports,
                endpoints: raw
                    .endpoints
                    .into_iter()
                    .flatten()
                    .filter_map(endpoint)
                    .collect(),
            }
        }
    }

    /// `None` if it has no IP address (`addressType: FQDN`).
    fn endpoint(raw: RawEndpoint) -> Option<Endpoint> {
        // All addresses of an endpoint are equivalent; upstream's proxy uses the first.
        let address = raw.addresses?.first()?.parse().ok()?;
        let conditions = raw.conditions.unwrap_or_default();
        // Defaults for missing conditions, from the API's documentation.
        let ready = conditions.ready.unwrap_or(true);
        let pod = raw
            .target_ref
            .filter(|target| target.kind.as_deref() == Some("Pod"));
        Some(Endpoint {
            address,
            ready,
            serving: conditions.serving.unwrap_or(ready),
            terminating: conditions.terminating.unwrap_or(false),
            hostname: raw.hostname,
            node: raw.node_name,
            pod: pod.and_then(|target| target.name),
            hints: raw
                .hints
                .map(hints)
                .filter(|hints| *hints != Hints::default())
                .map(Box::new),
        })
    }

    fn hints(raw: RawHints) -> Hints {
        let names = |list: Option<Vec<Named>>| list.into_iter().flatten().map(|named| named.name);
        Hints {
            nodes: names(raw.for_nodes).collect(),
            zones: names(raw.for_zones).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn ports_are_found_in_any_order() {
        let names = ["web", "admin", "", "metrics", "dns"];
        let ports: Vec<_> = (names.iter().zip(80..))
            .map(|(name, number)| json!({"name": name, "port": number}))
            .collect();
        let slice: Slice =
            serde_json::from_value(json!({"metadata": {"name": "a"}, "ports": ports})).unwrap();

        for (name, number) in names.iter().zip(80..) {
            assert_eq!(slice.port(name, Protocol::Tcp), Some(number), "{name}");
            assert_eq!(slice.port(name, Protocol::Udp), None, "{name}");
        }
    }
}
