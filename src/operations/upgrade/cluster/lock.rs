//! Lets only one process upgrade the cluster: it renews a Lease. Others compare no clocks, but see whether it changes.

use super::ClusterError;
use crate::lease_lock::LeaseLock;
use coracle_client::{Client, ClientError};
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use std::path::Path;
use std::time::Duration;
use tokio::time::Instant;

const NAME: &str = "coracle-cluster-upgrade";
const RENEW_INTERVAL: Duration = Duration::from_secs(5);
/// A holder that is silent for longer is gone. The restart of its API server takes a few seconds.
const SILENCE_MAX: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub struct Lock {
    lease: LeaseLock,
    holder: String,
}

impl Lock {
    /// Acquires the lock for this process on `node`. Waits for a holder that may be gone, and reports that.
    ///
    /// # Errors
    /// Another process is upgrading the cluster, or there is no API.
    pub async fn acquire(
        client: &Client,
        node: &str,
        report: &(dyn Fn(&str) + Send + Sync),
    ) -> Result<Lock, ClusterError> {
        let lock = Lock {
            lease: LeaseLock::new(client, NAME),
            holder: format!("{node} {}", std::process::id()),
        };
        let mut seen: Option<(Lease, Instant)> = None;
        loop {
            let there = match lock.take(None).await {
                Ok(()) => return Ok(lock),
                Err(error) if !error.is_conflict() => return Err(error.into()),
                Err(_) => match lock.lease.read().await {
                    Err(error) if error.is_not_found() => continue,
                    there => there?,
                },
            };
            let holder = holder(&there);
            let since = match &seen {
                Some((before, since)) if before.metadata == there.metadata => *since,
                Some(_) => {
                    let (node, process) = holder.split_once(' ').unwrap_or((holder, "unknown"));
                    return Err(ClusterError::Locked {
                        node: node.to_owned(),
                        process: process.to_owned(),
                    });
                }
                None => Instant::now(),
            };
            if is_gone(holder, &lock.holder) || since.elapsed() >= SILENCE_MAX {
                match lock.take(Some(&there)).await {
                    Ok(()) => return Ok(lock),
                    Err(error) if !error.is_conflict() => return Err(error.into()),
                    Err(_) => seen = None,
                }
                continue;
            }
            if seen.is_none() {
                let (node, process) = holder.split_once(' ').unwrap_or((holder, "unknown"));
                report(&format!(
                    "waiting for up to {} s, because process {process} on {node} may still upgrade the cluster",
                    SILENCE_MAX.as_secs()
                ));
            }
            seen = Some((there, since));
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn take(&self, seen: Option<&Lease>) -> Result<(), ClientError> {
        let spec = LeaseSpec {
            holder_identity: Some(self.holder.clone()),
            lease_duration_seconds: i32::try_from(SILENCE_MAX.as_secs()).ok(),
            renew_time: Some(MicroTime(coracle_object::clock::now())),
            ..LeaseSpec::default()
        };
        self.lease.take(spec, seen).await
    }

    /// Renews the lock. Returns only if another process has it.
    pub async fn keep(&self) {
        loop {
            tokio::time::sleep(RENEW_INTERVAL).await;
            let Ok(there) = self.lease.read().await else {
                continue;
            };
            if holder(&there) != self.holder {
                return;
            }
            // A failed renewal is repeated in the next round.
            let _ = self.take(Some(&there)).await;
        }
    }

    /// Without it, the next process waits until the lock expires.
    pub async fn release(self) {
        if let Err(error) = self.lease.release().await {
            tracing::debug!(%error, "cannot delete the lease for upgrades");
        }
    }
}

/// The process that upgrades the cluster now, or did so until it was interrupted: node and process ID.
pub async fn current_holder(client: &Client) -> Option<String> {
    let lease = LeaseLock::new(client, NAME).read().await.ok()?;
    Some(holder(&lease).to_owned())
}

fn holder(lease: &Lease) -> &str {
    let spec = lease.spec.as_ref();
    spec.and_then(|spec| spec.holder_identity.as_deref())
        .unwrap_or_default()
}

/// Whether the holder was an earlier run on this node that has ended.
fn is_gone(holder: &str, own: &str) -> bool {
    let Some(((node, process), (own_node, _))) = holder.split_once(' ').zip(own.split_once(' '))
    else {
        return true;
    };
    // A node keeps its process ID when it executes another binary.
    holder == own || (node == own_node && !Path::new("/proc").join(process).exists())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_on_this_node_that_ended_is_gone() {
        let alive = std::process::id();
        for (holder, own, gone) in [
            ("a 0", "a 5", true),
            ("b 0", "a 5", false),
            (&format!("a {alive}"), "a 5", false),
            (&format!("a {alive}"), &format!("a {alive}"), true),
            ("", "a 5", true),
        ] {
            assert_eq!(is_gone(holder, own), gone, "{holder} {own}");
        }
    }
}
