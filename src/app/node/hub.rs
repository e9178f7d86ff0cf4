//! Starts the parts with which a cluster is a hub, or a site of one. Without the options they only wait.

use crate::{Node, NodeConfig};
use coracle_api::Api;
use coracle_api::server::sites::HUB_USER;
use coracle_client::Client;
use coracle_containment::Work;
use coracle_diagnosis::health::Health;
use coracle_hub::overview::Overview;
use coracle_hub::servers::{self, Members, Servers};
use coracle_hub::supervisor::Supervisor;
use coracle_hub::{Agent, Hub, OpenError, Stream};
use coracle_mesh::{CallError, Duplex, Handler, Mesh, Peer, PeerId, Purpose, Refusal, Service};
use coracle_raft::MembershipControl;
use futures::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Enough for an election, and well within the time in which a site must answer its hub.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) struct HubParts<'a> {
    pub config: &'a NodeConfig,
    pub api: &'a Api,
    pub health: &'a Arc<Health>,
    pub overview: Arc<Overview>,
    pub control: MembershipControl,
    pub client: &'a dyn Fn(&str, &[&str]) -> Client,
}

impl Node {
    pub(crate) fn start_hub(&mut self, parts: HubParts<'_>) -> (Hub, Agent) {
        let client = (parts.client)(HUB_USER, &["system:masters"]);
        let servers = Arc::new(MeshServers {
            mesh: self.mesh.clone(),
            control: parts.control.clone(),
        });
        let hub = Hub::new(client.clone(), servers.clone());
        let agent = Agent::new(servers);

        let handler = ServerHandler {
            hub: hub.clone(),
            agent: agent.clone(),
            stop: self.stop.clone(),
        };
        self.mesh.serve(Service::Hub, Arc::new(handler));

        let serving = coracle_hub::proxy::serve(parts.api.clone(), &agent, self.stop.child_token());
        self.run_unpaused("requests from the hub", serving);
        self.run_leading("requests to sites", &hub.active(), {
            let api = parts.api.clone();
            let hub = hub.clone();
            move |term| coracle_hub::proxy::run(api.clone(), hub.clone(), term)
        });

        parts.overview.attach(hub.clone());
        parts.health.add_source(parts.overview.clone());
        parts.health.add_source(Arc::new(agent.clone()));
        self.report_to_hub(parts.health.clone(), &agent);

        self.supervise_hub(Supervisor {
            node: parts.config.node_name.clone(),
            data_dir: parts.config.data_dir.clone(),
            options: parts.config.hub.clone(),
            client,
            hub: hub.clone(),
            agent: agent.clone(),
            mode: self.serving_mode.subscribe(),
        });
        (hub, agent)
    }

    fn report_to_hub(&mut self, health: Arc<Health>, agent: &Agent) {
        let reports = agent.reports();
        self.run_leading("reports to the hub", &agent.reporting(), move |term| {
            let health = health.clone();
            let reports = reports.clone();
            async move {
                let publishing = coracle_hub::reporter::publish(&health, &reports);
                term.run_until_cancelled(publishing).await;
            }
        });
    }

    fn supervise_hub(&mut self, supervisor: Supervisor) {
        let stop = self.stop.child_token();
        self.run_unpaused("hub link", async move {
            let running = Work::restarting_part("hub link", &stop, || supervisor.run());
            stop.run_until_cancelled(running).await;
        });
    }
}

struct MeshServers {
    mesh: Mesh,
    control: MembershipControl,
}

impl Servers for MeshServers {
    fn members(&self) -> Members {
        let status = self.control.status();
        let others = status
            .members
            .into_iter()
            .filter(|member| member.number != status.number && !member.member.witness);
        let leader = status
            .leader
            .filter(|leader| *leader != status.number || status.leads);
        Members {
            own: self.mesh.id(),
            leader: leader.map(PeerId),
            others: others
                .map(|member| (PeerId(member.number), member.member.name))
                .collect(),
        }
    }

    fn has_quorum(&self) -> BoxFuture<'_, bool> {
        Box::pin(async {
            matches!(
                tokio::time::timeout(QUORUM_TIMEOUT, self.control.read_index()).await,
                Ok(Ok(()))
            )
        })
    }

    fn connect(&self, server: PeerId) -> BoxFuture<'_, Result<Stream, OpenError>> {
        Box::pin(async move {
            match self.mesh.open(server, Service::Hub, Purpose::User).await {
                Ok(duplex) => Ok(Box::new(duplex) as Stream),
                Err(CallError::Full { .. } | CallError::Busy { .. }) => Err(OpenError::Busy),
                Err(CallError::Refused { .. }) => Err(OpenError::Unsupported),
                Err(_) => Err(OpenError::Broken),
            }
        })
    }
}

struct ServerHandler {
    hub: Hub,
    agent: Agent,
    stop: CancellationToken,
}

impl Handler for ServerHandler {
    fn admit_stream(&self, _: &Peer) -> Result<(), Refusal> {
        Ok(())
    }

    fn stream(&self, _: Peer, duplex: Duplex) -> BoxFuture<'_, ()> {
        let answering = servers::answer(&self.hub, &self.agent, Box::new(duplex));
        Box::pin(async move {
            let answering = std::pin::pin!(self.stop.run_until_cancelled(answering));
            let work = coracle_containment::Work::task("hub stream of a server");
            let _ = work.contain(answering).await;
        })
    }
}
