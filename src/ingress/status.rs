//! Writes the addresses of all nodes that run an ingress into the Ingresses' status.

use coracle_annotations::RUNS_INGRESS;
use coracle_client::{Client, PatchType};
use coracle_object::json_fields::text;
use k8s_openapi::api::networking::v1::Ingress;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// The fields of a listed Node.
#[derive(Debug, Clone, Deserialize, PartialEq, Eq)]
pub struct ListedNode {
    metadata: Metadata,
    #[serde(default)]
    status: Status,
}

#[derive(Debug, Clone, Deserialize, PartialEq, Eq)]
struct Metadata {
    name: String,
    #[serde(default)]
    annotations: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Deserialize, Default, PartialEq, Eq)]
#[serde(default)]
struct Status {
    addresses: Vec<Address>,
    conditions: Vec<Condition>,
}

#[derive(Debug, Clone, Deserialize, PartialEq, Eq)]
struct Address {
    #[serde(rename = "type")]
    kind: String,
    address: String,
}

#[derive(Debug, Clone, Deserialize, PartialEq, Eq)]
struct Condition {
    #[serde(rename = "type")]
    kind: String,
    status: String,
}

impl ListedNode {
    pub fn key(&self) -> (String, String) {
        (String::new(), self.metadata.name.clone())
    }

    /// The node's external address (or else internal), if it runs an ingress and is ready.
    fn ingress_address(&self) -> Option<IpAddr> {
        let takes = self.metadata.annotations.get(RUNS_INGRESS)?;
        let mut conditions = self.status.conditions.iter();
        let is_ready =
            conditions.any(|condition| condition.kind == "Ready" && condition.status == "True");
        let find = |kind: &str| {
            let mut addresses = self.status.addresses.iter();
            addresses
                .find(|entry| entry.kind == kind)?
                .address
                .parse()
                .ok()
        };
        let address = find("ExternalIP").or_else(|| find("InternalIP"));
        address.filter(|_| takes == "true" && is_ready)
    }
}

/// Addresses of all ingress nodes, sorted, so that every node computes the same list.
pub fn ingress_addresses<'a>(nodes: impl Iterator<Item = &'a ListedNode>) -> BTreeSet<IpAddr> {
    nodes.filter_map(ListedNode::ingress_address).collect()
}

/// Updates an Ingress' status if it differs. Every node with an ingress does so, with the same result.
pub async fn update(client: &Client, ingress: &Value, addresses: &BTreeSet<IpAddr>) {
    let desired: Vec<Value> = addresses
        .iter()
        .map(|ip| json!({"ip": ip.to_string()}))
        .collect();
    let existing = ingress.pointer("/status/loadBalancer/ingress");
    let told = existing
        .and_then(Value::as_array)
        .map_or(&[][..], Vec::as_slice);
    // Compare only addresses, because entries may also have ports.
    if told
        .iter()
        .map(|entry| text(entry, "/ip"))
        .eq(desired.iter().map(|entry| text(entry, "/ip")))
    {
        return;
    }
    let (namespace, name) = (
        text(ingress, "/metadata/namespace"),
        text(ingress, "/metadata/name"),
    );
    let patch = json!({"status": {"loadBalancer": {"ingress": desired}}});
    let written = client
        .patch::<Ingress>(
            Some(namespace),
            name,
            Some("status"),
            PatchType::Merge,
            &patch,
        )
        .await;
    if let Err(error) = written {
        // Retried at the next change of any watched object.
        tracing::debug!("cannot update the status of Ingress {namespace}/{name}: {error}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_ready_ingress_nodes() {
        let node = |name: &str,
                    takes: &str,
                    ready: &str,
                    addresses: &[(&str, &str)]|
         -> ListedNode {
            let addresses: Vec<Value> = addresses
                .iter()
                .map(|(kind, address)| json!({"type": kind, "address": address}))
                .collect();
            serde_json::from_value(json!({
                "metadata": {"name": name, "annotations": {RUNS_INGRESS: takes}},
                "status": {"addresses": addresses, "conditions": [{"type": "Ready", "status": ready}]},
            }))
            .unwrap()
        };
        let inside = [("Hostname", "a"), ("InternalIP", "10.0.0.1")];
        let nodes = [
            node("a", "true", "True", &inside),
            node(
                "b",
                "true",
                "True",
                &[("InternalIP", "10.0.0.2"), ("ExternalIP", "192.0.2.2")],
            ),
            node("c", "false", "True", &[("InternalIP", "10.0.0.3")]),
            node("d", "true", "Unknown", &[("InternalIP", "10.0.0.4")]),
        ];
        let found: Vec<String> = ingress_addresses(nodes.iter())
            .iter()
            .map(ToString::to_string)
            .collect();
        assert_eq!(found, ["10.0.0.1", "192.0.2.2"]);
    }
}
