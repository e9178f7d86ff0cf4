//! Chooses the one server that sends, and keeps the ledger on all servers.
//!
//! The leader sends. Without a leader, the server with the lowest number among those that reach each other does. The ledger
//! does not go through raft, because it is needed most when raft takes no writes.

use super::ledger::Ledger;
use coracle_host::mirror;
use coracle_mesh::rpc::{self, Message, Router};
use coracle_mesh::{Mesh, PeerId, Reason, Refusal, Service};
use coracle_raft::{MembershipControl, Writer};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(2);
/// Longer than an election.
const LEADER_PATIENCE: Duration = Duration::from_secs(4);

/// Has the caller's ledger as JSON.
#[derive(Serialize, Deserialize)]
struct Exchange(Vec<u8>);

impl Message for Exchange {
    const NUMBER: u16 = 2;
    /// The merged ledger, and whether the server knows a leader.
    type Answer = (Vec<u8>, bool);
}

pub type SharedLedger = watch::Sender<Ledger>;

fn encode(ledger: &SharedLedger) -> Vec<u8> {
    serde_json::to_vec(&*ledger.borrow()).unwrap_or_default()
}

pub fn merge(ledger: &SharedLedger, json: &[u8]) {
    if let Ok(other) = serde_json::from_slice(json) {
        change(ledger, |ledger| ledger.merge(other));
    }
}

pub fn change(ledger: &SharedLedger, change: impl FnOnce(&mut Ledger)) {
    ledger.send_if_modified(|ledger| {
        let before = ledger.clone();
        change(ledger);
        *ledger != before
    });
}

pub fn serve(router: Router, ledger: SharedLedger, writer: Writer) -> Router {
    router.on(move |from, Exchange(json)| {
        std::future::ready(if from.server {
            merge(&ledger, &json);
            Ok((encode(&ledger), writer.has_leader()))
        } else {
            Err(Refusal::new(Reason::Failed, "only servers send alerts"))
        })
    })
}

/// Writes each change. Nothing waits for this, because the disk may be the reason for the alarm.
pub async fn save(mut ledger: watch::Receiver<Ledger>, path: PathBuf) {
    while ledger.changed().await.is_ok() {
        let (json, path) = (
            serde_json::to_vec(&*ledger.borrow_and_update()).unwrap_or_default(),
            path.clone(),
        );
        if let Ok(Err(error)) =
            tokio::task::spawn_blocking(move || mirror::write(&path, &json)).await
        {
            tracing::warn!(
                "cannot save the state of alerts, so a restart may repeat or lose a message: {error}"
            );
        }
    }
}

pub struct Election {
    pub mesh: Mesh,
    pub control: MembershipControl,
    pub writer: Writer,
    pub ledger: SharedLedger,
    /// The version that each server is known to have.
    pub confirmed: BTreeMap<PeerId, u64>,
    pub leader_seen: Instant,
}

impl Election {
    /// Brings the servers' ledgers up to date, and returns whether this server is the sender. That takes no message while there
    /// is a leader and nothing changes.
    pub async fn run(&mut self) -> bool {
        if self.writer.has_leader() {
            self.leader_seen = Instant::now();
        }
        let (status, is_leaderless) = (
            self.control.status(),
            self.leader_seen.elapsed() > LEADER_PATIENCE,
        );
        let version = self.ledger.borrow().version;
        let servers = status
            .members
            .iter()
            .filter(|member| member.number != status.number && !member.member.witness);
        let mut servers: Vec<PeerId> = servers.map(|member| PeerId(member.number)).collect();
        servers.retain(|server| is_leaderless || self.confirmed.get(server) != Some(&version));
        let (mesh, ledger) = (&self.mesh, &self.ledger);
        let exchanges = servers.into_iter().map(|server| async move {
            (
                server,
                rpc::call(
                    mesh,
                    server,
                    Service::Node,
                    &Exchange(encode(ledger)),
                    EXCHANGE_TIMEOUT,
                )
                .await,
            )
        });
        let mut is_first = true;
        for (server, answer) in futures::future::join_all(exchanges).await {
            let Ok((json, has_leader)) = answer else {
                continue;
            };
            merge(ledger, &json);
            self.confirmed.insert(server, version);
            is_first &= !has_leader && server.0 > status.number;
        }
        self.control.status().leads || (is_leaderless && is_first && !self.writer.has_leader())
    }
}
