//! Completes updates of Services: keeps allocated values that the update omits, and removes fields that the new type
//! does not support (upstream's `patchAllocatedValues` and `dropTypeDependentFields`).

use super::super::fields::{set_default, set_or_remove};
use coracle_object::json_fields::{list, text};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Whether a Service with this `spec` supports a field.
type IsSupported = fn(&Value) -> bool;

pub fn has_cluster_ip(spec: &Value) -> bool {
    text(spec, "/type") != "ExternalName"
}

pub fn is_load_balancer(spec: &Value) -> bool {
    text(spec, "/type") == "LoadBalancer"
}

fn has_node_ports(spec: &Value) -> bool {
    matches!(text(spec, "/type"), "NodePort" | "LoadBalancer")
}

pub fn is_externally_reachable(spec: &Value) -> bool {
    has_node_ports(spec) || has_cluster_ip(spec) && !list(spec, "/externalIPs").is_empty()
}

pub fn has_health_check_port(spec: &Value) -> bool {
    is_load_balancer(spec) && text(spec, "/externalTrafficPolicy") == "Local"
}

/// Groups of fields with the same meaning, and which Services support them.
const FIELDS: &[(&[&str], IsSupported)] = &[
    (&["clusterIP", "clusterIPs"], has_cluster_ip),
    (&["ipFamilies"], has_cluster_ip),
    (&["ipFamilyPolicy"], has_cluster_ip),
    (&["internalTrafficPolicy"], has_cluster_ip),
    (&["externalTrafficPolicy"], is_externally_reachable),
    (&["healthCheckNodePort"], has_health_check_port),
    (&["allocateLoadBalancerNodePorts"], is_load_balancer),
    (&["loadBalancerClass"], is_load_balancer),
];

/// Completes the new `spec` from the old one.
pub fn complete_update(old: &Value, new: &mut Value) {
    keep_allocated(old, new);
    for (fields, needs) in FIELDS {
        let is_left = needs(old) && !needs(new);
        let is_unchanged = |field: &&str| new[field] == old[field] || is_cleared(&new[field]);
        // If the update also changes the value, keep it, so that validation reports the conflict.
        if is_left && fields.iter().all(is_unchanged) {
            fields
                .iter()
                .for_each(|field| set_or_remove(new, field, Value::Null));
        }
    }
    let allocated = node_ports(old);
    let adds_none = node_ports(new).iter().all(|port| allocated.contains(port));
    if has_node_ports(old) && !has_node_ports(new) && adds_none {
        for port in ports(new) {
            set_or_remove(port, "nodePort", Value::Null);
        }
    }
}

/// Keeps allocated cluster IPs and ports.
fn keep_allocated(old: &Value, new: &mut Value) {
    if has_cluster_ip(old) && has_cluster_ip(new) {
        for field in ["clusterIP", "clusterIPs"] {
            if is_cleared(&new[field]) {
                set_or_remove(new, field, Value::Null);
            }
            if !old[field].is_null() {
                set_default(new, field, old[field].clone());
            }
        }
    }
    if has_health_check_port(old)
        && has_health_check_port(new)
        && is_unset(&new["healthCheckNodePort"])
    {
        set_or_remove(
            new,
            "healthCheckNodePort",
            old["healthCheckNodePort"].clone(),
        );
    }
    if has_node_ports(old) && has_node_ports(new) {
        let mut used = node_ports(new);
        let by_name: BTreeMap<&str, &Value> = list(old, "/ports")
            .iter()
            .map(|port| (text(port, "/name"), &port["nodePort"]))
            .collect();
        for port in ports(new) {
            let before = by_name.get(text(port, "/name")).copied();
            if let Some(before) = before.filter(|before| !is_unset(before))
                && is_unset(&port["nodePort"])
                && !used.contains(before)
            {
                set_or_remove(port, "nodePort", before.clone());
                used.push(before.clone());
            }
        }
    }
}

fn is_cleared(value: &Value) -> bool {
    value.is_null() || *value == "" || *value == json!([])
}

/// Go's JSON writes 0 for a port that is not set.
fn is_unset(port: &Value) -> bool {
    port.is_null() || *port == 0
}

fn node_ports(spec: &Value) -> Vec<Value> {
    let ports = list(spec, "/ports").iter().map(|port| &port["nodePort"]);
    ports.filter(|port| !is_unset(port)).cloned().collect()
}

fn ports(spec: &mut Value) -> impl Iterator<Item = &mut Value> {
    let ports = spec.get_mut("ports").and_then(Value::as_array_mut);
    ports.into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each case: a Service, an update, and the expected result.
    #[test]
    fn changing_the_type_removes_its_fields() {
        for (old, mut new, expected) in [
            (
                json!({"type": "NodePort", "externalTrafficPolicy": "Cluster", "ports": [{"nodePort": 30001}]}),
                json!({"type": "ClusterIP", "externalTrafficPolicy": "Cluster", "ports": [{"nodePort": 30001}]}),
                json!({"type": "ClusterIP", "ports": [{}]}),
            ),
            (
                json!({"type": "NodePort", "ports": [{"nodePort": 30001}, {"nodePort": 30002}]}),
                json!({"type": "ClusterIP", "ports": [{}, {"nodePort": 30002}]}),
                json!({"type": "ClusterIP", "ports": [{}, {}]}),
            ),
            (
                json!({"type": "NodePort", "ports": [{"nodePort": 30001}]}),
                json!({"type": "ClusterIP", "ports": [{"nodePort": 30002}]}),
                json!({"type": "ClusterIP", "ports": [{"nodePort": 30002}]}),
            ),
            (
                json!({"type": "NodePort", "ports": [{"name": "a", "nodePort": 30001}, {"name": "b", "nodePort": 30002}]}),
                json!({"type": "LoadBalancer", "ports": [{"name": "b", "nodePort": 0}, {"name": "c", "nodePort": 30001}, {"name": "a"}]}),
                json!({"type": "LoadBalancer", "ports": [{"name": "b", "nodePort": 30002}, {"name": "c", "nodePort": 30001}, {"name": "a"}]}),
            ),
            (
                json!({"type": "ClusterIP", "clusterIP": "10.43.0.9", "clusterIPs": ["10.43.0.9"]}),
                json!({"type": "ClusterIP", "clusterIP": "", "clusterIPs": []}),
                json!({"type": "ClusterIP", "clusterIP": "10.43.0.9", "clusterIPs": ["10.43.0.9"]}),
            ),
            (
                json!({"type": "ClusterIP", "clusterIP": "10.43.0.9", "ipFamilies": ["IPv4"]}),
                json!({"type": "ExternalName", "clusterIP": "10.43.0.9", "ipFamilies": ["IPv4"]}),
                json!({"type": "ExternalName"}),
            ),
            (
                json!({"type": "ClusterIP", "clusterIP": "10.43.0.9", "clusterIPs": ["10.43.0.9"], "ipFamilies": ["IPv4"]}),
                json!({"type": "ExternalName", "clusterIP": "", "clusterIPs": ["10.43.0.9"], "ipFamilies": ["IPv4"]}),
                json!({"type": "ExternalName"}),
            ),
            (
                json!({"type": "ClusterIP", "clusterIP": "10.43.0.9", "ipFamilies": ["IPv4"]}),
                json!({"type": "ExternalName", "clusterIP": "10.43.0.8", "ipFamilies": ["IPv4"]}),
                json!({"type": "ExternalName", "clusterIP": "10.43.0.8"}),
            ),
            (
                json!({"type": "LoadBalancer", "externalTrafficPolicy": "Local", "healthCheckNodePort": 30009}),
                json!({"type": "LoadBalancer", "externalTrafficPolicy": "Local"}),
                json!({"type": "LoadBalancer", "externalTrafficPolicy": "Local", "healthCheckNodePort": 30009}),
            ),
            (
                json!({"type": "LoadBalancer", "externalTrafficPolicy": "Local", "healthCheckNodePort": 30009}),
                json!({"type": "LoadBalancer", "externalTrafficPolicy": "Cluster", "healthCheckNodePort": 30009}),
                json!({"type": "LoadBalancer", "externalTrafficPolicy": "Cluster"}),
            ),
        ] {
            complete_update(&old, &mut new);
            assert_eq!(new, expected, "{old}");
        }
    }
}
