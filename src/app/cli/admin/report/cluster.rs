//! The cluster's status, without the messages of applications.

use super::source::{Host, ReadError, with_timeout};
use coracle_diagnosis::cluster::{ClusterStatus, ask};
use coracle_kubectl::print::table::render;
use coracle_verbs::status;

pub fn describe(host: &Host) -> Result<String, ReadError> {
    with_timeout(async {
        let session = host.client.connect().map_err(|_| ReadError::Kubeconfig)?;
        // Unlike `coracle status`, this makes no trial write.
        let status = ask(&session.client, false).await.map_err(Box::new)?;
        Ok(summary(&status))
    })
}

/// The texts of a problem may quote a pod's log or command, so only its code and object are shown.
pub fn summary(status: &ClusterStatus) -> String {
    let nodes = render(&status::rows(&status.nodes, true), &mut Vec::new());
    let pods = status.pods;
    let head = format!(
        "{nodes}Pods: {} running, {} pending, {} failed\n{}\n",
        pods.running,
        pods.pending,
        pods.failed,
        status::headline(status),
    );

    let problems = status.problems.iter().map(|problem| {
        let object = problem.object.as_ref().map(ToString::to_string);
        format!(
            "  {:?}: {} {}\n",
            problem.severity,
            problem.code,
            object.unwrap_or_default()
        )
    });
    let in_progress = status
        .in_progress
        .iter()
        .map(|progress| format!("  In progress: {}\n", progress.object));
    let versions = status.nodes.iter().map(|node| {
        format!(
            "{} runs {} {}\n",
            node.name, node.version, node.architecture
        )
    });
    std::iter::once(head)
        .chain(problems)
        .chain(in_progress)
        .chain(versions)
        .collect()
}
