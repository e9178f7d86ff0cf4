//! The node's heartbeat: renews its Lease in `kube-node-lease` every ten seconds. The server keeps renewals in memory.
//! <https://kubernetes.io/docs/concepts/architecture/nodes/#node-heartbeats>

use coracle_client::{Client, ClientError};
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta, OwnerReference};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const NAMESPACE: &str = "kube-node-lease";
/// Upstream's `nodeLeaseDurationSeconds`.
const DURATION_SECONDS: i32 = 40;
/// A quarter of the duration (upstream's `nodeLeaseRenewIntervalFraction`).
const INTERVAL: Duration = Duration::from_secs(10);
/// The first wait after a failed renewal. A new node's first attempt fails because its Node is still being created.
const RETRY_MIN: Duration = Duration::from_millis(100);
/// Short enough for several retries before the node counts as lost.
const RETRY_MAX: Duration = Duration::from_secs(2);

/// Renews the lease until `stop`.
pub async fn run(client: Client, node: String, stop: CancellationToken) {
    let (mut held, mut retry) = (None, RETRY_MIN);
    loop {
        let wait = match renew(&client, &node, held.take()).await {
            Ok(lease) => {
                (held, retry) = (Some(lease), RETRY_MIN);
                INTERVAL
            }
            Err(error) => {
                tracing::debug!(node, %error, "node lease not renewed; retrying");
                let next = (retry * 2).min(RETRY_MAX);
                std::mem::replace(&mut retry, next)
            }
        };
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(wait) => {}
        }
    }
}

/// Renews the lease, based on `held` if the server still has that version.
async fn renew(client: &Client, node: &str, held: Option<Lease>) -> Result<Lease, ClientError> {
    if let Some(held) = held {
        let renewed = with_renew_time(held, Timestamp::now());
        match client.replace(Some(NAMESPACE), node, &renewed).await {
            Err(ClientError::Status {
                code: 404 | 409, ..
            }) => {}
            answer => return answer,
        }
    }
    // The Node owns the lease, so that the lease is deleted with it.
    let owner: Node = client.get(None, node).await?;
    let uid = owner.metadata.uid.unwrap_or_default();
    match client.get::<Lease>(Some(NAMESPACE), node).await {
        Ok(mut lease) => {
            lease.metadata.owner_references = Some(vec![owner_reference(node, uid)]);
            let renewed = with_renew_time(lease, Timestamp::now());
            client.replace(Some(NAMESPACE), node, &renewed).await
        }
        Err(ClientError::Status { code: 404, .. }) => {
            let lease = new_lease(node, uid, Timestamp::now());
            client.create(Some(NAMESPACE), &lease).await
        }
        Err(error) => Err(error),
    }
}

fn owner_reference(node: &str, uid: String) -> OwnerReference {
    OwnerReference {
        api_version: "v1".into(),
        kind: "Node".into(),
        name: node.into(),
        uid,
        ..OwnerReference::default()
    }
}

fn new_lease(node: &str, uid: String, now: Timestamp) -> Lease {
    Lease {
        metadata: ObjectMeta {
            name: Some(node.into()),
            namespace: Some(NAMESPACE.into()),
            owner_references: Some(vec![owner_reference(node, uid)]),
            ..ObjectMeta::default()
        },
        spec: Some(LeaseSpec {
            holder_identity: Some(node.into()),
            lease_duration_seconds: Some(DURATION_SECONDS),
            renew_time: Some(MicroTime(now)),
            ..LeaseSpec::default()
        }),
    }
}

fn with_renew_time(mut lease: Lease, now: Timestamp) -> Lease {
    let holder = lease.metadata.name.clone();
    let spec = lease.spec.get_or_insert_default();
    spec.holder_identity = holder;
    spec.lease_duration_seconds = Some(DURATION_SECONDS);
    spec.renew_time = Some(MicroTime(now));
    lease
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_renewal_changes_the_time_only() {
        let (then, now) = (Timestamp::UNIX_EPOCH, Timestamp::MAX);
        let lease = new_lease("n", "1".into(), then);
        let mut renewed = with_renew_time(lease.clone(), now);
        assert_ne!(renewed, lease);
        if let Some(spec) = &mut renewed.spec {
            spec.renew_time = Some(MicroTime(then));
        }
        assert_eq!(renewed, lease);
    }
}
