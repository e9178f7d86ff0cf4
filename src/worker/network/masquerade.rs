//! Source NAT: pods use the node's address towards the outside, and their own address within the cluster.

use super::NetworkConfig;
use super::nft::Chain;

/// Sets of (address, same address) pairs, for hairpin traffic. They are no larger than the node's range, because the kernel
/// allocates the whole table at once and scans it every second.
pub fn hairpin_sets(config: &NetworkConfig) -> String {
    let size = (1_u32 << (32 - config.pod_cidr.prefix.max(16))).min(u16::MAX.into());
    format!(
        "set pods-self {{ type ipv4_addr . ipv4_addr; flags dynamic; size {size}; }}\n\
         set pods-self6 {{ type ipv6_addr . ipv6_addr; flags dynamic; size {size}; }}"
    )
}

/// Masquerades connections that leave the cluster, and hairpin connections.
///
/// Traffic within the cluster's range keeps its source. When a Service forwards a pod's connection to the pod itself
/// (hairpin), the pod would answer itself directly and not recognise the connection, so it gets the node's address as
/// source. nftables cannot compare two fields of a packet, but it can add the pair (address, same address) to a set and
/// look it up.
pub fn chains(config: &NetworkConfig) -> [Chain; 2] {
    let (own, cluster) = (config.pod_cidr, config.cluster_cidr);
    let hook = "type nat hook postrouting priority srcnat";
    let mut leaving = family(
        Chain::base("pods-leaving", hook),
        "ip",
        "pods-self",
        &own.to_string(),
        &cluster.to_string(),
    );
    if let Some(cluster) = config.cluster_cidr6 {
        let own = cluster.range_for(own).to_string();
        leaving = family(leaving, "ip6", "pods-self6", &own, &cluster.to_string());
    }
    // For hairpin traffic the kernel would send ICMP redirects while the host's global setting allows them.
    let links = config.pod_link_group();
    let redirects = Chain::base("pods-redirects", "type filter hook output priority filter")
        .rule(format!("oifgroup {links} icmp type redirect drop"))
        .rule(format!("oifgroup {links} icmpv6 type nd-redirect drop"));
    [leaving, redirects]
}

/// Rules of one family: `ip` or `ip6`.
fn family(chain: Chain, ip: &str, pairs: &str, own: &str, cluster: &str) -> Chain {
    chain
        .rule(format!(
            "{ip} saddr {own} {ip} daddr {own} ct status dnat add @{pairs} {{ {ip} saddr . {ip} saddr }}"
        ))
        .rule(format!(
            "{ip} saddr {own} {ip} saddr . {ip} daddr @{pairs} masquerade"
        ))
        .rule(format!(
            "{ip} saddr {own} {ip} daddr != {own} {ip} daddr != {cluster} masquerade"
        ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn masquerades_only_traffic_to_outside() {
        let config = NetworkConfig {
            bridge: "b0".into(),
            pod_cidr: "10.42.7.0/24".parse().unwrap(),
            cluster_cidr: "10.42.0.0/16".parse().unwrap(),
            cluster_cidr6: Some("fd42::/48".parse().unwrap()),
            table: "t".into(),
            leases_dir: "/run/x".into(),
        };
        let rules = super::super::nft::replace("t", &hairpin_sets(&config), &chains(&config));
        assert_eq!(rules.matches("size 256;").count(), 2, "{rules}");
        let last =
            "ip saddr 10.42.7.0/24 ip daddr != 10.42.7.0/24 ip daddr != 10.42.0.0/16 masquerade";
        assert!(rules.contains(last), "{rules}");
        let last = "ip6 saddr fd42::a2a:700/120 ip6 daddr != fd42::a2a:700/120 ip6 daddr != fd42::/48 masquerade";
        assert!(rules.contains(last), "{rules}");
    }
}
