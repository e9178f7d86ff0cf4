//! Enforces NetworkPolicies, and the virtual networks of namespaces, for this node's pods.
//! <https://kubernetes.io/docs/concepts/services-networking/network-policies/>
//!
//! Input: NetworkPolicies and namespaces; this node's pods with their addresses, from the kubelet; and pods of other
//! nodes, only while rules depend on them; the servers of the built-in ingress, from the catalog.
//!
//! Output: chains, sets and maps `pol-…` in the node's table, changed in one transaction.
//!
//! Invariants: a pod's rules exist before its containers start. Unknown peers are not allowed. A node's own traffic
//! with its pods is always allowed, and so are established connections. A packet's cost depends only on the policies
//! that select its pod; without policies the table is empty.
//!
//! Pods of a namespace with its own virtual network (`object/vni.rs`) reach pods of the same network, nodes and
//! external hosts. No policy can allow more.
//!
//! This module does not know containers or links.

mod built_in_ingress;
mod cache;
mod compile;
mod local_pods;
mod rules;
mod script;
mod worker;

use crate::NetworkError;
use crate::catalog::Catalog;
use crate::host_state::{HostResource, HostStateOwner};
use coracle_client::Client;
use coracle_object::network_policy::fields::{Labels, ListedPod, PodFields};
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Pod;
use std::net::IpAddr;
use std::path::Path;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

/// Size of the task's command queue. Callers wait while it is full.
const COMMANDS_MAX: usize = 64;

/// Why a pod cannot start yet.
#[derive(Debug, Clone, thiserror::Error)]
pub enum PolicyError {
    #[error(
        "this node has not received the cluster's NetworkPolicies yet; the pod starts when a server is reachable"
    )]
    NotSynced,
    #[error("cannot apply the pod's NetworkPolicies: {0}")]
    Rules(String),
    #[error("this node is stopping")]
    Stopping,
}

enum Command {
    Admit {
        uid: String,
        pod: PodFields,
        answer: oneshot::Sender<Result<(), PolicyError>>,
    },
    Relabel {
        uid: String,
        labels: Labels,
    },
    Dismiss {
        uid: String,
    },
    Retain {
        alive: Vec<String>,
    },
    /// Another program changed the rules.
    Restore,
}

/// The kubelet's handle to the policy task; clones share the task.
#[derive(Debug, Clone)]
pub struct Policies {
    commands: mpsc::Sender<Command>,
    table: String,
    networks: watch::Receiver<Vec<(IpAddr, u32)>>,
}

impl Policies {
    /// Returns the handle, and the future that keeps the rules of `node` in `table` up to date until `stop`. `dir` must
    /// be on tmpfs.
    ///
    /// # Errors
    /// `dir` cannot be created or read.
    pub fn new(
        client: Client,
        catalog: Catalog,
        node: &str,
        table: &str,
        dir: &Path,
        stop: CancellationToken,
    ) -> std::io::Result<(Policies, impl Future<Output = ()> + Send + use<>)> {
        let (orders, receiver) = mpsc::channel(COMMANDS_MAX);
        let cache = cache::PolicyCache::new(local_pods::LocalPods::open(dir)?);
        let (sender, networks) = watch::channel(Vec::new());
        let keeper =
            worker::PolicyWorker::new(client, node.to_owned(), table.to_owned(), cache, sender);
        let policies = Policies {
            commands: orders,
            table: table.to_owned(),
            networks,
        };
        Ok((policies, keeper.run(receiver, catalog, stop)))
    }

    /// Addresses of this node's pods in virtual networks other than the common one, with the network's number.
    pub fn networks(&self) -> watch::Receiver<Vec<(IpAddr, u32)>> {
        self.networks.clone()
    }

    /// Waits until the rules for a pod with these addresses are in place. Its containers must not start before.
    pub async fn admit(&self, pod: &Pod, addresses: &[IpAddr]) -> Result<(), PolicyError> {
        let listed: ListedPod = serde_json::to_value(pod)
            .and_then(serde_json::from_value)
            .map_err(|error| PolicyError::Rules(format!("cannot read the pod: {error}")))?;
        let (answer, answered) = oneshot::channel();
        let order = Command::Admit {
            uid: uid_of(pod),
            pod: listed.fields_with(addresses.to_vec()),
            answer,
        };
        self.send(order).await;
        answered.await.unwrap_or(Err(PolicyError::Stopping))
    }

    /// Updates the pod's labels.
    pub async fn update_labels(&self, pod: &Pod) {
        let (uid, labels) = (uid_of(pod), pod.metadata.labels.clone());
        let labels = labels.unwrap_or_default();
        self.send(Command::Relabel { uid, labels }).await;
    }

    /// Removes a pod whose address is released.
    pub async fn remove(&self, uid: &str) {
        let uid = uid.to_owned();
        self.send(Command::Dismiss { uid }).await;
    }

    /// Removes all pods except these.
    pub async fn retain(&self, alive: &[String]) {
        let alive = alive.to_vec();
        self.send(Command::Retain { alive }).await;
    }

    async fn send(&self, order: Command) {
        // Fails only while the node is stopping. The next process sends the state again.
        let _ = self.commands.send(order).await;
    }
}

impl HostStateOwner for Policies {
    fn name(&self) -> &'static str {
        "policies"
    }

    fn resources(&self) -> Vec<HostResource> {
        vec![HostResource::Rules {
            table: self.table.clone(),
            prefix: "pol-".to_owned(),
        }]
    }

    fn restore<'a>(&'a self, _: &'a [HostResource]) -> BoxFuture<'a, Result<(), NetworkError>> {
        Box::pin(async {
            self.send(Command::Restore).await;
            Ok(())
        })
    }
}

fn uid_of(pod: &Pod) -> String {
    pod.metadata.uid.clone().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_pod_that_cannot_be_read_is_not_admitted() {
        let policies = Policies {
            commands: mpsc::channel(1).0,
            table: String::new(),
            networks: watch::channel(Vec::new()).1,
        };
        let container = serde_json::json!({"name": "a", "ports": [{"containerPort": 70_000}]});
        let pod = serde_json::json!({"spec": {"containers": [container]}});
        let pod = serde_json::from_value(pod).unwrap();
        let refused = policies.admit(&pod, &[]).await;
        assert!(matches!(refused, Err(PolicyError::Rules(_))), "{refused:?}");
    }
}
