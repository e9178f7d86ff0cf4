//! Topology-aware routing: chooses the endpoints that a Service's `trafficDistribution` prefers, by the hints in its
//! slices. Pure.
//! <https://kubernetes.io/docs/reference/networking/virtual-ips/#traffic-distribution>

use super::ProxyConfig;
use crate::catalog::Endpoint;

/// Returns an endpoint's hints for nodes or for zones.
type Hints = fn(&Endpoint) -> &[Box<str>];

/// Of the ready endpoints, those with a hint for this node, or else for its zone, or else all. Hints are only used if
/// every endpoint has one, because endpoints without would get no traffic (upstream's `topologyModeFromHints`).
pub fn preferred<T>(ready: Vec<(T, &Endpoint)>, config: &ProxyConfig) -> Vec<T> {
    let zone = config.zone.as_deref().unwrap_or_default();
    let levels: [(Hints, &str); 2] = [
        (Endpoint::for_nodes, &config.node),
        (Endpoint::for_zones, zone),
    ];
    let level = levels.into_iter().find(|(hints, own)| {
        let matches = |(_, one): &(T, &Endpoint)| hints(one).iter().any(|name| **name == **own);
        ready.iter().all(|(_, one)| !hints(one).is_empty()) && ready.iter().any(matches)
    });
    let is_near = |one: &Endpoint| {
        level.is_none_or(|(hints, own)| hints(one).iter().any(|name| **name == *own))
    };
    let near = ready.into_iter().filter(|(_, one)| is_near(one));
    near.map(|(value, _)| value).collect()
}

#[cfg(test)]
mod tests {
    use super::super::tests::config;
    use super::*;
    use crate::catalog::Slice;
    use serde_json::{Value, json};

    /// Indexes of the endpoints that node `here` in zone `a` uses, given their hints for a node and a zone.
    fn chosen_endpoints(hints: &[(&str, &str)], zone: Option<&str>) -> Vec<usize> {
        let endpoints = hints.iter().map(|(node, zone)| {
            let named = |name: &str| match name {
                "" => Value::Null,
                name => json!([{"name": name}]),
            };
            let hints = json!({"forNodes": named(node), "forZones": named(zone)});
            json!({"addresses": ["10.42.0.5"], "hints": hints})
        });
        let endpoints: Vec<Value> = endpoints.collect();
        let slice = json!({"metadata": {"name": "s"}, "endpoints": endpoints});
        let slice: Slice = serde_json::from_value(slice).unwrap();
        let config = ProxyConfig {
            zone: zone.map(Into::into),
            ..config()
        };
        preferred(slice.endpoints.iter().enumerate().collect(), &config)
    }

    #[test]
    fn uses_hints_if_all_endpoints_have_them() {
        let a = Some("a");
        for (hints, zone, expected) in [
            (&[("", "a"), ("", "b")][..], a, &[0][..]),
            (&[("", "a"), ("", "b")], None, &[0, 1]),
            (&[("", "b"), ("", "b")], a, &[0, 1]),
            (&[("", "a"), ("", "")], a, &[0, 1]),
            (&[("here", "a"), ("there", "a"), ("far", "b")], a, &[0]),
            // No hint for this node: its zone counts.
            (&[("there", "a"), ("far", "b")], a, &[0]),
            (&[("here", "a"), ("", "a"), ("", "b")], a, &[0, 1]),
            (&[("here", ""), ("there", "")], None, &[0]),
            (&[], a, &[]),
        ] {
            assert_eq!(
                chosen_endpoints(hints, zone),
                expected,
                "{hints:?} {zone:?}"
            );
        }
    }
}
