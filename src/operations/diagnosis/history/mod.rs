//! Reads the nodes' history: a server asks the nodes, and a client asks a server.

mod exits;

pub use exits::{Exits, Kill, last_lines, quoted_lines};

use crate::gather::each;
use crate::problem::{self, Code, ObjectName, Severity, workload_of};
use coracle_client::{Client, ClientError, read_body};
use coracle_history::event::{Problem, ProblemState};
use coracle_history::query::{NodeQuery, Query};
use coracle_history::report::{Report, ReportBuilder};
use coracle_history::{NODE_PATH, PATH, Workload};
use coracle_object::conditions::has_condition;
use coracle_object::json_fields::{present, text};
use coracle_object::time::unix_seconds;
use futures::StreamExt;
use jiff::Timestamp;
use serde_json::Value;
use std::time::Duration;
use tokio::time::timeout;

/// All nodes of a site at once, so that dead ones cost one timeout together.
const CONCURRENT_NODES: usize = 64;
/// A month comes from 30 files on a card that may be busy, and over a poor link.
const NODE_TIMEOUT: Duration = Duration::from_secs(10);
const EVENTS_TIMEOUT: Duration = Duration::from_secs(3);
/// A node that is not ready may still answer, but most are off.
const UNREADY_TIMEOUT: Duration = Duration::from_secs(1);
const SERVER_LABEL: &str = "/metadata/labels/node-role.kubernetes.io~1control-plane";

/// Asks a server, with the rights of the client's user.
pub async fn ask(client: &Client, query: &Query) -> Result<Report, ClientError> {
    get(client, PATH, &query.parameters()).await
}

async fn get(client: &Client, path: &str, query: &[(&str, String)]) -> Result<Report, ClientError> {
    let invalid = |error: &dyn std::error::Error| ClientError::Decode(error.to_string());
    let query = form_urlencoded::Serializer::new(String::new())
        .extend_pairs(query)
        .finish();
    let mut request = http::Request::default();
    *request.uri_mut() =
        http::Uri::try_from(format!("{path}?{query}")).map_err(|it| invalid(&it))?;

    let bytes = read_body(client.request(request).await?).await?;
    // A namespace's month has megabytes, and a slow server has few workers.
    coracle_containment::block_in_place(|| serde_json::from_slice(&bytes))
        .map_err(|error| invalid(&error))
}

/// Merges the answers of the nodes. `None`: the selected node does not exist.
pub async fn ask_nodes(client: &Client, query: NodeQuery) -> Result<Option<Report>, ClientError> {
    // Servers have the problems of the other nodes.
    let wanted = query.selection.node.as_deref();
    let mut nodes = Vec::new();
    each(client, "/api/v1/nodes", &mut |node| {
        let name = text(&node, "/metadata/name");
        if wanted.is_none_or(|wanted| wanted == name) || present(&node, SERVER_LABEL) {
            nodes.push((name.to_owned(), has_condition(&node, "Ready")));
        }
    })
    .await?;
    if wanted.is_some_and(|wanted| !nodes.iter().any(|(name, _)| name == wanted)) {
        return Ok(None);
    }

    let parameters = [("query", serde_json::json!(query).to_string())];
    let limit = if query.has_usage {
        NODE_TIMEOUT
    } else {
        EVENTS_TIMEOUT
    };
    let requests = nodes.into_iter().map(|(node, is_ready)| {
        let limit = if is_ready { limit } else { UNREADY_TIMEOUT };
        let parameters = &parameters;
        async move {
            let path = format!("/api/v1/nodes/{node}/proxy{NODE_PATH}");
            let answer = timeout(limit, get(client, &path, parameters)).await;
            (node, answer.map_err(|_| limit))
        }
    });

    let mut report = ReportBuilder::new(query);
    let mut answers = futures::stream::iter(requests).buffer_unordered(CONCURRENT_NODES);
    while let Some((node, answer)) = answers.next().await {
        let reason = match answer {
            Ok(Ok(answer)) => {
                report.add_report(&node, answer);
                continue;
            }
            Ok(Err(error)) if error.is_not_found() => "its version keeps no history".to_owned(),
            Ok(Err(error)) => error.to_string(),
            Err(limit) => format!("it has not answered in {} s", limit.as_secs()),
        };
        report.add_missing(&node, reason);
    }
    let mut report = report.finish();
    report.drop_young_slot();
    Ok(Some(report))
}

/// The problems of a status as the history keeps them: without reasons, which quote programs. Kills are there already, as exits.
pub fn recorded_problems(problems: &[problem::Problem]) -> Vec<Problem> {
    let left_out = [
        Code::Unknown,
        Code::MoreProblems,
        Code::ContainerOutOfMemory,
    ];
    (problems.iter())
        .filter(|problem| !left_out.iter().any(|code| problem.code == *code))
        .map(|problem| Problem {
            code: problem.code.clone(),
            object: problem.object.as_ref().map(Workload::from),
            namespace_uid: None,
            subject: problem.subject.clone(),
            title: problem.title.clone(),
            is_urgent: problem.severity == Severity::Act,
            until: Timestamp::default(),
            state: ProblemState::Lasting,
            recurrences: 0,
        })
        .collect()
}

/// The name under which a pod, or the pods of a workload, are recorded.
pub fn recorded_workload(kind: &str, object: &Value) -> Workload {
    let name = text(object, "/metadata/name");
    let workload = if kind == "Pod" {
        Workload::from(&workload_of(object))
    } else {
        let hash = text(object, "/metadata/labels/pod-template-hash");
        let (kind, name) = coracle_object::pod::workload((kind, name), hash);
        Workload::new(kind, text(object, "/metadata/namespace"), name)
    };
    workload.into_recorded(
        name,
        unix_seconds(text(object, "/metadata/creationTimestamp")),
    )
}

impl From<&ObjectName> for Workload {
    fn from(object: &ObjectName) -> Workload {
        Workload::new(&object.kind, &object.namespace, &object.name)
    }
}

impl From<&Workload> for ObjectName {
    fn from(workload: &Workload) -> ObjectName {
        ObjectName::new(&workload.kind, &workload.namespace, &workload.name)
    }
}
