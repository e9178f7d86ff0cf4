//! Lets members ask servers for the list of servers.

use bytes::Bytes;
use coracle_mesh::join::MemberAddresses;
use coracle_mesh::rpc::{self, Message, Router};
use coracle_mesh::{Handler, Mesh, Peer, PeerId, Refusal, Service};
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// How often an agent asks for the servers. An unchanged answer writes nothing.
const REFRESH_INTERVAL: Duration = Duration::from_mins(1);
const METERED_REFRESH_INTERVAL: Duration = Duration::from_hours(1);
/// Delay after a request without an answer.
const RETRY: Duration = Duration::from_secs(5);
const DEADLINE: Duration = Duration::from_secs(10);

/// Requests the list of servers.
#[derive(Debug, Serialize, Deserialize)]
struct ListServers;

impl Message for ListServers {
    const NUMBER: u16 = 1;
    type Answer = Vec<MemberAddresses>;
}

/// A handler that dispatches typed messages.
pub struct RouterHandler(pub Router);

impl Handler for RouterHandler {
    fn call(&self, from: Peer, request: Bytes) -> BoxFuture<'_, Result<Bytes, Refusal>> {
        self.0.call(from, &request)
    }
}

/// Answers requests for the list of servers, and the `others` of its service.
pub fn serve(
    mesh: &Mesh,
    others: Router,
    servers: Arc<dyn Fn() -> Vec<MemberAddresses> + Send + Sync>,
) {
    let members = others.on(move |_, _: ListServers| {
        let servers = servers.clone();
        async move { Ok(servers()) }
    });
    mesh.serve(Service::Node, Arc::new(RouterHandler(members)));
}

/// The connected servers, the nearest first.
pub fn servers(mesh: &Mesh) -> Vec<PeerId> {
    crate::transport::api_gateway::servers(mesh)
        .map(|(id, _)| id)
        .collect()
}

/// Keeps an agent connected with every server, including new ones.
pub async fn follow_servers(mesh: Mesh, is_metered: bool, stop: CancellationToken) {
    let mut known: BTreeMap<PeerId, Vec<SocketAddr>> = BTreeMap::new();
    loop {
        let mut pause = RETRY;
        for server in servers(&mesh) {
            if let Ok(contacts) =
                rpc::call(&mesh, server, Service::Node, &ListServers, DEADLINE).await
            {
                let witnesses = contacts.iter().filter(|contact| !contact.server);
                mesh.add_witnesses(witnesses.map(|contact| contact.id));
                let told = contacts.into_iter().filter(|contact| contact.server);
                let now: BTreeMap<_, _> = told
                    .map(|contact| (contact.id, contact.addresses))
                    .collect();
                for (id, addresses) in now
                    .iter()
                    .filter(|(id, addresses)| known.get(id) != Some(addresses))
                {
                    mesh.add_peer(*id, addresses.clone());
                }
                for gone in known.keys().filter(|id| !now.contains_key(id)) {
                    mesh.remove_peer(*gone);
                }
                known = now;
                pause = if is_metered {
                    METERED_REFRESH_INTERVAL
                } else {
                    REFRESH_INTERVAL
                };
                break;
            }
        }
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            () = stop.cancelled() => return,
        }
    }
}
