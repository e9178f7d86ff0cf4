//! An agent's heartbeat as a call of a few bytes: a server renews the Lease for it. Through the API each costs about 2 KB.

use super::server_discovery::servers;
use coracle_client::{Client, PatchType};
use coracle_kubelet::Heartbeat;
use coracle_mesh::rpc::{self, Message, Router};
use coracle_mesh::{Mesh, Peer, Service};
use futures::FutureExt;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::time::Duration;

const DEADLINE: Duration = Duration::from_secs(5);

/// The answer says whether the caller's Lease was renewed.
#[derive(Serialize, Deserialize)]
struct Renew;

impl Message for Renew {
    const NUMBER: u16 = 20;
    type Answer = bool;
}

pub fn serve(router: Router, client: Client) -> Router {
    router.on(move |from: Peer, Renew| {
        let (client, patch) = (
            client.clone(),
            json!({"spec": {"renewTime": MicroTime(jiff::Timestamp::now())}}),
        );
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
                .is_ok())
        }
    })
}

pub fn of_agent(mesh: Mesh, interval: Option<Duration>) -> Heartbeat {
    let renew = move || {
        let mesh = mesh.clone();
        async move {
            // The second call without an answer makes the mesh look for another way.
            for server in servers(&mesh).repeat(2) {
                if let Ok(true) = rpc::call(&mesh, server, Service::Node, &Renew, DEADLINE).await {
                    return true;
                }
            }
            false
        }
        .boxed()
    };
    Heartbeat {
        interval,
        renew: Some(Box::new(renew)),
    }
}
