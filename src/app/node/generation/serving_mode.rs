//! Decides what this node may do towards the outside, and reports a restore that nobody has confirmed.
//!
//! A server that meets the living original makes the restored cluster a rehearsal, until a person confirms it.

use coracle_client::{Client, ClientError};
use coracle_mesh::Mesh;
use coracle_mesh::generation::Generation;
use coracle_node_health::HostCode;
use coracle_node_health::host_problems::{self, HostProblem};
use coracle_records::generation::{self, CONFIRM_COMMAND, NAME, NAMESPACE, ServingMode};
use k8s_openapi::api::core::v1::ConfigMap;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// Time to meet the original's servers. On a LAN that takes milliseconds.
const SEARCH_TIME: Duration = Duration::from_secs(5);
const PENDING_POLL_INTERVAL: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The mode before the cluster's record has been read.
pub fn at_start(own: &Generation) -> ServingMode {
    let mode = if own.is_unconfirmed() {
        ServingMode::Pending
    } else {
        ServingMode::Full
    };
    report(mode);
    mode
}

fn report(mode: ServingMode) {
    let predicate = match mode {
        ServingMode::Full | ServingMode::Removed => return,
        ServingMode::Pending | ServingMode::Rehearsal => {
            "runs a restored cluster as a rehearsal: it takes no old boards, announces no addresses, and sends no alerts or reports to a hub"
        }
        ServingMode::Provisional => {
            "runs a restored cluster that nobody has confirmed: it serves, but takes no old boards, and sends no heartbeats or reports to a hub"
        }
    };
    let problem = HostProblem {
        predicate: predicate.to_owned(),
        remedy: format!(
            "only if it replaces the original cluster, run `sudo {CONFIRM_COMMAND}`; the original's servers then give up their stores"
        ),
        is_urgent: false,
    };
    host_problems::set(HostCode::RestoreUnconfirmed, problem);
}

/// Publishes the mode. `restored` is the mode that follows from the generation alone.
pub async fn publish(
    mesh: Mesh,
    mut restored: watch::Receiver<ServingMode>,
    mode: watch::Sender<ServingMode>,
) {
    let mut refused = mesh.refused_as_removed();
    loop {
        let is_removed = *refused.borrow_and_update();
        let now = if is_removed {
            ServingMode::Removed
        } else {
            *restored.borrow_and_update()
        };
        mode.send_if_modified(|mode| std::mem::replace(mode, now) != now);

        tokio::select! {
            Ok(()) = refused.changed() => {}
            Ok(()) = restored.changed(), if !is_removed => {}
            else => return,
        }
    }
}

/// Follows the record of an unconfirmed cluster. A confirmation restarts the node.
pub struct Follower {
    pub mesh: Mesh,
    pub client: Client,
    /// Only servers decide.
    pub is_server: bool,
    pub mode: watch::Sender<ServingMode>,
}

impl Follower {
    pub async fn run(self) {
        let started = Instant::now();
        let mut refusals = self.mesh.refusal_changes();
        loop {
            if self.is_server && self.has_met_original() {
                self.set(ServingMode::Rehearsal);
            }
            match timeout(POLL_INTERVAL, self.synchronise(started)).await {
                Ok(Ok(Some(ServingMode::Rehearsal))) => return,
                Ok(Err(error)) => tracing::debug!("cannot follow {NAME} yet: {error}"),
                _ => {}
            }

            let pause = match *self.mode.borrow() {
                ServingMode::Pending if started.elapsed() < 2 * SEARCH_TIME => {
                    PENDING_POLL_INTERVAL
                }
                _ => POLL_INTERVAL,
            };
            let _ = timeout(pause, refusals.changed()).await;
        }
    }

    fn has_met_original(&self) -> bool {
        let own = self.mesh.generation();
        let peers = self.mesh.refused_peers();
        peers
            .iter()
            .any(|peer| peer.is_server && own.may_be_copy_of(&peer.generation))
    }

    /// Returns the recorded mode, or `None` if the record is still that of another generation.
    async fn synchronise(&self, started: Instant) -> Result<Option<ServingMode>, ClientError> {
        let cached = self.client.clone().with_cached_reads();
        let mut record: ConfigMap = cached.get(Some(NAMESPACE), NAME).await?;
        let own_id = super::config_map::id_text(self.mesh.generation());
        let recorded = ServingMode::of(&record);
        if generation::id(&record) != Some(&own_id) || recorded == ServingMode::Full {
            return Ok(None);
        }

        let wanted = match recorded {
            _ if !self.is_server => recorded,
            _ if *self.mode.borrow() == ServingMode::Rehearsal => ServingMode::Rehearsal,
            ServingMode::Pending if started.elapsed() >= SEARCH_TIME => ServingMode::Provisional,
            _ => recorded,
        };
        if wanted != recorded {
            wanted.store(record.data.get_or_insert_default());
            self.client.replace(Some(NAMESPACE), NAME, &record).await?;
        }
        self.set(wanted);
        Ok(Some(wanted))
    }

    fn set(&self, now: ServingMode) {
        report(now);
        self.mode
            .send_if_modified(|mode| std::mem::replace(mode, now) != now);
    }
}
