//! The static chains and sets, regardless of the number of Services: they look packets up in the maps, and masquerade
//! them. Pure.

use super::{MASQUERADE, ProxyConfig};
use crate::family::FamilySyntax;
use crate::nft::Chain;
use coracle_object::ip_family::IpFamily;
use std::fmt::Write as _;

/// Declarations of the sets and maps that `map_elements.rs` fills.
pub fn sets() -> String {
    let mut text = String::new();
    for family in IpFamily::BOTH {
        let (digit, address) = (family.digit(), family.type_name());
        let port = "inet_proto . inet_service";
        for (name, declared) in [
            ("ways", format!("type {address} . {port} : verdict;")),
            ("nodes", format!("type {port} : verdict;")),
            ("guarded", format!("type {address} . {port};")),
            (
                "guests",
                format!("type {address} . {port} . {address}; flags interval;"),
            ),
        ] {
            let kind = if declared.contains("verdict") {
                "map"
            } else {
                "set"
            };
            // Writing to a string cannot fail.
            let _ = writeln!(text, "{kind} svc-{name}{digit} {{ {declared} }}");
        }
    }
    text
}

pub fn chains(config: &ProxyConfig) -> Vec<Chain> {
    // Runs before the Services' chains: a Service may restrict the clients of its load balancer address.
    let mut before = Chain::base("svc-in", "type nat hook prerouting priority -100")
        // A neighbour can send packets for a loopback address, whose ports are for the node alone.
        .rule("ip daddr 127.0.0.0/8 return");
    let mut dispatch = Chain::regular("svc-ways");
    let mut on_node = Vec::new();
    let mut back = Chain::base("svc-back", "type nat hook postrouting priority 99");
    let mut unknown = Chain::base("svc-unknown", "type filter hook forward priority 0");
    let mut unknown_out = Chain::base("svc-unknown-out", "type filter hook output priority 0");
    let mut leaving = Vec::new();
    for family in IpFamily::BOTH {
        let (header, digit) = (family.header(), family.digit());
        let key = format!("{header} daddr . meta l4proto . th dport");
        // For `meta l4proto` in a set with ranges, nft 1.0.6 (Debian 12) emits a byte swap that Linux 7.3 refuses.
        let with_source = format!("{header} daddr . ct protocol . th dport . {header} saddr");
        before = before.rule(format!(
            "{key} @svc-guarded{digit} {with_source} != @svc-guests{digit} drop"
        ));
        dispatch = dispatch.rule(format!("{key} vmap @svc-ways{digit}"));
        on_node.push(format!(
            "{header} daddr != {} fib daddr type local meta l4proto . th dport vmap @svc-nodes{digit}",
            family.loopback()
        ));
        if let Some(gateway) = config.gateway(family) {
            // Replies of other nodes' pods only return through the overlay if the source is this node's address on the
            // pod network.
            let rule = |pods| format!("{header} daddr {pods} snat {header} to {gateway}");
            leaving.extend(config.pods(family).map(rule));
        }
        if let Some(services) = config.services(family) {
            // Addresses without a Service are rejected at once instead of timing out.
            let rule = format!("{header} daddr {services} goto svc-reject");
            unknown = unknown.rule(format!("iifgroup {} {rule}", config.pod_link_group));
            unknown_out = unknown_out.rule(format!("oifname != \"lo\" {rule}"));
        }
    }
    for rule in on_node {
        dispatch = dispatch.rule(rule);
    }
    back = back
        .rule(format!("meta mark & {MASQUERADE:#x} == 0 return"))
        .rule(format!("meta mark set meta mark & {:#x}", !MASQUERADE));
    for rule in leaving {
        back = back.rule(rule);
    }
    vec![
        before.rule("jump svc-ways"),
        Chain::base("svc-out", "type nat hook output priority -100")
            .rule("ip daddr 127.0.0.0/8 return")
            .rule("jump svc-ways"),
        // Runs after the host ports, which keep a loopback port as the host's programs do.
        Chain::base("svc-loopback", "type nat hook output priority -80")
            .rule("ip daddr 127.0.0.0/8 jump svc-ways"),
        dispatch,
        back.rule("masquerade"),
        unknown,
        unknown_out,
        Chain::regular("svc-reject")
            .rule("meta l4proto tcp reject with tcp reset")
            .rule("reject"),
    ]
}
