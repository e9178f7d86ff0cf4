//! Parses names in the cluster's domain.
//! <https://github.com/kubernetes/dns/blob/master/docs/specification.md>

use hickory_proto::ProtoError;
use hickory_proto::rr::Name;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The cluster's domain, in the search list of pods.
pub const DOMAIN: &str = "cluster.local";
/// Name of the domain's name server, for `NS` records.
pub const NAME_SERVER: &str = "ns.dns";
/// Most labels below the domain: `_port._protocol.service.namespace.svc`.
const LABELS_MAX: usize = 5;

/// The target of a name; texts are in lower case.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClusterName {
    Domain,
    /// Has names below it, but no records.
    Branch,
    /// `dns-version`
    Version,
    NameServer,
    Namespace(String),
    Service(ServiceName),
    /// `web-0.web.shop.svc`, or `10-42-0-5.web.shop.svc`
    Endpoint {
        service: ServiceName,
        host: String,
    },
    /// `_http._tcp.web.shop.svc`
    Port {
        service: ServiceName,
        port: String,
        protocol: String,
    },
    /// `10-42-0-5.shop.pod`
    Pod(IpAddr),
    /// None of these forms.
    Unknown,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceName {
    pub namespace: String,
    pub name: String,
}

impl ServiceName {
    /// Its full DNS name.
    pub fn full(&self) -> Result<Name, ProtoError> {
        Name::from_ascii(format!("{}.{}.svc.{DOMAIN}.", self.name, self.namespace))
    }

    pub fn endpoint(&self, host: &str) -> Result<Name, ProtoError> {
        let Self { namespace, name } = self;
        Name::from_ascii(format!("{host}.{name}.{namespace}.svc.{DOMAIN}."))
    }
}

/// `None`: the name is not in the cluster's domain.
pub fn parse(name: &Name) -> Option<ClusterName> {
    let mut labels = name.iter().rev();
    for own in DOMAIN.rsplit('.') {
        if !labels.next()?.eq_ignore_ascii_case(own.as_bytes()) {
            return None;
        }
    }
    let lowered: Option<Labels> = labels.try_fold(Labels::new(), |mut all, label| {
        let mut label = Label::try_from(std::str::from_utf8(label).ok()?).ok()?;
        label.make_ascii_lowercase();
        all.push(label).ok()?;
        Some(all)
    });
    Some(lowered.map_or(ClusterName::Unknown, |labels| parse_labels(&labels)))
}

/// A label has at most 63 bytes (RFC 1035, section 2.3.4), so a query's name is parsed without allocating.
type Label = heapless::String<63>;
type Labels = heapless::Vec<Label, LABELS_MAX>;

/// `labels` start at the domain.
fn parse_labels(labels: &Labels) -> ClusterName {
    let all: [&str; LABELS_MAX] =
        std::array::from_fn(|index| labels.get(index).map_or("", Label::as_str));
    let service = || ServiceName {
        namespace: all[1].to_owned(),
        name: all[2].to_owned(),
    };
    match (labels.len(), all) {
        (0, _) => ClusterName::Domain,
        (1, ["svc" | "pod" | "dns", ..]) => ClusterName::Branch,
        (1, ["dns-version", ..]) => ClusterName::Version,
        (2, ["dns", "ns", ..]) => ClusterName::NameServer,
        (2, ["svc" | "pod", namespace, ..]) => ClusterName::Namespace(namespace.to_owned()),
        (3, ["pod", _, host, ..]) => address(host).map_or(ClusterName::Unknown, ClusterName::Pod),
        (3, ["svc", ..]) => ClusterName::Service(service()),
        (4, ["svc", _, _, host, _]) => ClusterName::Endpoint {
            service: service(),
            host: host.to_owned(),
        },
        (5, ["svc", _, _, protocol, port]) => {
            match (port.strip_prefix('_'), protocol.strip_prefix('_')) {
                (Some(port), Some(protocol)) => ClusterName::Port {
                    service: service(),
                    port: port.to_owned(),
                    protocol: protocol.to_owned(),
                },
                _ => ClusterName::Unknown,
            }
        }
        _ => ClusterName::Unknown,
    }
}

/// An address as one label: `10-42-0-5`, `fd00--5`.
pub fn label(address: IpAddr) -> String {
    match address {
        IpAddr::V4(address) => address.to_string().replace('.', "-"),
        IpAddr::V6(address) => {
            let text = address.to_string().replace(':', "-");
            // A label must not begin or end with a hyphen.
            let start = if text.starts_with('-') { "0" } else { "" };
            let end = if text.ends_with('-') { "0" } else { "" };
            format!("{start}{text}{end}")
        }
    }
}

/// Inverse of [`label`].
fn address(label: &str) -> Option<IpAddr> {
    let v4 = || label.replace('-', ".").parse::<Ipv4Addr>().ok();
    let v6 = || label.replace('-', ":").parse::<Ipv6Addr>().ok();
    v4().map(IpAddr::V4).or_else(|| v6().map(IpAddr::V6))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(name: &str) -> Option<ClusterName> {
        parse(&Name::from_ascii(name).unwrap())
    }

    #[test]
    fn parses_cluster_names() {
        let service = || ServiceName {
            namespace: "shop".into(),
            name: "web".into(),
        };
        for (name, want) in [
            ("cluster.local.", ClusterName::Domain),
            ("Svc.Cluster.LOCAL.", ClusterName::Branch),
            ("dns-version.cluster.local.", ClusterName::Version),
            ("ns.dns.cluster.local.", ClusterName::NameServer),
            (
                "shop.svc.cluster.local.",
                ClusterName::Namespace("shop".into()),
            ),
            (
                "WEB.Shop.svc.cluster.local.",
                ClusterName::Service(service()),
            ),
            (
                "web-0.web.shop.svc.cluster.local.",
                ClusterName::Endpoint {
                    service: service(),
                    host: "web-0".into(),
                },
            ),
            (
                "_http._tcp.web.shop.svc.cluster.local.",
                ClusterName::Port {
                    service: service(),
                    port: "http".into(),
                    protocol: "tcp".into(),
                },
            ),
            (
                "10-42-0-5.shop.pod.cluster.local.",
                ClusterName::Pod("10.42.0.5".parse().unwrap()),
            ),
            (
                "fd00--5.shop.pod.cluster.local.",
                ClusterName::Pod("fd00::5".parse().unwrap()),
            ),
            ("web.shop.pod.cluster.local.", ClusterName::Unknown),
            ("http.tcp.web.shop.svc.cluster.local.", ClusterName::Unknown),
            ("a.b.c.d.e.svc.cluster.local.", ClusterName::Unknown),
            ("web.shop.cluster.local.", ClusterName::Unknown),
        ] {
            assert_eq!(of(name), Some(want), "{name}");
        }
        for name in [".", "local.", "cluster.local.example.", "xcluster.local."] {
            assert_eq!(of(name), None, "{name}");
        }
    }

    #[test]
    fn converts_addresses_to_labels_and_back() {
        for text in ["10.42.0.5", "fd00::5", "::1", "fd00::", "1:2:3:4:5:6:7:8"] {
            let one: IpAddr = text.parse().unwrap();
            assert_eq!(address(&label(one)), Some(one), "{text}");
        }
    }
}
