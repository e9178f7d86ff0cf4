//! Notices a firewall in front of the API's port, which pings do not show. Each server with `--api-address` has the others
//! connect to it. If they cannot, it reports that, and hands the address to a standby whose port is open.

use super::NAMESPACE;
use crate::membership::server_discovery::servers;
use coracle_client::{Client, ClientError, PatchType};
use coracle_mesh::rpc::{self, Message, Router};
use coracle_mesh::{Mesh, Peer};
use coracle_network::reachability::is_on_lan;
use coracle_node_health::HostCode;
use coracle_node_health::host_problems::{self, HostProblem};
use coracle_records::annotations::{ANNOUNCED_BY, STANDBYS};
use coracle_records::node::API_SERVICE;
use k8s_openapi::api::core::v1::{Node, Service};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

const INTERVAL: Duration = Duration::from_secs(5);
/// Leaves time for one repeated SYN.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);
const DEADLINE: Duration = Duration::from_secs(3);
/// One trial may fail while the address moves.
const FAILURES_MAX: u32 = 2;
/// If all servers block the address itself, it must not keep going round.
const HANDOVER_PAUSE: Duration = Duration::from_mins(5);

/// Asks a server to connect to this address. `None`: it is not on that server's LAN.
#[derive(Serialize, Deserialize)]
struct TryConnect(SocketAddr);

impl Message for TryConnect {
    const NUMBER: u16 = 21;
    type Answer = Option<bool>;
}

pub fn serve(router: Router) -> Router {
    router.on(|from: Peer, TryConnect(address)| async move {
        if !from.server || from.witness || !is_on_lan(address.ip()) {
            return Ok(None);
        }
        Ok(Some(is_open(address).await))
    })
}

async fn is_open(address: SocketAddr) -> bool {
    matches!(
        timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await,
        Ok(Ok(_))
    )
}

fn annotation<'a>(service: &'a Service, key: &str) -> &'a str {
    service
        .metadata
        .annotations
        .as_ref()
        .and_then(|all| all.get(key))
        .map_or("", String::as_str)
}

#[derive(Default)]
struct History {
    failures: u32,
    /// A port that the other servers have never reached may be closed to them on purpose.
    reached: BTreeSet<SocketAddr>,
    handed_over: Option<Instant>,
}

pub struct PortWatch {
    pub client: Client,
    pub mesh: Mesh,
    pub node: String,
    pub api_address: SocketAddr,
}

impl PortWatch {
    pub async fn run(self) {
        let mut history = History::default();
        loop {
            sleep(INTERVAL).await;
            if let Err(error) = self.check(&mut history).await {
                tracing::debug!("cannot check the API's port, trying again: {error}");
            }
        }
    }

    async fn check(&self, history: &mut History) -> Result<(), ClientError> {
        let service: Service = self.client.get(Some(NAMESPACE), API_SERVICE).await?;
        let is_holder = annotation(&service, ANNOUNCED_BY) == self.node;
        let own = if is_holder {
            Some(self.api_address)
        } else {
            self.address_of(&self.node).await?
        };
        let Some(own) = own else {
            return Ok(());
        };

        if self.is_reached(own).await {
            history.failures = 0;
            history
                .reached
                .retain(|address| *address == self.api_address);
            history.reached.insert(own);
            host_problems::clear(HostCode::ApiPortBlocked);
            return Ok(());
        }
        history.failures = history.failures.saturating_add(1);
        if history.failures < FAILURES_MAX {
            return Ok(());
        }

        let open = self.find_open_server(&service).await?;
        let port = own.port();
        let problem = HostProblem {
            predicate: format!(
                "accepts no connections to TCP port {port}, so it cannot serve the API's address {}",
                self.api_address.ip()
            ),
            remedy: format!(
                "open TCP {port} in its firewall, also for the other servers, and check --listen"
            ),
            is_urgent: open.is_some() || history.reached.contains(&own),
        };
        host_problems::set(HostCode::ApiPortBlocked, problem);

        let may_move = is_holder
            && history
                .handed_over
                .is_none_or(|at| at.elapsed() >= HANDOVER_PAUSE);
        if let Some(standby) = open.filter(|_| may_move) {
            self.hand_over(&service, standby).await?;
            history.handed_over = Some(Instant::now());
        }
        Ok(())
    }

    /// Without an opinion of another server it tries itself, which meets fewer of a firewall's rules.
    async fn is_reached(&self, address: SocketAddr) -> bool {
        let mut has_failed = false;
        for server in servers(&self.mesh) {
            match rpc::call(
                &self.mesh,
                server,
                coracle_mesh::Service::Node,
                &TryConnect(address),
                DEADLINE,
            )
            .await
            {
                Ok(Some(true)) => return true,
                Ok(Some(false)) => has_failed = true,
                Ok(None) | Err(_) => {}
            }
        }
        // A server that is cut off may have given up the address.
        let is_own = std::net::UdpSocket::bind((address.ip(), 0)).is_ok();
        !has_failed && (!is_own || is_open(address).await)
    }

    async fn address_of(&self, node: &str) -> Result<Option<SocketAddr>, ClientError> {
        let node: Node = self.client.get(None, node).await?;
        let addresses = node
            .status
            .and_then(|status| status.addresses)
            .unwrap_or_default();
        let ip = addresses
            .iter()
            .find_map(|entry| entry.address.parse().ok());
        Ok(ip.map(|ip| SocketAddr::new(ip, self.api_address.port())))
    }

    async fn find_open_server<'a>(
        &self,
        service: &'a Service,
    ) -> Result<Option<&'a str>, ClientError> {
        let mut names = vec![annotation(service, ANNOUNCED_BY)];
        names.extend(annotation(service, STANDBYS).split(','));
        names.retain(|name| !name.is_empty() && *name != self.node);
        for name in names {
            if let Some(address) = self.address_of(name).await?
                && is_open(address).await
            {
                return Ok(Some(name));
            }
        }
        Ok(None)
    }

    /// The controller keeps the announcer that it finds.
    async fn hand_over(&self, service: &Service, standby: &str) -> Result<(), ClientError> {
        let patch = json!({"metadata": {"resourceVersion": service.metadata.resource_version, "annotations": {ANNOUNCED_BY: standby}}});
        self.client
            .patch::<Service>(Some(NAMESPACE), API_SERVICE, None, PatchType::Merge, &patch)
            .await?;
        tracing::warn!(
            "handed the API's address to {standby}, because this node's port is blocked"
        );
        Ok(())
    }
}
