//! The cluster's state and load in the first line of the screen.

use coracle_client::Client;
use coracle_diagnosis::cluster::{ClusterStatus, ask};
use std::sync::mpsc::SyncSender;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(10);

/// Runs until `lines` is closed.
pub async fn run(client: Client, lines: SyncSender<String>) {
    loop {
        let line = ask(&client, false)
            .await
            .map_or_else(|_| "status unknown".to_owned(), |status| line(&status));
        if let Err(std::sync::mpsc::TrySendError::Disconnected(_)) = lines.try_send(line) {
            return;
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

fn line(status: &ClusterStatus) -> String {
    let loads = || status.nodes.iter().map(|node| &node.load);
    let cpu = loads()
        .filter_map(|load| load.cpu_percent)
        .max()
        .map(|busiest| format!("CPU {busiest}%"));
    let memory = loads().filter_map(|load| {
        load.memory_used_bytes?
            .saturating_mul(100)
            .checked_div(load.memory_bytes?)
    });
    let memory = memory.max().map(|fullest| format!("memory {fullest}%"));
    let nodes = format!(
        "{}/{} nodes",
        status.nodes.iter().filter(|node| node.ready).count(),
        status.nodes.len()
    );
    let verdict = match (status.urgent().count(), status.problems.len()) {
        (0, 0) => "well".to_owned(),
        (0, count) => format!("{count} to watch (:status)"),
        (count, _) => format!("{count} TO ACT ON (:status)"),
    };
    [Some(nodes), cpu, memory, Some(verdict)]
        .into_iter()
        .flatten()
        .collect::<Vec<_>>()
        .join("  ")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn the_busiest_node_and_the_urgent_problems_are_shown() {
        let nodes = json!([{"ready": true, "cpuPercent": 7, "memoryUsedBytes": 1, "memoryBytes": 4}, {"cpuPercent": 90}]);
        let status = json!({"nodes": nodes, "problems": [{"severity": "act", "title": ""}, {"severity": "watch", "title": ""}]});
        assert_eq!(
            super::line(&serde_json::from_value(status).unwrap()),
            "1/2 nodes  CPU 90%  memory 25%  1 TO ACT ON (:status)"
        );
    }
}
