//! NAT rules that forward the API's Service address to this node's own API server.

use super::NetworkConfig;
use super::nft::Chain;
use std::net::SocketAddrV4;

/// Forwards packets for `service` from this node's pods, and from the node itself, to `server`.
///
/// Pods are matched by their link group, because several nodes may share a host and each pod must reach its own node.
/// Packets sent by the host itself cannot be matched that way.
pub fn chains(config: &NetworkConfig, service: SocketAddrV4, server: SocketAddrV4) -> [Chain; 2] {
    let rule = format!(
        "ip daddr {} tcp dport {} dnat ip to {server}",
        service.ip(),
        service.port()
    );
    let pods = Chain::base("api-pods", "type nat hook prerouting priority dstnat")
        .rule(format!("iifgroup {} {rule}", config.pod_link_group()));
    // nft does not accept the name `dstnat` for a priority in the output hook.
    let host = Chain::base("api-host", "type nat hook output priority -100").rule(rule);
    [pods, host]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_pods_by_link_group() {
        let config = NetworkConfig {
            bridge: "b0".into(),
            pod_cidr: "10.42.0.0/24".parse().unwrap(),
            cluster_cidr: "10.42.0.0/16".parse().unwrap(),
            cluster_cidr6: None,
            table: "t".into(),
            leases_dir: "/run/x".into(),
        };
        let chains = chains(
            &config,
            "10.43.0.1:443".parse().unwrap(),
            "10.42.0.1:6443".parse().unwrap(),
        );
        let rules = super::super::nft::replace("t", "", &chains);
        let to_server = "ip daddr 10.43.0.1 tcp dport 443 dnat ip to 10.42.0.1:6443";
        for (chain, rule) in [
            (
                "api-pods",
                format!("iifgroup {} {to_server}", config.pod_link_group()),
            ),
            ("api-host", to_server.to_owned()),
        ] {
            let line = format!("add rule inet t {chain} {rule}\n");
            assert!(rules.contains(&line), "{rules}");
        }
    }
}
