//! A node's upgrade has succeeded only if the pods that worked on it still do.

use super::ClusterUpgrade;
use coracle_client::ClientError;
use coracle_object::json_fields::{list, present, text};
use coracle_object_status::{Assessment, assess};
use http::Method;
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_secs(2);

impl ClusterUpgrade<'_> {
    async fn pods_on(&self, node: &str) -> Result<Value, ClientError> {
        let path = format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{node}");
        self.call(Method::GET, &path, None).await
    }

    /// The UIDs of the pods that work on the node.
    pub async fn working_pods(&self, node: &str) -> Result<BTreeSet<String>, ClientError> {
        Ok(working(&self.pods_on(node).await?))
    }

    /// Waits until these pods work again. Returns what is wrong with one that has failed when the time is up.
    pub async fn broken_pod(
        &self,
        node: &str,
        before: &BTreeSet<String>,
    ) -> Result<Option<String>, ClientError> {
        let until = Instant::now() + self.timeout;
        loop {
            let pods = self.pods_on(node).await?;
            let Some((pod, assessment)) = worst(&pods, before) else {
                return Ok(None);
            };

            if Instant::now() >= until {
                let name = format!(
                    "{}/{}",
                    text(pod, "/metadata/namespace"),
                    text(pod, "/metadata/name")
                );
                return Ok(assessment
                    .has_failed()
                    .then(|| format!("pod {name} no longer works: {}", assessment.message)));
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// The pods that are meant to go on running.
fn assessed(pods: &Value) -> impl Iterator<Item = (&Value, Assessment)> {
    let now = coracle_object::clock::now().as_second();
    (list(pods, "/items").iter())
        .filter(|pod| {
            text(pod, "/spec/restartPolicy") == "Always"
                && !present(pod, "/metadata/deletionTimestamp")
        })
        .map(move |pod| (pod, assess("Pod", pod, now)))
}

fn working(pods: &Value) -> BTreeSet<String> {
    let current = assessed(pods).filter(|(_, assessment)| assessment.is_current());
    current
        .map(|(pod, _)| text(pod, "/metadata/uid").to_owned())
        .collect()
}

fn worst<'a>(pods: &'a Value, before: &BTreeSet<String>) -> Option<(&'a Value, Assessment)> {
    assessed(pods)
        .filter(|(pod, assessment)| {
            !assessment.is_current() && before.contains(text(pod, "/metadata/uid"))
        })
        .max_by_key(|(_, assessment)| assessment.state)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_a_pod_that_has_worked_counts() {
        let pods = |ready: &str, policy: &str| {
            let status = json!({"conditions": [{"type": "Ready", "status": ready}]});
            json!({"items": [{"spec": {"restartPolicy": policy}, "status": status}]})
        };
        for (before, after, policy, is_broken) in [
            ("True", "True", "Always", false),
            ("True", "False", "Always", true),
            ("False", "False", "Always", false),
            ("True", "False", "Never", false),
        ] {
            let before = working(&pods(before, policy));
            assert_eq!(worst(&pods(after, policy), &before).is_some(), is_broken);
        }
    }
}
