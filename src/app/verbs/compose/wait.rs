//! Prints the progress of services, and the diagnosis of one that has failed.

use super::deployed::{Deployed, label, name_of};
use crate::operation::explained;
pub use crate::operation::report;
use crate::volume::job::{Kind, POD, POLL, is_terminating};
pub use coracle_applications::wait::Goal;
use coracle_applications::wait::{self, SHORT_GRACE};
use coracle_applications::workload::Container;
use coracle_kubectl::connect::timeout_error;
use coracle_object::json_fields::{list, text};
use coracle_records::compose::SERVICE;
use serde_json::Value;
use std::time::{Duration, Instant};

/// `names` are those of Deployments.
pub async fn until(deployed: &Deployed, names: &[&str], goal: Goal) -> Result<(), anyhow::Error> {
    explained(&deployed.session, wait::until(deployed, names, goal).await).await
}

/// For `--wait-timeout`, where 0 means no limit.
pub async fn at_most(
    deployed: &Deployed,
    seconds: u64,
    waiting: impl Future<Output = Result<(), anyhow::Error>>,
) -> Result<(), anyhow::Error> {
    if seconds == 0 {
        return waiting.await;
    }
    let result = tokio::time::timeout(Duration::from_secs(seconds), waiting).await;
    result.map_err(|_| {
        let message =
            format!("the services are not ready after {seconds} s: see `coracle compose ps -a`");
        timeout_error(&deployed.session.client, &message)
    })?
}

/// Returns the container of `coracle compose run`.
pub async fn until_one_off_starts(
    deployed: &Deployed,
    name: &str,
) -> Result<Container, anyhow::Error> {
    let started = wait::until_one_off_starts(deployed, name).await;
    explained(&deployed.session, started).await
}

/// Waits a moment until the names of these Deployments lead to their pods.
pub async fn until_named(deployed: &Deployed, names: &[&str]) -> Result<(), anyhow::Error> {
    let mut pods = deployed.list(POD).await?;
    pods.retain(|pod| {
        names.contains(&label(pod, SERVICE))
            && text(pod, "/status/phase") == "Running"
            && !is_terminating(pod)
    });

    let began = Instant::now();
    while began.elapsed() < SHORT_GRACE {
        let slices = match deployed
            .list(Kind("discovery.k8s.io", "endpointslices"))
            .await
        {
            Err(error) if error.code() == Some(403) => break,
            slices => slices?,
        };
        // A service without a network has no names, and so no slices.
        let lacks = |slice: &Value, pod: &Value| {
            let mut endpoints = list(slice, "/endpoints").iter();
            label(slice, SERVICE) == label(pod, SERVICE)
                && !endpoints.any(|endpoint| text(endpoint, "/targetRef/name") == name_of(pod))
        };
        if !slices
            .iter()
            .any(|slice| pods.iter().any(|pod| lacks(slice, pod)))
        {
            break;
        }
        tokio::time::sleep(POLL).await;
    }
    Ok(())
}
