//! `coracle node remove --stolen`: replaces the cluster's certificate authority after a server was stolen, because its
//! key is on the stolen disk.

use coracle_client::ClientError;
use coracle_kubectl::connect::Session;
use http::Method;
use serde_json::Value;
use std::time::{Duration, Instant};

const CERTIFICATES: &str = "/coracle/certificates";
/// Nodes adopt a new authority at once when notified, and otherwise check once a minute.
const NODES_TIMEOUT: Duration = Duration::from_mins(2);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Replaces the authority. After an error the old one is still trusted.
pub async fn replace_authority(session: &Session) -> Result<(), ClientError> {
    let post = |action: &'static str| async move {
        let path = format!("{CERTIFICATES}/{action}");
        session.client.send_value(Method::POST, &path, None).await
    };
    match post("rotate").await {
        // A rotation was already running: the thief also has the key that it created.
        Err(error) if error.code() == Some(400) => {
            wait_for_nodes(session).await?;
            post("finish").await?;
            post("rotate").await?;
        }
        rotated => {
            rotated?;
        }
    }
    wait_for_nodes(session).await?;
    post("finish").await.map(drop)
}

/// Waits until all nodes use the new authority, at most `NODES_TIMEOUT`.
async fn wait_for_nodes(session: &Session) -> Result<(), ClientError> {
    let session = session.with_retries(Some(NODES_TIMEOUT));
    let started = Instant::now();
    while started.elapsed() < NODES_TIMEOUT {
        let path = CERTIFICATES;
        let certificates = session.client.send_value(Method::GET, path, None).await?;
        if all_nodes_current(&certificates) {
            break;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Whether all nodes use the new authority. The old one is listed as trusted only after the answering server has
/// switched.
fn all_nodes_current(certificates: &Value) -> bool {
    let items: Vec<&Value> = certificates["items"]
        .as_array()
        .into_iter()
        .flatten()
        .collect();
    let mut nodes = items.iter().filter(|item| item["kind"] == "node");
    items.iter().any(|item| item["state"] == "trusted")
        && nodes.all(|node| node["state"] == "current")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn waits_for_offline_nodes() {
        let shown = |state: &str| {
            json!({"items": [
                {"kind": "authority", "state": "signs"}, {"kind": "authority", "state": "trusted"},
                {"kind": "node", "state": "current"}, {"kind": "node", "state": state},
            ]})
        };
        let mut early = shown("current");
        early["items"][1] = json!(null);
        assert!(!all_nodes_current(&early));
        assert!(all_nodes_current(&shown("current")));
        assert!(!all_nodes_current(&shown("by the previous authority")));
        assert!(!all_nodes_current(&shown("not reached")));
    }
}
