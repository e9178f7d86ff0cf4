//! Finds tracked UDP connections to endpoints that no longer exist. Pure.
//!
//! UDP has no end of connection that the kernel could see: a client that keeps sending keeps its conntrack entry, and
//! with it the old endpoint.
//! <https://github.com/kubernetes/kubernetes/tree/master/pkg/proxy/conntrack>

use super::targets::Target;
use super::{is_proxied, loopback};
use crate::catalog::{Protocol, View};
use crate::conntrack::{Flow, UDP};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// Possible UDP endpoints by destination address and port. Node ports have no address.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct UdpTargets {
    targets: BTreeMap<(Option<IpAddr>, u16), BTreeSet<Target>>,
}

impl UdpTargets {
    pub fn of(view: &View) -> UdpTargets {
        let mut targets: BTreeMap<_, BTreeSet<Target>> = BTreeMap::new();
        for service in view.services().iter().filter(|service| is_proxied(service)) {
            let ports = service.ports.iter();
            for port in ports.filter(|port| port.protocol == Protocol::Udp) {
                let serving = service
                    .endpoints()
                    .filter(|(_, one)| one.ready || one.serving);
                let endpoints = serving.filter_map(|(slice, one)| {
                    Some((one.address, slice.port(&port.name, port.protocol)?))
                });
                let endpoints: BTreeSet<Target> = endpoints.collect();
                let balanced = service.load_balancer_ips.iter().filter(|_| port.is_granted);
                let external = service.external_ips.iter().chain(balanced);
                let addresses = service.cluster_ips.iter().chain(external);
                let keys = addresses.map(|address| (Some(*address), port.port));
                let local = loopback::numbers(service, port)
                    .map(|number| (Some(loopback::ADDRESS), number));
                for key in keys
                    .chain(local)
                    .chain(port.node_port.map(|number| (None, number)))
                {
                    targets.entry(key).or_default().extend(&endpoints);
                }
            }
        }
        UdpTargets { targets }
    }

    /// Whether the change from `old` may have made connections stale.
    pub fn may_have_stale(&self, old: &UdpTargets) -> bool {
        let mut had = old.targets.iter();
        let none = BTreeSet::new();
        had.any(|(key, targets)| !targets.is_subset(self.targets.get(key).unwrap_or(&none)))
            // Connections from before the first endpoint have no endpoint.
            || self.targets.iter().any(|(key, targets)| {
                !targets.is_empty() && old.targets.get(key).is_none_or(BTreeSet::is_empty)
            })
    }

    /// Whether the connection is to a Service in `self` or `old`, but not to one of its present endpoints. `own`: the
    /// node's addresses.
    pub fn is_stale(&self, old: &UdpTargets, flow: &Flow, own: &BTreeSet<IpAddr>) -> bool {
        if flow.protocol != UDP {
            return false;
        }
        let (address, port) = flow.destination;
        let keys = [(Some(address), port), (None, port)];
        let find = |map: &BTreeMap<_, BTreeSet<Target>>| {
            keys.into_iter().find(|key| map.contains_key(key))
        };
        let Some(key) = find(&self.targets).or_else(|| find(&old.targets)) else {
            return false;
        };
        // Node ports only exist on the node's own addresses, not on those of pods or other hosts.
        if key.0.is_none() && !own.contains(&address) {
            return false;
        }
        let now = self.targets.get(&key);
        !now.is_some_and(|targets| targets.contains(&flow.reply_source))
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::service;
    use super::*;
    use serde_json::json;

    fn datagrams(endpoints: &[(&str, &str, &str)]) -> UdpTargets {
        let spec = json!({
            "type": "NodePort", "clusterIP": "10.43.0.9",
            "ports": [{"port": 53, "protocol": "UDP", "nodePort": 30053}, {"name": "web", "port": 80}],
        });
        UdpTargets::of(&View::new([service(spec, endpoints)]))
    }

    #[test]
    fn finds_stale_flows() {
        let both = datagrams(&[("10.42.0.5", "here", "rs"), ("10.42.1.5", "there", "rs")]);
        let one = datagrams(&[("10.42.0.5", "here", "rs"), ("10.42.1.5", "there", "")]);
        let ending = datagrams(&[("10.42.0.5", "here", "rs"), ("10.42.1.5", "there", "st")]);
        let (empty, none) = (datagrams(&[]), UdpTargets::default());
        assert!(
            one.may_have_stale(&both) && none.may_have_stale(&both) && one.may_have_stale(&empty)
        );
        assert!(
            !both.may_have_stale(&one)
                && !ending.may_have_stale(&both)
                && !both.may_have_stale(&both)
        );

        let own = BTreeSet::from(["192.0.2.1".parse().unwrap()]);
        let (current, lost) = (("10.42.0.5", 5353), ("10.42.1.5", 5353));
        for (to, from, now, is_stale) in [
            (("10.43.0.9", 53), current, &one, false),
            (("10.43.0.9", 53), lost, &one, true),
            (("10.43.0.9", 53), lost, &ending, false),
            // The connection started before there was an endpoint.
            (("10.43.0.9", 53), ("10.43.0.9", 53), &one, true),
            (("10.43.0.9", 53), current, &none, true),
            (("192.0.2.1", 30053), lost, &one, true),
            (("192.0.2.1", 30053), current, &one, false),
            // A client that sent before the Service existed.
            (("192.0.2.1", 30053), ("192.0.2.1", 30053), &one, true),
            // Ports of pods and of other hosts are not node ports.
            (("10.42.1.9", 30053), ("10.42.1.9", 30053), &one, false),
            (("192.0.2.77", 30053), ("192.0.2.77", 30053), &one, false),
            (("192.0.2.1", 9), ("192.0.2.1", 9), &one, false),
        ] {
            let at = |(address, port): (&str, u16)| (address.parse().unwrap(), port);
            let flow = Flow::of(UDP, at(to), at(from));
            assert_eq!(now.is_stale(&both, &flow, &own), is_stale, "{flow:?}");
        }
        let tcp = Flow::of(
            6,
            ("10.43.0.9".parse().unwrap(), 53),
            ("10.42.1.5".parse().unwrap(), 5353),
        );
        assert!(!one.is_stale(&both, &tcp, &own));
    }
}
