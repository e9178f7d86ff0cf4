//! The site's nodes, and the pods that each may run.

use super::state::Nodes;
use coracle_channel::pod_specs::template;
use coracle_client::informer::{self, Event, Scope};
use coracle_client::{Client, ClientError, ListParams};
use coracle_object::json_fields::{Fields, text};
use coracle_records::node::is_ready;
use futures::StreamExt;
use k8s_openapi::api::core::v1::{Node, PodSpec};
use serde_json::Value;

pub async fn list(client: &Client) -> Result<Vec<Node>, ClientError> {
    Ok(client
        .list_at("/api/v1/nodes", &ListParams::default())
        .await?
        .0)
}

pub fn name(node: &Node) -> &str {
    node.metadata.name.as_deref().unwrap_or_default()
}

pub fn architecture(node: &Node) -> &str {
    let info = node
        .status
        .as_ref()
        .and_then(|status| status.node_info.as_ref());
    info.map_or("", |info| &info.architecture)
}

pub fn readiness(nodes: &[Node]) -> Nodes {
    nodes
        .iter()
        .map(|node| (name(node).to_owned(), is_ready(node)))
        .collect()
}

/// Waits until a node comes or goes.
pub async fn changed(client: &Client, known: &Nodes) {
    let mut events = informer::informer::<Node>(client, Scope::default());
    loop {
        let is_same = match events.next().await {
            Some(Event::Restarted(nodes)) => readiness(&nodes) == *known,
            Some(Event::Applied(node)) => known.get(name(&node)) == Some(&is_ready(&node)),
            Some(Event::Deleted(_)) | None => false,
        };
        if !is_same {
            return;
        }
    }
}

/// Where the pods of a workload may run.
pub struct Placement {
    spec: PodSpec,
    pub is_daemon: bool,
}

impl Placement {
    pub fn of(workload: &Value) -> Option<Placement> {
        // Only these fields, because the others may not be in their normal form yet.
        let spec = template(workload)?.field("spec");
        let fields: Value = ["nodeName", "nodeSelector", "affinity", "tolerations"]
            .into_iter()
            .map(|field| (field, spec.field(field).clone()))
            .collect();
        Some(Placement {
            spec: serde_json::from_slice(fields.to_string().as_bytes()).unwrap_or_default(),
            is_daemon: text(workload, "/kind") == "DaemonSet",
        })
    }

    pub fn allows(&self, node: &Node) -> bool {
        coracle_object::placement::may_run_on(&self.spec, self.is_daemon, node)
    }
}
