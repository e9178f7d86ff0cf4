//! Writes the address of the ingress's Service into the Ingresses' status, or else those of its nodes.

use coracle_client::{Client, PatchType};
use coracle_network::catalog::{Catalog, ServiceEndpoints, View};
use coracle_object::json_fields::{list, text};
use coracle_records::annotations::RUNS_INGRESS;
use futures::future::OptionFuture;
use k8s_openapi::api::networking::v1::Ingress;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// After a failed write, or one that the API has delayed because another controller keeps undoing it.
const RETRY_DELAY: Duration = Duration::from_secs(10);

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
fn ingress_addresses<'a>(nodes: impl Iterator<Item = &'a ListedNode>) -> BTreeSet<IpAddr> {
    nodes.filter_map(ListedNode::ingress_address).collect()
}

/// The two lists that a status may have.
#[derive(Default, PartialEq, Eq)]
struct Addresses {
    desired: Vec<String>,
    /// What servers of earlier releases write.
    of_nodes: Vec<String>,
}

impl Addresses {
    fn new(nodes: &[&ListedNode], service: Option<&ServiceEndpoints>) -> Addresses {
        let of_nodes = ingress_addresses(nodes.iter().copied());
        let of_nodes: Vec<String> = of_nodes.iter().map(IpAddr::to_string).collect();
        let desired = match service.filter(|service| !service.load_balancer_ips.is_empty()) {
            Some(service) => service
                .load_balancer_ips
                .iter()
                .map(IpAddr::to_string)
                .collect(),
            None => of_nodes.clone(),
        };
        Addresses { desired, of_nodes }
    }
}

/// Every node with an ingress has one, and writes the same.
pub struct StatusWriter {
    views: watch::Receiver<Arc<View>>,
    service: Option<Arc<ServiceEndpoints>>,
    has_services: bool,
    addresses: Addresses,
    /// UIDs of the Ingresses that we have written since the Service or the addresses changed. If the nodes' addresses
    /// return to one, a server of an earlier release insists on them, and we leave them.
    written: BTreeSet<String>,
    retry_at: Option<Instant>,
}

impl StatusWriter {
    pub fn new(catalog: &Catalog) -> StatusWriter {
        StatusWriter {
            views: catalog.changes(),
            service: None,
            has_services: false,
            addresses: Addresses::default(),
            written: BTreeSet::new(),
            retry_at: None,
        }
    }

    /// Waits for a change of the ingress's Service, or for a retry. `None`: the node stops.
    pub async fn changed(&mut self) -> Option<()> {
        let differs = |view: &Arc<View>| {
            view.is_complete() && (!self.has_services || view.ingress() != self.service.as_ref())
        };
        let view = tokio::select! {
            view = self.views.wait_for(differs) => view.ok()?,
            Some(()) = OptionFuture::from(self.retry_at.map(sleep_until)) => {
                self.retry_at = None;
                return Some(());
            }
        };
        self.service = view.ingress().cloned();
        self.has_services = true;
        self.written.clear();
        Some(())
    }

    pub async fn update(&mut self, client: &Client, ingresses: &[&Value], nodes: &[&ListedNode]) {
        if !self.has_services {
            return;
        }
        let addresses = Addresses::new(nodes, self.service.as_deref());
        let uids: BTreeSet<&str> = ingresses
            .iter()
            .map(|ingress| text(ingress, "/metadata/uid"))
            .collect();
        self.written
            .retain(|uid| addresses == self.addresses && uids.contains(uid.as_str()));
        self.addresses = addresses;

        for ingress in ingresses {
            if self.needs_write(ingress) {
                self.write(client, ingress).await;
            }
        }
    }

    fn needs_write(&self, ingress: &Value) -> bool {
        // Compare only addresses, because entries may also have ports.
        let entries = list(ingress, "/status/loadBalancer/ingress").iter();
        let present: Vec<&str> = entries.map(|entry| text(entry, "/ip")).collect();
        let is_contested = present == self.addresses.of_nodes
            && self.written.contains(text(ingress, "/metadata/uid"));
        present != self.addresses.desired && !is_contested
    }

    async fn write(&mut self, client: &Client, ingress: &Value) {
        let namespace = text(ingress, "/metadata/namespace");
        let name = text(ingress, "/metadata/name");
        let entries: Vec<Value> = self
            .addresses
            .desired
            .iter()
            .map(|ip| json!({"ip": ip}))
            .collect();
        let patch = json!({"status": {"loadBalancer": {"ingress": entries}}});

        match client
            .patch::<Ingress>(
                Some(namespace),
                name,
                Some("status"),
                PatchType::Merge,
                &patch,
            )
            .await
        {
            Ok(_) => drop(
                self.written
                    .insert(text(ingress, "/metadata/uid").to_owned()),
            ),
            Err(error) => {
                self.retry_at = Some(Instant::now() + RETRY_DELAY);
                tracing::debug!("cannot update the status of Ingress {namespace}/{name}: {error}");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn does_not_fight_an_earlier_release() {
        let mut writer = StatusWriter::new(&Catalog::fixed(View::default()));
        writer.addresses = Addresses {
            desired: vec!["pool".into()],
            of_nodes: vec!["node".into()],
        };
        writer.written.insert("written".into());

        for (uid, ip, expected) in [
            ("new", "node", true),
            ("new", "pool", false),
            ("written", "node", false),
            ("written", "other", true),
        ] {
            let ingress = json!({"metadata": {"uid": uid}, "status": {"loadBalancer": {"ingress": [{"ip": ip}]}}});
            assert_eq!(writer.needs_write(&ingress), expected, "{uid} {ip}");
        }
    }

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
