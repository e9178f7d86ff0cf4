//! What servers add to the nodes' own detection of outages: the cluster's settings for it, and fast failover.
//! `docs/operate/failover.md` has the course of events.

pub(crate) mod api_port;
mod candidates;

use super::Node;
use super::network::overlay::place;
use candidates::Candidates;
use coracle_client::informer::{Event, Scope, informer};
use coracle_client::{Client, ClientError, PatchType, object_path};
use coracle_mesh::{Mesh, PeerId};
use coracle_network::reachability::{
    Outages, is_answering, is_reached_by, is_serving, tell_agents_of_failure,
};
use coracle_raft::MembershipControl;
use coracle_records::annotations::{API_ADDRESS_CLASS, FAILED_REASON, FAILOVER};
use coracle_records::node::API_SERVICE;
use futures::StreamExt;
use futures::future::join_all;
use http::Method;
use k8s_openapi::api::core::v1::{self, ConfigMap};
use serde_json::{Value, json};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

const NAMESPACE: &str = "kube-system";
const SETTINGS: &str = "coracle-failover";
/// The silence after which a node has failed: longer than a reconnection of Wi-Fi or the renegotiation of a link.
const FAILED_AFTER: Duration = Duration::from_secs(8);
/// The same for the process of a board that answers. Its containers still run, and a slow board takes this long to start
/// another process.
const PROCESS_FAILED_AFTER: Duration = Duration::from_secs(30);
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
        node: &str,
        port: u16,
        client: &Client,
        control: MembershipControl,
    ) {
        if let Some(address) = settings.api_address {
            let watch = api_port::PortWatch {
                client: client.clone().with_cached_reads(),
                mesh: self.mesh.clone(),
                node: node.to_owned(),
                api_address: SocketAddr::new(address, port),
            };
            self.run_until_stop("the API's port", watch.run());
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
            let mut setting = is_fast.subscribe();
            let while_fast = async {
                while setting.wait_for(|is_fast| *is_fast).await.is_ok() {
                    tokio::select! {
                        () = Box::pin(fail_nodes(&client, (&mesh, &control), outages.clone())) => return,
                        _ = setting.wait_for(|is_fast| !*is_fast) => {}
                    }
                }
            };
            tokio::join!(follow_setting(&client, &is_fast), while_fast);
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
    let scope = Scope::named_in(NAMESPACE, SETTINGS);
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
    mut outages: watch::Receiver<Outages>,
) {
    let mut events = informer::<v1::Node>(&client.clone().with_cached_reads(), Scope::default());
    let mut candidates = Candidates::default();
    let mut next_check = Instant::now();
    loop {
        let has_absent = candidates.has_absent(&outages.borrow_and_update());
        tokio::select! {
            Some(event) = events.next() => {
                candidates.apply(event, Instant::now());
                continue;
            }
            Ok(()) = outages.changed() => continue,
            () = sleep_until(next_check), if has_absent => {}
            else => return,
        }

        next_check = Instant::now() + CHECK_INTERVAL;
        let overdue = candidates.overdue(&outages.borrow(), Instant::now());
        for name in overdue.iter().filter(|_| control.status().leads) {
            let failing =
                async { fail(client, (mesh, control), client.get(None, name).await?).await };
            if let Ok(Err(error)) = timeout(FAILED_AFTER, Box::pin(failing)).await {
                tracing::warn!("cannot mark a node as failed: {error}");
            }
            next_check = Instant::now() + RETRY_DELAY;
        }
    }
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
    let is_shutting_down = candidates::is_shutting_down(&node);
    let version = node.metadata.resource_version.clone();
    let Some(node) = place(node).filter(|_| !is_exempt) else {
        return Ok(());
    };
    // A node that shuts down answers until its pods have stopped.
    if is_shutting_down && (node.peer == mesh.id() || is_serving(mesh, node.peer).await) {
        return Ok(());
    }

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
    let asking = join_all(
        others.map(|voter| is_reached_by(mesh, *voter, node.peer, node.addresses.clone())),
    );
    // A process that is still starting, or waits for its card, has not failed.
    let is_alive = async { !is_shutting_down && is_answering(mesh, node.peer).await };
    let (answers, is_alive) = tokio::join!(asking, is_alive);
    if is_alive {
        return Ok(());
    }
    if answers.contains(&Some(true)) || (1 + answers.iter().flatten().count()) * 2 <= voters.len() {
        return Ok(());
    }
    let message = if is_shutting_down {
        "It has shut down.".to_owned()
    } else {
        format!(
            "A majority of the voters has not reached it for {} s.",
            FAILED_AFTER.as_secs()
        )
    };
    let condition = json!({
        "type": "Ready", "status": "Unknown", "reason": FAILED_REASON, "lastTransitionTime": format!("{:.0}", coracle_object::clock::now()),
        "message": message,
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
