//! Writes the address of the ingress's Service into the Ingresses' status, or else those of its nodes.

use coracle_client::informer::{Event, SavedList};
use coracle_client::{Client, PatchType};
use coracle_network::catalog::{Catalog, ServiceEndpoints, View};
use coracle_object::json_fields::{list, text};
use coracle_records::annotations::RUNS_INGRESS;
use futures::future::OptionFuture;
use k8s_openapi::api::networking::v1::Ingress;
use parking_lot::Mutex;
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

/// The addresses of the ingress's Service, or else those of the nodes.
fn desired_addresses(nodes: &[&ListedNode], service: Option<&ServiceEndpoints>) -> Vec<IpAddr> {
    match service.filter(|service| !service.load_balancer_ips.is_empty()) {
        Some(service) => service.load_balancer_ips.to_vec(),
        None => Vec::from_iter(ingress_addresses(nodes.iter().copied())),
    }
}

/// The ingress's addresses, for the Gateways that share them. They are saved, or a new process would take them out of the
/// Gateways' status until it has listed the Nodes.
pub struct SharedAddresses {
    current: watch::Sender<Vec<IpAddr>>,
    saved: Mutex<Option<Box<dyn SavedList>>>,
}

impl SharedAddresses {
    pub fn new(client: &Client) -> SharedAddresses {
        let mut saved = client.saved_list("ingress-addresses".to_owned());
        let inherited = saved.as_mut().and_then(|list| list.take_inherited()?.pop());
        let addresses = inherited.and_then(|json| serde_json::from_slice(&json).ok());
        SharedAddresses {
            current: watch::Sender::new(addresses.unwrap_or_default()),
            saved: Mutex::new(saved),
        }
    }

    pub fn subscribe(&self) -> watch::Receiver<Vec<IpAddr>> {
        self.current.subscribe()
    }

    fn set(&self, addresses: Vec<IpAddr>) {
        if *self.current.borrow() == addresses {
            return;
        }
        if let Some(saved) = &mut *self.saved.lock() {
            let json = json!(addresses).to_string().into_bytes();
            saved.record("", Event::Restarted(vec![json]));
        }
        self.current.send_replace(addresses);
    }
}

/// Every node with an ingress has one, and writes the same.
pub struct StatusWriter {
    views: watch::Receiver<Arc<View>>,
    service: Option<Arc<ServiceEndpoints>>,
    has_services: bool,
    retry_at: Option<Instant>,
    addresses: Arc<SharedAddresses>,
}

impl StatusWriter {
    pub fn new(catalog: &Catalog, addresses: Arc<SharedAddresses>) -> StatusWriter {
        StatusWriter {
            views: catalog.changes(),
            service: None,
            has_services: false,
            retry_at: None,
            addresses,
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
        Some(())
    }

    pub async fn update(&mut self, client: &Client, ingresses: &[&Value], nodes: &[&ListedNode]) {
        if !self.has_services {
            return;
        }

        let desired = desired_addresses(nodes, self.service.as_deref());
        let addresses: Vec<String> = desired.iter().map(IpAddr::to_string).collect();
        self.addresses.set(desired);
        for ingress in ingresses {
            // Compare only addresses, because entries may also have ports.
            let entries = list(ingress, "/status/loadBalancer/ingress").iter();
            let present: Vec<&str> = entries.map(|entry| text(entry, "/ip")).collect();
            if present != addresses {
                self.write(client, ingress, &addresses).await;
            }
        }
    }

    async fn write(&mut self, client: &Client, ingress: &Value, addresses: &[String]) {
        let namespace = text(ingress, "/metadata/namespace");
        let name = text(ingress, "/metadata/name");
        let entries: Vec<Value> = addresses.iter().map(|ip| json!({"ip": ip})).collect();
        let patch = json!({"status": {"loadBalancer": {"ingress": entries}}});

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
            self.retry_at = Some(Instant::now() + RETRY_DELAY);
            tracing::debug!("cannot update the status of Ingress {namespace}/{name}: {error}");
        }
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
