//! Asks a project's node whether it could start the changed services.

use crate::manifest::ObjectId;
use crate::objects::{JSON, ObjectError};
use coracle_client::{Client, ClientError, encode_segment};
use coracle_compose::plan::Survey;
use coracle_compose::plan::node_check::{
    depends_on_node, has_feature, needs_feature, outdated_server,
};
use coracle_object::json_fields::{Fields, list, text};
use coracle_records::compose::{CHECK_PATH, NodeCheck};
use http::Method;
use serde_json::Value;
use std::time::Duration;

/// The node answers from memory. A silent one must still get its change.
const TIMEOUT: Duration = Duration::from_secs(10);
/// A new project may run on any node. So many are asked until one approves.
const CANDIDATES_MAX: usize = 8;

#[derive(Default)]
pub(super) struct Findings {
    pub refused: Vec<ObjectError>,
    pub warnings: Vec<String>,
}

#[derive(Debug, thiserror::Error)]
enum NoAnswer {
    #[error("no node of the project is ready")]
    NotReady,
    #[error("node {0} needs an upgrade for that")]
    Outdated(String),
    #[error("node {0} does not answer")]
    Timeout(String),
    #[error(transparent)]
    Failed(#[from] ClientError),
}

pub(super) async fn check(client: &Client, survey: &Survey) -> Result<Findings, ClientError> {
    let mut findings = Findings::default();
    let changed = survey.changed_deployments();
    let deployments: Vec<&Value> = changed.filter(|one| depends_on_node(one)).collect();
    if deployments.is_empty() {
        return Ok(findings);
    }

    let unchecked =
        |why: NoAnswer| format!("the node has not checked the new settings beforehand: {why}");
    let nodes = match client.send_value(Method::GET, "/api/v1/nodes", None).await {
        Err(error) if error.code() == Some(403) => {
            findings.warnings.push(unchecked(error.into()));
            return Ok(findings);
        }
        listed => listed?,
    };

    for deployment in deployments {
        match refusal(client, survey, deployment, list(&nodes, "/items")).await {
            Ok(None) => {}
            // The cause, such as an unplugged device, can be removed without another change.
            Ok(Some(why)) => findings
                .refused
                .push(ObjectError::waiting(&ObjectId::of(deployment), &why)),
            Err(why @ NoAnswer::Timeout(_)) => {
                findings.warnings.push(unchecked(why));
                break;
            }
            Err(why) => findings.warnings.push(unchecked(why)),
        }
    }
    findings.warnings.dedup();
    Ok(findings)
}

/// `None`: one of the candidates approves.
async fn refusal(
    client: &Client,
    survey: &Survey,
    deployment: &Value,
    nodes: &[Value],
) -> Result<Option<String>, NoAnswer> {
    let needs_feature = needs_feature(deployment);
    if let Some(server) = outdated_server(nodes).filter(|_| needs_feature) {
        return Ok(Some(too_old(server)));
    }

    let mut result = Err(NoAnswer::NotReady);
    for node in survey
        .candidates(deployment, nodes)
        .into_iter()
        .take(CANDIDATES_MAX)
    {
        let name = text(node, "/metadata/name");
        result = if has_feature(node) {
            let Some(why) = ask(client, name, deployment).await?.refusal else {
                return Ok(None);
            };
            Ok(Some(format!("node {name} cannot start it: {why}")))
        } else if needs_feature {
            Ok(Some(too_old(node)))
        } else {
            return Err(NoAnswer::Outdated(name.to_owned()));
        };
    }
    result
}

fn too_old(node: &Value) -> String {
    format!(
        "node {} runs a Coracle that cannot obey all of its settings; upgrade the node first",
        text(node, "/metadata/name")
    )
}

async fn ask(client: &Client, node: &str, deployment: &Value) -> Result<NodeCheck, NoAnswer> {
    let path = format!("/api/v1/nodes/{}/proxy{CHECK_PATH}", encode_segment(node));
    let pod = deployment.field(["spec", "template"]);
    let asking = client.send_value(Method::POST, &path, Some((JSON, pod)));
    let answer = tokio::time::timeout(TIMEOUT, asking).await;
    let answer = answer.map_err(|_| NoAnswer::Timeout(node.to_owned()))??;
    serde_json::from_value(answer).map_err(|error| ClientError::Decode(error.to_string()).into())
}
