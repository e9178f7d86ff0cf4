//! What `why` adds about an Ingress, a route or a Gateway: its responses by status code, and certificates that browsers do not trust.

use crate::cluster::{certificate_secrets, observed_name, read_issuance};
use crate::gather::fetch;
use crate::problem::ObjectName;
use coracle_client::{Client, ClientError};
use coracle_ingress_rules::issuance::State;
use coracle_node_health::path_checks::Observation;
use coracle_object::json_fields::{Fields, list, text};
use coracle_records::annotations::RUNS_INGRESS;
use futures::future::join_all;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::Duration;

/// Longer than a node takes for its checks.
const TIMEOUT: Duration = Duration::from_secs(6);

/// Leaves out what the user may not read.
pub async fn notes(
    client: &Client,
    name: &ObjectName,
    object: &Value,
) -> Result<Vec<String>, ClientError> {
    if name.kind == "Gateway" {
        return certificate_notes(client, certificate_secrets(object)).await;
    }

    let mut notes = response_notes(client, name).await?;
    let secrets = list(object, "/spec/tls").iter();
    let secrets =
        secrets.map(|tls| ObjectName::new("Secret", &name.namespace, text(tls, "/secretName")));
    notes.extend(certificate_notes(client, secrets.collect()).await?);
    Ok(notes)
}

async fn response_notes(client: &Client, name: &ObjectName) -> Result<Vec<String>, ClientError> {
    let nodes = match fetch(client, "/api/v1/nodes", &[]).await {
        Err(error) if error.code() == Some(403) => Value::Null,
        nodes => nodes?,
    };
    let mut requests = Vec::new();
    for node in list(&nodes, "/items") {
        if node.field(["metadata", "annotations", RUNS_INGRESS]) == "true" {
            requests.push(responses(client, text(node, "/metadata/name"), name));
        }
    }
    Ok(join_all(requests).await.into_iter().flatten().collect())
}

async fn certificate_notes(
    client: &Client,
    secrets: BTreeSet<ObjectName>,
) -> Result<Vec<String>, ClientError> {
    let mut notes = Vec::new();
    let report = read_issuance(client).await?.unwrap_or_default();
    for ObjectName {
        namespace,
        name: secret,
        ..
    } in secrets
    {
        if let Some(entry) = report.secrets.get(&format!("{namespace}/{secret}"))
            && entry.state == State::Ready
            && !entry.reason.is_empty()
        {
            notes.push(format!(
                "Secret {secret}: {}. To change that, {}.",
                entry.reason, entry.advice
            ));
        }
    }
    Ok(notes)
}

async fn responses(client: &Client, node: &str, owner: &ObjectName) -> Option<String> {
    let path = format!("/api/v1/nodes/{node}/proxy/stats/board?paths=true");
    let report = match tokio::time::timeout(TIMEOUT, fetch(client, &path, &[])).await {
        Ok(Ok(report)) => report,
        Ok(Err(error)) if error.code() == Some(403) => return None,
        _ => return Some(format!("Responses on {node}: the node does not answer.")),
    };

    let id = format!("{}/{}", owner.namespace, observed_name(owner));
    let counts = list(&report, "/paths")
        .iter()
        .find_map(|path| match Observation::deserialize(path) {
            Ok(Observation::Responses { mut counts }) => counts.remove(&id),
            _ => None,
        })?;
    let counts: Vec<_> = counts
        .iter()
        .map(|(code, count)| format!("{count} with status {}", code.escape_debug()))
        .collect();
    Some(format!(
        "Responses on {node} since its start: {}.",
        counts.join(", ")
    ))
}
