//! What servers add to the nodes' own detection of outages: the cluster's settings for it, and fast failover.
//! `docs/failover.md` has the course of events.

use super::Node;
use super::overlay::place;
use coracle_client::informer::{Event, Scope, informer};
use coracle_client::{Client, ClientError, ListParams, PatchType, object_path};
use coracle_mesh::{Mesh, PeerId};
use coracle_network::reachability::{Outages, is_reached_by, tell_agents_of_failure};
use coracle_object::annotations::{API_ADDRESS_CLASS, FAILED_REASON, FAILOVER};
use coracle_raft::MembershipControl;
use futures::StreamExt;
use futures::future::join_all;
use http::Method;
use k8s_openapi::api::core::v1::{self, ConfigMap};
use serde_json::{Value, json};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

const NAMESPACE: &str = "kube-system";
const SETTINGS: &str = "coracle-failover";
const API_SERVICE: &str = "coracle-api";
/// The silence after which a node has failed: longer than a reconnection of Wi-Fi or the renegotiation of a link.
const FAILED_AFTER: Duration = Duration::from_secs(8);
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// The options of a server.
#[derive(Debug, Clone)]
pub struct FailoverSettings {
    /// The address for the API that follows a healthy server.
    pub api_address: Option<IpAddr>,
    /// `None` leaves the cluster's setting as it is.
    pub is_fast: Option<bool>,
    /// How long new pods tolerate a node that is not ready, and one that is unreachable.
    pub toleration_seconds: [i64; 2],
}

impl Default for FailoverSettings {
    fn default() -> FailoverSettings {
        FailoverSettings {
            api_address: None,
            is_fast: None,
            toleration_seconds: coracle_api::kinds::TOLERATION_SECONDS,
        }
    }
}

impl Node {
    pub(super) fn start_failover(
        &mut self,
        settings: &FailoverSettings,
        port: u16,
        client: &Client,
        control: MembershipControl,
    ) {
        if let Some(address) = settings.api_address {
            self.run_until_stop(
                "the API's address",
                apply(
                    client.clone(),
                    "services",
                    API_SERVICE,
                    api_service(SocketAddr::new(address, port)),
                ),
            );
        }
        if let Some(is_fast) = settings.is_fast {
            let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": SETTINGS}, "data": {"fast": is_fast.to_string()}});
            self.run_until_stop(
                "the failover setting",
                apply(client.clone(), "configmaps", SETTINGS, map),
            );
        }
        let (client, is_fast) = (client.clone(), self.is_failover_fast.clone());
        let (mesh, outages) = (self.mesh.clone(), self.outages.subscribe());
        self.run_until_stop("fast failover", async move {
            tokio::join!(
                follow_setting(&client, &is_fast),
                fail_nodes(&client, (&mesh, &control), is_fast.subscribe(), outages)
            );
        });
    }
}

/// The load balancer's controller gives it an announcer and standbys among the servers.
fn api_service(address: SocketAddr) -> Value {
    json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": API_SERVICE}, "spec": {
        "type": "LoadBalancer", "loadBalancerClass": API_ADDRESS_CLASS, "loadBalancerIP": address.ip(),
        "allocateLoadBalancerNodePorts": false, "ports": [{"name": "https", "port": address.port()}],
    }})
}

/// A starting cluster may not have a leader yet.
async fn apply(client: Client, plural: &str, name: &str, object: Value) {
    let path = object_path("", "v1", plural, Some(NAMESPACE), Some(name), None)
        + "?fieldManager=coracle&force=true";
    while let Err(error) = client
        .send_value(
            Method::PATCH,
            &path,
            Some(("application/apply-patch+yaml", &object)),
        )
        .await
    {
        if matches!(error.code(), Some(400 | 422)) {
            return tracing::error!("cannot store {NAMESPACE}/{name}: {error}");
        }
        tracing::debug!("cannot store {NAMESPACE}/{name} yet: {error}");
        sleep(RETRY_DELAY).await;
    }
}

async fn follow_setting(client: &Client, is_fast: &watch::Sender<bool>) {
    let scope = Scope {
        namespace: Some(NAMESPACE.to_owned()),
        field_selector: Some(format!("metadata.name={SETTINGS}")),
        ..Scope::default()
    };
    let mut events = informer::<ConfigMap>(&client.clone().with_cached_reads(), scope);
    while let Some(event) = events.next().await {
        let map = match event {
            Event::Restarted(all) => all.into_iter().next(),
            Event::Applied(map) => Some(map),
            Event::Deleted(_) => None,
        };
        is_fast.send_replace(
            map.and_then(|map| map.data?.remove("fast"))
                .is_some_and(|fast| fast == "true"),
        );
    }
}

/// Every server watches all nodes, so that a new leader knows how long its predecessor has been gone.
async fn fail_nodes(
    client: &Client,
    (mesh, control): (&Mesh, &MembershipControl),
    mut is_fast: watch::Receiver<bool>,
    mut outages: watch::Receiver<Outages>,
) {
    while is_fast.wait_for(|is_fast| *is_fast).await.is_ok()
        && outages
            .wait_for(|outages| !outages.gone.is_empty())
            .await
            .is_ok()
    {
        sleep(CHECK_INTERVAL).await;
        let now = outages.borrow().clone();
        let is_overdue = |since: tokio::time::Instant| since.elapsed() >= FAILED_AFTER;
        if !*is_fast.borrow()
            || !control.status().leads
            || !now.gone.values().copied().any(is_overdue)
        {
            continue;
        }
        let failing = async {
            let (nodes, _) = client
                .list::<v1::Node>(None, &ListParams::default())
                .await?;
            let nodes: Vec<v1::Node> = nodes.into_iter().filter(is_ready).collect();
            let gone_since =
                |node: &v1::Node| now.gone.get(node.metadata.name.as_deref()?).copied();
            // If most nodes seem gone, the fault is more likely here.
            if nodes.iter().filter_map(gone_since).count() * 2 > nodes.len() {
                return Ok(());
            }
            for node in nodes {
                if gone_since(&node).is_some_and(is_overdue) {
                    fail(client, (mesh, control), node).await?;
                }
            }
            Ok::<(), ClientError>(())
        };
        if let Ok(Err(error)) = timeout(FAILED_AFTER, Box::pin(failing)).await {
            tracing::warn!("cannot mark a node as failed: {error}");
        }
        sleep(RETRY_DELAY).await;
    }
}

fn is_ready(node: &v1::Node) -> bool {
    let mut conditions = node
        .status
        .iter()
        .flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

/// Marks a node as failed if a majority of the voters cannot reach it, and none can. The node controller does the rest.
async fn fail(
    client: &Client,
    (mesh, control): (&Mesh, &MembershipControl),
    node: v1::Node,
) -> Result<(), ClientError> {
    let is_exempt = node
        .metadata
        .annotations
        .as_ref()
        .is_some_and(|all| all.get(FAILOVER).is_some_and(|value| !value.is_empty()));
    let version = node.metadata.resource_version.clone();
    let Some(node) = place(node).filter(|_| !is_exempt) else {
        return Ok(());
    };
    let voters: Vec<PeerId> = control
        .status()
        .members
        .iter()
        .filter(|member| member.votes)
        .map(|member| PeerId(member.number))
        .collect();
    let others = voters
        .iter()
        .filter(|voter| ![mesh.id(), node.peer].contains(voter));
    let answers = join_all(
        others.map(|voter| is_reached_by(mesh, *voter, node.peer, node.addresses.clone())),
    )
    .await;
    if answers.contains(&Some(true)) || (1 + answers.iter().flatten().count()) * 2 <= voters.len() {
        return Ok(());
    }
    let condition = json!({
        "type": "Ready", "status": "Unknown", "reason": FAILED_REASON, "lastTransitionTime": format!("{:.0}", jiff::Timestamp::now()),
        "message": format!("A majority of the voters has not reached it for {} s.", FAILED_AFTER.as_secs()),
    });
    let patch =
        json!({"metadata": {"resourceVersion": version}, "status": {"conditions": [condition]}});
    client
        .patch::<v1::Node>(
            None,
            &node.name,
            Some("status"),
            PatchType::StrategicMerge,
            &patch,
        )
        .await?;
    tracing::warn!(
        node = node.name,
        "the node has failed; pods that may run twice start elsewhere"
    );
    if node.is_server {
        tell_agents_of_failure(mesh, node.peer).await;
    }
    Ok(())
}
