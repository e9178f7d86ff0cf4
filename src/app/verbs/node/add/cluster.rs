//! What `node add` asks of the cluster's API: the servers to join, and whether the node is ready.

use anyhow::{Context, ensure};
use coracle_client::{Client, ListParams, optional};
use coracle_object::json_fields::text;
use coracle_records::node::{is_ready, is_server};
use k8s_openapi::api::core::v1::Node;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// A board that is switched off refuses no connection.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Each server knows all others.
const SERVERS_MAX: usize = 3;

/// The addresses by which a new node reaches the cluster. That of the kubeconfig may work only on this computer.
pub async fn server_addresses(client: &Client) -> Result<Vec<String>, anyhow::Error> {
    let asking = client.send_value(http::Method::GET, "/version", None);
    let version = timeout(REQUEST_TIMEOUT, asking)
        .await
        .context("it does not answer")??;
    let version = text(&version, "/gitVersion");
    ensure!(
        version.contains("+coracle"),
        "it is not Coracle, but Kubernetes {version}"
    );

    let (nodes, _) = client.list::<Node>(None, &ListParams::default()).await?;
    let addresses = addresses_to_join(nodes);
    ensure!(!addresses.is_empty(), "it lists no server's address");
    Ok(addresses)
}

fn addresses_to_join(mut nodes: Vec<Node>) -> Vec<String> {
    nodes.retain(is_server);
    nodes.sort_by_key(|node| !is_ready(node));

    let address = |node: Node| {
        let mut addresses = node.status?.addresses?.into_iter();
        Some(addresses.find(|entry| entry.type_ == "InternalIP")?.address)
    };
    let addresses = nodes.into_iter().filter_map(address);
    addresses.take(SERVERS_MAX).collect()
}

/// The boot of the board that a Node must report. Its status from any other says nothing about the present.
#[derive(Debug, Clone, Copy)]
pub enum Boot<'a> {
    This(&'a str),
    After(&'a str),
}

/// Why a node is not ready yet.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum Delay {
    #[error("the API server does not answer")]
    NoAnswer,
    #[error("the cluster has no node of this name")]
    Unregistered,
    #[error("the node has not reported since the board's start")]
    OtherBoot,
    #[error("the node is not ready: {0}")]
    NotReady(String),
}

fn delay(node: Option<&Node>, boot: Boot<'_>) -> Option<Delay> {
    let Some(node) = node else {
        return Some(Delay::Unregistered);
    };

    let status = node.status.as_ref();
    let info = status.and_then(|status| status.node_info.as_ref());
    let is_current = info.is_some_and(|info| match boot {
        Boot::This(id) => info.boot_id == id,
        Boot::After(id) => info.boot_id != id,
    });
    if !is_current {
        return Some(Delay::OtherBoot);
    }

    let conditions = status.and_then(|status| status.conditions.as_ref());
    let ready = conditions
        .into_iter()
        .flatten()
        .find(|condition| condition.type_ == "Ready");
    let message = ready.and_then(|condition| condition.message.clone());
    let message = message.filter(|message| !message.is_empty());
    let message = message.unwrap_or_else(|| "it is still starting".to_owned());
    (!is_ready(node)).then_some(Delay::NotReady(message))
}

/// Prints each new reason for a delay.
pub async fn await_ready(
    client: &Client,
    name: &str,
    boot: Boot<'_>,
    limit: Duration,
) -> Result<(), anyhow::Error> {
    let start = Instant::now();
    let mut shown = None;
    loop {
        let answer = timeout(REQUEST_TIMEOUT, client.get::<Node>(None, name)).await;
        let (reason, detail) = match answer.map(optional) {
            Ok(Ok(node)) => match delay(node.as_ref(), boot) {
                Some(reason) => (reason, String::new()),
                None => return Ok(()),
            },
            Ok(Err(error)) if error.is_transient() => (Delay::NoAnswer, format!(" ({error})")),
            Ok(Err(error)) => return Err(error.into()),
            Err(_) => (Delay::NoAnswer, String::new()),
        };

        ensure!(start.elapsed() < limit, "{reason}{detail}");
        if shown.as_ref() != Some(&reason) {
            eprintln!("  so far, {reason}");
            shown = Some(reason);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coracle_records::node::SERVER_LABEL;
    use serde_json::json;

    fn node(label: &str, address: &str, ready: &str) -> Node {
        let node = json!({
            "metadata": {"labels": {label: ""}},
            "status": {
                "addresses": [{"type": "Hostname", "address": "pi"}, {"type": "InternalIP", "address": address}],
                "conditions": [{"type": "Ready", "status": ready, "message": "no network"}],
                "nodeInfo": {"bootID": "first"},
            },
        });
        serde_json::from_value(node).unwrap()
    }

    #[test]
    fn ready_servers_are_asked_first() {
        let nodes = vec![
            node("agent", "10.0.0.1", "True"),
            node(SERVER_LABEL, "10.0.0.2", "Unknown"),
            node(SERVER_LABEL, "10.0.0.3", "True"),
        ];
        assert_eq!(addresses_to_join(nodes), ["10.0.0.3", "10.0.0.2"]);
    }

    #[test]
    fn a_status_from_another_boot_does_not_count() {
        let (ready, broken) = (node("a", "", "True"), node("a", "", "False"));
        let not_ready = Delay::NotReady("no network".to_owned());

        for (node, boot, expected) in [
            (Some(&ready), Boot::This("first"), None),
            (Some(&ready), Boot::After("earlier"), None),
            (Some(&ready), Boot::After("first"), Some(Delay::OtherBoot)),
            (Some(&ready), Boot::This("second"), Some(Delay::OtherBoot)),
            (Some(&broken), Boot::This("first"), Some(not_ready)),
            (None, Boot::This("first"), Some(Delay::Unregistered)),
        ] {
            assert_eq!(delay(node, boot), expected, "{boot:?}");
        }
    }
}
