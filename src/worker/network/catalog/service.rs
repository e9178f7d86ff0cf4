//! The fields of a Service that a node uses.
//! <https://kubernetes.io/docs/reference/kubernetes-api/service-resources/service-v1/>

use coracle_records::compose_network::Memberships;
use ipnet::IpNet;
use serde::Deserialize;
use std::net::IpAddr;
use std::time::Duration;

/// Label of Services that another proxy implements. <https://kubernetes.io/docs/reference/labels-annotations-taints/>
const OTHER_PROXY: &str = "service.kubernetes.io/service-proxy-name";
/// The older form of `loadBalancerSourceRanges`, which counts without that field.
const SOURCE_RANGES: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";
/// Default timeout of client IP affinity (upstream's default).
const AFFINITY_DEFAULT_S: u64 = 10_800;
/// Each node keeps them, and searches them for each unknown name in the namespace.
const ALIASES_MAX: usize = 64;

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(from = "raw::Service")]
pub struct Service {
    pub namespace: Box<str>,
    pub name: Box<str>,
    /// Further DNS names in its namespace, in lower case.
    pub aliases: Box<[Box<str>]>,
    /// Only for the headless Service of a Compose service.
    pub memberships: Option<Box<Memberships>>,
    /// It has the published ports of a Compose service.
    pub is_published: bool,
    /// Its ports as a load balancer also answer on `127.0.0.1`.
    pub has_loopback: bool,
    pub kind: Kind,
    /// Empty for headless Services and `ExternalName`. The first is of the Service's primary family.
    pub cluster_ips: Box<[IpAddr]>,
    pub external_ips: Box<[IpAddr]>,
    /// Load balancer addresses that nodes have to announce.
    pub load_balancer_ips: Box<[IpAddr]>,
    /// The node that is to announce them, and then its standbys.
    pub announcers: Box<[Box<str>]>,
    /// The first of those that works.
    pub announced_by: Option<Box<str>>,
    /// Its address is not forwarded: the announcer's API answers there.
    pub is_api_address: bool,
    /// The Service of the built-in ingress or of one of its Gateways, whose endpoints are servers.
    pub is_ingress: bool,
    /// Clients that may use `load_balancer_ips`; none: all.
    pub source_ranges: Box<[IpNet]>,
    pub ports: Box<[Port]>,
    /// Timeout of client IP affinity.
    pub affinity: Option<Duration>,
    /// `internalTrafficPolicy: Local`
    pub internal_local: bool,
    /// `externalTrafficPolicy: Local`
    pub external_local: bool,
    pub health_check_node_port: Option<u16>,
    /// DNS names include endpoints that are not ready.
    pub publish_not_ready: bool,
    /// Another proxy implements the Service; DNS names still work.
    pub has_other_proxy: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Kind {
    #[default]
    ClusterIp,
    NodePort,
    LoadBalancer,
    /// Only a DNS alias.
    ExternalName(Box<str>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Port {
    /// Empty if the Service has a single port. Endpoints use the same names.
    pub name: Box<str>,
    pub protocol: Protocol,
    pub port: u16,
    /// It may be served at the load balancer's addresses, where another Service can hold the same port.
    pub is_granted: bool,
    pub node_port: Option<u16>,
    /// `None` if it is a name.
    pub target_port: Option<u16>,
    pub app_protocol: Option<Box<str>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Protocol {
    Tcp,
    Udp,
    Sctp,
}

impl Protocol {
    pub const ALL: [Protocol; 3] = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp];

    /// Parses the API's text; a missing one means TCP. `None`: a protocol that the kernel cannot forward.
    pub(super) fn parse(text: Option<&str>) -> Option<Protocol> {
        match text {
            None | Some("TCP") => Some(Protocol::Tcp),
            Some("UDP") => Some(Protocol::Udp),
            Some("SCTP") => Some(Protocol::Sctp),
            Some(_) => None,
        }
    }

    /// Name in DNS, nftables and `/etc/protocols`.
    pub fn name(self) -> &'static str {
        match self {
            Protocol::Tcp => "tcp",
            Protocol::Udp => "udp",
            Protocol::Sctp => "sctp",
        }
    }
}

impl Service {
    /// The API and DNS, which have rules of their own.
    pub fn is_served_by_each_node(&self) -> bool {
        matches!(
            (&*self.namespace, &*self.name),
            ("default", "kubernetes") | ("kube-system", "kube-dns")
        )
    }

    /// Whether its connections end in a node process, so that they do not outlive a restart.
    pub fn ends_in_node_process(&self) -> bool {
        self.is_api_address || self.is_ingress
    }

    /// Whether it has no cluster address and is no alias: its DNS name resolves to the endpoints.
    pub fn is_headless(&self) -> bool {
        self.cluster_ips.is_empty() && !matches!(self.kind, Kind::ExternalName(_))
    }
}

/// JSON form. Invalid fields are ignored, so that one bad object does not hide the others.
mod raw {
    use super::{
        AFFINITY_DEFAULT_S, ALIASES_MAX, Kind, OTHER_PROXY, Port, Protocol, SOURCE_RANGES,
    };
    use coracle_records::annotations::{ANNOUNCED_BY, API_ADDRESS_CLASS, STANDBYS, ingress};
    use coracle_records::compose::ALIASES;
    use coracle_records::compose_network::{NETWORKS, PUBLISHED, WITHOUT_LOOPBACK};
    use coracle_records::held_ports::{self, HELD_PORTS, ON_LOOPBACK};
    use ipnet::IpNet;
    use serde::Deserialize;
    use std::collections::BTreeMap;
    use std::net::{IpAddr, Ipv4Addr};
    use std::time::Duration;

    #[derive(Deserialize)]
    pub struct Service {
        metadata: Metadata,
        spec: Option<Spec>,
        status: Option<Status>,
    }

    #[derive(Deserialize)]
    struct Metadata {
        #[serde(default)]
        namespace: Box<str>,
        name: Box<str>,
        labels: Option<BTreeMap<String, String>>,
        annotations: Option<BTreeMap<String, String>>,
    }

    #[derive(Deserialize, Default)]
    #[serde(rename_all = "camelCase", default)]
    struct Spec {
        #[serde(rename = "type")]
        kind: Option<String>,
        external_name: Option<Box<str>>,
        load_balancer_class: Option<String>,
        #[serde(rename = "clusterIP")]
        cluster_ip: Option<String>,
        #[serde(rename = "clusterIPs")]
        cluster_ips: Option<Vec<String>>,
        #[serde(rename = "externalIPs")]
        external_ips: Option<Vec<String>>,
        load_balancer_source_ranges: Option<Vec<String>>,
        ports: Option<Vec<ServicePort>>,
        session_affinity: Option<String>,
        session_affinity_config: Option<AffinityConfig>,
        internal_traffic_policy: Option<String>,
        external_traffic_policy: Option<String>,
        health_check_node_port: Option<i64>,
        publish_not_ready_addresses: Option<bool>,
    }

    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct ServicePort {
        name: Option<Box<str>>,
        protocol: Option<String>,
        port: Option<i64>,
        node_port: Option<i64>,
        target_port: Option<serde_json::Value>,
        app_protocol: Option<Box<str>>,
    }

    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct AffinityConfig {
        #[serde(rename = "clientIP")]
        client_ip: Option<ClientIp>,
    }

    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct ClientIp {
        timeout_seconds: Option<i64>,
    }

    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Status {
        load_balancer: Option<LoadBalancer>,
    }

    #[derive(Deserialize)]
    struct LoadBalancer {
        ingress: Option<Vec<Ingress>>,
    }

    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Ingress {
        ip: Option<String>,
        ip_mode: Option<String>,
    }

    fn addresses<'a>(texts: impl Iterator<Item = &'a String>) -> Box<[IpAddr]> {
        texts.filter_map(|text| text.parse().ok()).collect()
    }

    fn aliases(annotation: &str) -> Box<[Box<str>]> {
        let names = annotation
            .split(',')
            .map(|name| name.trim().trim_end_matches('.'));
        names
            .filter(|name| !name.is_empty())
            .take(ALIASES_MAX)
            .map(|name| name.to_ascii_lowercase().into())
            .collect()
    }

    /// An invalid range admits nobody, because an empty list would admit everybody.
    fn source_ranges(field: Option<Vec<String>>, annotation: Option<&String>) -> Box<[IpNet]> {
        let parse = |text: &str| {
            let nobody = IpNet::from(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
            text.trim().parse().unwrap_or(nobody)
        };
        match (field.unwrap_or_default().as_slice(), annotation) {
            ([], Some(list)) if !list.trim().is_empty() => list.split(',').map(parse).collect(),
            (ranges, _) => ranges.iter().map(String::as_str).map(parse).collect(),
        }
    }

    /// A port number; 0 is invalid.
    fn number(port: Option<i64>) -> Option<u16> {
        u16::try_from(port?).ok().filter(|port| *port != 0)
    }

    impl From<Service> for super::Service {
        fn from(raw: Service) -> super::Service {
            let spec = raw.spec.unwrap_or_default();
            let labels = raw.metadata.labels.unwrap_or_default();
            let is_ingress = &*raw.metadata.namespace == ingress::NAMESPACE
                && (&*raw.metadata.name == ingress::SERVICE
                    || labels
                        .get(ingress::NAME_LABEL)
                        .is_some_and(|name| name == ingress::SERVICE))
                && labels
                    .get(ingress::MANAGER_LABEL)
                    .is_some_and(|manager| manager == ingress::MANAGER);
            let annotations = raw.metadata.annotations.unwrap_or_default();
            let announced_by: Option<Box<str>> = annotations
                .get(ANNOUNCED_BY)
                .map(|node| node.as_str().into());
            let standbys = announced_by
                .as_ref()
                .and(annotations.get(STANDBYS))
                .into_iter()
                .flat_map(|all| all.split(','));
            let kind = match spec.kind.as_deref() {
                Some("NodePort") => Kind::NodePort,
                Some("LoadBalancer") => Kind::LoadBalancer,
                Some("ExternalName") => Kind::ExternalName(spec.external_name.unwrap_or_default()),
                _ => Kind::ClusterIp,
            };
            let cluster_ips = match &kind {
                Kind::ExternalName(_) => Box::default(),
                // "None" is not an address.
                _ => match spec.cluster_ips {
                    Some(all) if !all.is_empty() => addresses(all.iter()),
                    _ => addresses(spec.cluster_ip.iter()),
                },
            };
            let ingress = raw.status.and_then(|status| status.load_balancer);
            let ingress = ingress.and_then(|balancer| balancer.ingress);
            // In mode `Proxy`, packets have to pass the balancer, which is a separate machine.
            let own = ingress.iter().flatten();
            let own = own.filter(|ingress| ingress.ip_mode.as_deref() != Some("Proxy"));
            let affinity = spec.session_affinity.as_deref() == Some("ClientIP");
            let seconds = spec.session_affinity_config.and_then(|c| c.client_ip);
            let seconds = seconds.and_then(|c| c.timeout_seconds?.try_into().ok());
            let ranges = source_ranges(
                spec.load_balancer_source_ranges,
                annotations.get(SOURCE_RANGES),
            );
            let is = |policy: Option<String>| policy.as_deref() == Some("Local");
            // The leader does not correct the annotation in a copy that has another load balancer's class.
            let has_class = spec
                .load_balancer_class
                .as_deref()
                .is_some_and(|class| !class.is_empty());
            let held = annotations.get(HELD_PORTS).filter(|_| !has_class);
            let held = held.map(|annotation| held_ports::parse(annotation));
            let port = |port: ServicePort| {
                let own_number = number(port.port)?;
                let wanted = (port.protocol.as_deref().unwrap_or("TCP"), own_number.into());
                Some(Port {
                    is_granted: held.as_ref().is_none_or(|held| held.contains(&wanted)),
                    name: port.name.unwrap_or_default(),
                    protocol: Protocol::parse(port.protocol.as_deref())?,
                    port: own_number,
                    node_port: number(port.node_port),
                    target_port: number(port.target_port.and_then(|target| target.as_i64())),
                    app_protocol: port.app_protocol,
                })
            };
            super::Service {
                namespace: raw.metadata.namespace,
                name: raw.metadata.name,
                aliases: aliases(annotations.get(ALIASES).map_or("", String::as_str)),
                load_balancer_ips: match &kind {
                    Kind::LoadBalancer => addresses(own.filter_map(|ingress| ingress.ip.as_ref())),
                    _ => Box::default(),
                },
                cluster_ips,
                announcers: announced_by
                    .clone()
                    .into_iter()
                    .chain(standbys.map(Into::into))
                    .collect(),
                announced_by,
                memberships: annotations
                    .get(NETWORKS)
                    .and_then(|text| serde_json::from_str(text).ok()),
                is_published: annotations.contains_key(PUBLISHED),
                has_loopback: match annotations.get(PUBLISHED) {
                    Some(value) => value != WITHOUT_LOOPBACK,
                    None => held.is_some() && annotations.contains_key(ON_LOOPBACK),
                },
                is_api_address: spec.load_balancer_class.as_deref() == Some(API_ADDRESS_CLASS),
                is_ingress,
                external_ips: addresses(spec.external_ips.iter().flatten()),
                source_ranges: ranges,
                ports: spec.ports.into_iter().flatten().filter_map(port).collect(),
                affinity: affinity
                    .then(|| Duration::from_secs(seconds.unwrap_or(AFFINITY_DEFAULT_S))),
                internal_local: is(spec.internal_traffic_policy),
                external_local: is_ingress || is(spec.external_traffic_policy),
                health_check_node_port: number(spec.health_check_node_port),
                publish_not_ready: spec.publish_not_ready_addresses.unwrap_or(false),
                has_other_proxy: labels.contains_key(OTHER_PROXY),
                kind,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn source_ranges_come_from_the_field_or_the_annotation() {
        for (field, annotation, expected) in [
            (
                json!([]),
                "192.0.2.0/24, 10.0.0.0/8",
                "[192.0.2.0/24, 10.0.0.0/8]",
            ),
            (json!(["10.0.0.0/8"]), "192.0.2.0/24", "[10.0.0.0/8]"),
            (json!([]), "the office", "[0.0.0.0/32]"),
            (json!([]), " ", "[]"),
        ] {
            let service = json!({"metadata": {"name": "a", "annotations": {SOURCE_RANGES: annotation}},
                "spec": {"loadBalancerSourceRanges": field}});
            let service: Service = serde_json::from_value(service).unwrap();
            assert_eq!(format!("{:?}", service.source_ranges), expected);
        }
    }
}
