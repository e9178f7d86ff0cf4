//! An agent's heartbeat as a call of a few bytes: a server renews the Lease for it. Through the API each costs about 2 KB.

use crate::membership::server_discovery::servers;
use coracle_client::{Client, PatchType};
use coracle_kubelet::Heartbeat;
use coracle_mesh::rpc::{self, Message, Router};
use coracle_mesh::{Mesh, Peer, PeerId, Service};
use coracle_raft::MembershipControl;
use futures::FutureExt;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

const DEADLINE: Duration = Duration::from_secs(5);

/// Renews the caller's Lease.
#[derive(Serialize, Deserialize)]
struct Renew;

impl Message for Renew {
    const NUMBER: u16 = 20;
    type Answer = Renewal;
}

#[derive(Serialize, Deserialize)]
enum Renewal {
    Failed,
    Done,
    /// Done through this leader, which costs nine more packets than asking it directly.
    Forwarded(PeerId),
}

pub fn serve(router: Router, client: Client, control: MembershipControl) -> Router {
    router.on(move |from: Peer, Renew| {
        let (client, patch) = (
            client.clone(),
            json!({"spec": {"renewTime": MicroTime(coracle_object::clock::now())}}),
        );
        let done = control
            .other_leader()
            .map_or(Renewal::Done, |leader| Renewal::Forwarded(PeerId(leader)));
        async move {
            Ok(client
                .patch::<Lease>(
                    Some("kube-node-lease"),
                    &from.name,
                    None,
                    PatchType::Merge,
                    &patch,
                )
                .await
                .map_or(Renewal::Failed, |_| done))
        }
    })
}

pub fn of_agent(mesh: Mesh, interval: Option<Duration>) -> Heartbeat {
    let leader = Arc::new(Mutex::new(None));
    let renew = move || {
        let (mesh, leader) = (mesh.clone(), Arc::clone(&leader));
        async move {
            let call = |server| rpc::call(&mesh, server, Service::Node, &Renew, DEADLINE);
            let before = leader.lock().take();
            let now = renew(servers(&mesh), before, call).await;
            *leader.lock() = now;
            now.is_some()
        }
        .boxed()
    };
    Heartbeat {
        interval,
        renew: Some(Box::new(renew)),
    }
}

/// Asks the last known leader first, if it is among the connected `servers`. Returns the leader that has renewed the Lease.
async fn renew<E, F: Future<Output = Result<Renewal, E>>>(
    mut servers: Vec<PeerId>,
    leader: Option<PeerId>,
    call: impl Fn(PeerId) -> F,
) -> Option<PeerId> {
    servers.sort_by_key(|server| Some(*server) != leader);
    // The second call without an answer makes the mesh look for another way.
    for server in servers.repeat(2) {
        match call(server).await {
            Ok(Renewal::Done) => return Some(server),
            Ok(Renewal::Forwarded(leader)) => return Some(leader),
            Ok(Renewal::Failed) | Err(_) => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_leader_is_asked_first_and_others_if_it_is_silent_or_not_connected() {
        for (known, expected) in [
            (None, &[1][..]),
            (Some(2), &[2]),
            (Some(3), &[3, 1]),
            (Some(9), &[1]),
        ] {
            let asked = Mutex::new(Vec::new());
            let call = |PeerId(server)| {
                asked.lock().push(server);
                std::future::ready(match server {
                    1 => Ok(Renewal::Forwarded(PeerId(2))),
                    2 => Ok(Renewal::Done),
                    _ => Err(()),
                })
            };
            let leader = renew([1, 2, 3].map(PeerId).into(), known.map(PeerId), call).await;
            assert_eq!(leader, Some(PeerId(2)));
            assert_eq!(*asked.lock(), expected);
        }
    }
}
