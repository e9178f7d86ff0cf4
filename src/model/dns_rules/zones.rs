//! Domain names, and lists of zones.

use crate::issue::Reason;
use crate::limits::ZONES_MAX;
use ipnet::IpNet;
use std::net::IpAddr;

pub const ROOT: &str = ".";
pub const CLUSTER: &str = "cluster.local.";
/// With the final dot (RFC 1035, section 2.3.4).
pub const NAME_BYTES_MAX: usize = 254;
const LABEL_BYTES_MAX: usize = 63;

/// In lower case, with a final dot.
pub fn normalize(text: &str) -> String {
    format!("{}.", text.strip_suffix('.').unwrap_or(text)).to_ascii_lowercase()
}

pub fn parse_name(text: &str) -> Result<String, Reason> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    let is_label = |label: &str| {
        (1..=LABEL_BYTES_MAX).contains(&label.len())
            && !label.starts_with('-')
            && label.bytes().all(is_allowed)
    };

    let name = normalize(text);
    if name.len() <= NAME_BYTES_MAX && name.split_terminator('.').all(is_label) {
        Ok(name)
    } else if text.contains('*') {
        Err(Reason::Expected("a name without a wildcard", text.into()))
    } else {
        Err(Reason::Expected("a domain name", text.into()))
    }
}

pub fn is_within(name: &str, zone: &str) -> bool {
    let start = name.strip_suffix(zone);
    zone == ROOT || start.is_some_and(|start| start.is_empty() || start.ends_with('.'))
}

#[derive(Debug, Clone, Default)]
pub struct Zones(pub Vec<String>);

impl Zones {
    pub fn root() -> Zones {
        Zones(vec![ROOT.to_owned()])
    }

    /// Each word is a domain, or a network that stands for its reverse zones.
    pub fn parse(words: &[&str]) -> Result<Zones, Reason> {
        let mut zones = Vec::new();
        for &word in words {
            let zone = word.trim_end_matches(',');
            let zone = zone.strip_prefix("dns://").unwrap_or(zone);
            let zone = zone.strip_suffix(":53").unwrap_or(zone);
            if zone == ROOT {
                zones.push(ROOT.to_owned());
            } else if let Ok(network) = zone.parse() {
                zones.extend(reverse_zones(network));
            } else if zone.contains(':') {
                return Err(Reason::Expected(
                    "a zone of plain DNS on port 53",
                    word.into(),
                ));
            } else {
                zones.push(parse_name(zone)?);
            }

            if zones.len() > ZONES_MAX {
                return Err(Reason::TooMany(ZONES_MAX, "zones in a line"));
            }
        }
        Ok(Zones(zones))
    }

    /// The length of the longest zone that contains the name.
    pub fn longest_match(&self, name: &str) -> Option<usize> {
        let matching = self.0.iter().filter(|zone| is_within(name, zone));
        matching.map(String::len).max()
    }

    pub fn contains(&self, name: &str) -> bool {
        self.longest_match(name).is_some()
    }
}

/// A label stands for 8 bits of IPv4 or 4 bits of IPv6, so other prefixes need several zones.
fn reverse_zones(network: IpNet) -> impl Iterator<Item = String> {
    let label_bits = if network.addr().is_ipv4() { 8 } else { 4 };
    let count = network.prefix_len().div_ceil(label_bits);
    let subnets = network.subnets(count * label_bits).into_iter().flatten();

    subnets.map(move |subnet| {
        let (labels, suffix): (Vec<String>, _) = match subnet.network() {
            IpAddr::V4(address) => (
                address.octets().map(|octet| octet.to_string()).into(),
                "in-addr.arpa.",
            ),
            IpAddr::V6(address) => {
                let digits = format!("{:032x}", address.to_bits());
                (digits.chars().map(String::from).collect(), "ip6.arpa.")
            }
        };
        let labels = labels.iter().take(count.into());
        labels.fold(suffix.to_owned(), |zone, label| format!("{label}.{zone}"))
    })
}
