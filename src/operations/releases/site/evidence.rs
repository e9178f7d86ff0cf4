//! Keeps the last lines of the containers that fail a trial, because its rollback deletes their logs.
//!
//! Logs may quote secrets. So the lines are stored in the Secret with the site's state, and are in no status or report.

use super::error::SiteError;
use super::judge::{Baseline, Observation};
use super::pod_causes::{has_crashed, statuses};
use super::store::Stored;
use coracle_channel::evidence::{Evidence, LogTail};
use coracle_client::{Client, ClientError, object_path, read_body};
use coracle_diagnosis::problem::ObjectName;
use coracle_object::json_fields::{boolean, present, text};
use serde_json::Value;
use std::time::Duration;
use tokio::time::timeout;

const CONTAINERS_MAX: usize = 3;
const LINES_MAX: usize = 20;
const LINE_CHARS_MAX: usize = 300;
const READ_BYTES_MAX: usize = 1 << 20;
/// A node that does not answer must not hold up the trial.
const READ_TIMEOUT: Duration = Duration::from_secs(3);

/// The container whose log is the most likely to explain a workload's failure.
#[derive(Debug, Clone)]
pub struct Suspect {
    pod: String,
    container: String,
    has_crashed: bool,
    /// The crash was in the run before the present one.
    is_previous: bool,
}

impl Suspect {
    /// Prefers a crashed container to an unready one, and that to any that runs.
    pub fn among<'a>(pods: impl IntoIterator<Item = &'a Value>) -> Option<Suspect> {
        let (pod, status) = pods
            .into_iter()
            .filter(|pod| !present(pod, "/metadata/deletionTimestamp"))
            .flat_map(|pod| statuses(pod).map(move |status| (pod, status)))
            .filter(|(_, status)| {
                !present(status, "/state/waiting") || present(status, "/lastState/terminated")
            })
            .max_by_key(|(_, status)| (has_crashed(status), !boolean(status, "/ready")))?;

        Some(Suspect {
            pod: text(pod, "/metadata/name").to_owned(),
            container: text(status, "/name").to_owned(),
            has_crashed: has_crashed(status),
            is_previous: has_crashed(status) && present(status, "/state/running"),
        })
    }

    async fn read(&self, client: &Client, namespace: &str) -> Result<Vec<String>, ClientError> {
        let path = format!(
            "{}?container={}&previous={}&tailLines={LINES_MAX}&limitBytes={READ_BYTES_MAX}",
            object_path(
                "",
                "v1",
                "pods",
                Some(namespace),
                Some(&self.pod),
                Some("log")
            ),
            self.container,
            self.is_previous
        );
        let request = http::Request::get(path)
            .body(Default::default())
            .map_err(|error| ClientError::Request(error.to_string()))?;
        let log = read_body(client.request(request).await?).await?;

        let shorten = |line: &str| line.chars().take(LINE_CHARS_MAX).collect();
        Ok(String::from_utf8_lossy(&log)
            .lines()
            .take(LINES_MAX)
            .map(shorten)
            .collect())
    }
}

/// Returns the evidence of the last rollback.
pub async fn load_evidence(client: &Client) -> Result<Evidence, SiteError> {
    Ok(Stored::load(client).await?.into_state().evidence)
}

/// Runs in each round of a trial, because a Job may delete its pods before it reports its failure.
pub async fn collect(
    evidence: &mut Evidence,
    client: &Client,
    seen: &Observation,
    baseline: &Baseline,
) {
    let is_failing = |workload: &ObjectName| {
        seen.faults
            .iter()
            .any(|fault| fault.object == *workload && baseline.blames_release(fault))
            || seen
                .workloads
                .get(workload)
                .is_some_and(|pods| pods.has_crashed)
    };
    evidence.logs.retain(|log| is_failing(&log.workload));

    let blamed = seen
        .faults
        .iter()
        .filter(|fault| baseline.blames_release(fault));
    let first =
        blamed.min_by_key(|fault| (!fault.is_final, !seen.workloads.contains_key(&fault.object)));
    evidence.object = first.map(|fault| fault.object.clone());

    let mut suspects: Vec<_> = seen
        .suspects
        .iter()
        .filter(|(workload, _)| is_failing(workload))
        .collect();
    suspects.sort_by_key(|(_, suspect)| !suspect.has_crashed);
    for (workload, suspect) in suspects.into_iter().take(CONTAINERS_MAX) {
        match timeout(READ_TIMEOUT, suspect.read(client, &workload.namespace)).await {
            Ok(Ok(lines)) => record(evidence, workload, suspect, lines),
            Ok(Err(error)) => tracing::debug!("cannot read the log of {workload}: {error}"),
            Err(_) => return tracing::debug!("the log of {workload} has not come in time"),
        }
    }
}

fn record(evidence: &mut Evidence, workload: &ObjectName, suspect: &Suspect, lines: Vec<String>) {
    if lines.is_empty() {
        return;
    }

    evidence.logs.retain(|log| log.workload != *workload);
    evidence.logs.push(LogTail {
        workload: workload.clone(),
        container: suspect.container.clone(),
        has_crashed: suspect.has_crashed,
        lines,
    });
    evidence.logs.sort_by_key(|log| !log.has_crashed);
    evidence.logs.truncate(CONTAINERS_MAX);
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_crash_explains_more_than_the_containers_beside_it() {
        let crash = json!({"terminated": {"exitCode": 1}});
        let running = json!({"running": {}});
        for (state, is_previous) in [(&crash, false), (&running, true)] {
            let pod = json!({"status": {"containerStatuses": [
                {"name": "crashed", "state": state, "lastState": crash},
                {"name": "unready", "state": running},
                {"name": "unstarted", "state": {"waiting": {}}},
            ]}});

            let suspect = Suspect::among([&pod]).unwrap();
            assert_eq!(suspect.container, "crashed");
            assert_eq!(suspect.is_previous, is_previous);
        }
    }
}
