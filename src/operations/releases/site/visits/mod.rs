//! Asks what a customer would: a published port or route that answered before a release must answer after it.

mod entrances;

use super::Site;
use super::gateway_routes::route_kind;
use super::judge::{Fault, UNANSWERED};
use super::observe::{pods_of, selected_pods};
use coracle_channel::pod_specs::{containers, template};
use coracle_client::ClientError;
use coracle_ingress::is_failure;
use coracle_manifests::manifest::{ObjectId, RELEASE};
use coracle_manifests::objects::Objects;
use coracle_object::json_fields::{integer, list, present, text};
use entrances::{Entrance, Way};
use futures::StreamExt;
use http::StatusCode;
use serde_json::Value;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// The first request to a program on a slow board may take long.
const TIMEOUT: Duration = Duration::from_secs(20);
const CONCURRENT_MAX: usize = 16;
/// A project may publish ranges of ports.
const ENTRANCES_MAX: usize = 128;

/// The entrances that have answered, and whether by HTTP.
pub type Answered = BTreeMap<String, bool>;

pub async fn before(site: &Site, objects: &[ObjectId]) -> Result<Answered, ClientError> {
    let mut all = find(site, objects).await?;
    all.truncate(ENTRANCES_MAX);
    let results = visit_all(site, all).await;

    let mut answered = Answered::new();
    for (entrance, _) in results
        .iter()
        .filter(|(_, result)| matches!(result, Some(Ok(()))))
    {
        let is_http = !matches!(entrance.way, Way::Port { is_http: false, .. });
        answered.insert(entrance.name.clone(), is_http);
    }
    for (entrance, _) in results
        .iter()
        .filter(|(_, result)| matches!(result, Some(Err(_))))
    {
        answered.remove(&entrance.name);
    }
    Ok(answered)
}

/// Visits those of `expected` that the objects still declare. Returns the ones that fail.
pub async fn after(
    site: &Site,
    objects: &[ObjectId],
    expected: &Answered,
) -> Result<(Answered, Vec<Fault>), ClientError> {
    if expected.is_empty() {
        return Ok(Default::default());
    }
    let mut all = find(site, objects).await?;
    all.retain_mut(|entrance| {
        let was_http = expected.get(&entrance.name);
        if let Way::Port { is_http, .. } = &mut entrance.way {
            *is_http &= was_http == Some(&true);
        }
        was_http.is_some()
    });

    let (mut failing, mut faults) = (Answered::new(), Vec::new());
    for (Entrance { name, object, .. }, result) in visit_all(site, all).await {
        if let Some(Err(why)) = result {
            faults.push(Fault {
                subject: Some(UNANSWERED.to_owned()),
                ..Fault::new(object, format!("{name} has worked before, but now {why}"))
            });
            failing.extend(
                expected
                    .get(&name)
                    .map(|was_http| (name.clone(), *was_http)),
            );
        }
    }
    Ok((failing, faults))
}

async fn find(site: &Site, objects: &[ObjectId]) -> Result<Vec<Entrance>, ClientError> {
    let mut api = Objects::new(&site.client, RELEASE);
    let mut found = Vec::new();
    for id in objects {
        let may_publish = matches!(
            id.kind.as_str(),
            "Service" | "Ingress" | "Deployment" | "StatefulSet" | "DaemonSet" | "Pod"
        );
        if !may_publish && route_kind(id).is_none() {
            continue;
        }
        let Some(live) = api.get(id).await? else {
            continue;
        };

        if let Some(kind) = route_kind(id) {
            found.extend(entrances::of_gateway_route(kind, &live));
        } else if id.kind == "Ingress" {
            found.extend(entrances::of_ingress(&live));
        } else if matches!(text(&live, "/spec/type"), "LoadBalancer" | "NodePort")
            && present(&live, "/spec/selector")
        {
            let pods = selected_pods(&site.client, &live).await?;
            found.extend(entrances::of_service(&live, &running(pods)));
        } else if has_host_port(&live) {
            let pods = running(pods_of(&site.client, &id.kind, &live).await?);
            found.extend(
                pods.first()
                    .into_iter()
                    .flat_map(|pod| entrances::of_pod(&live, pod)),
            );
        }
    }
    Ok(found)
}

fn has_host_port(workload: &Value) -> bool {
    let mut ports = template(workload)
        .into_iter()
        .flat_map(containers)
        .flat_map(|container| list(container, "/ports"));
    ports.any(|port| integer(port, "/hostPort") > 0)
}

fn running(mut pods: Vec<Value>) -> Vec<Value> {
    pods.retain(|pod| {
        text(pod, "/status/phase") == "Running" && !present(pod, "/metadata/deletionTimestamp")
    });
    pods
}

/// The error is a clause. `None`: it cannot be judged from this node.
type Visit = Option<Result<(), String>>;

async fn visit_all(site: &Site, entrances: Vec<Entrance>) -> Vec<(Entrance, Visit)> {
    // One trial covers all hosts of a route of Gateway API.
    let groups = entrances.chunk_by(|one, next| one.way == next.way);
    let groups: Vec<Vec<Entrance>> = groups.map(<[Entrance]>::to_vec).collect();
    let visits = groups.into_iter().map(|group| async {
        let way = group.first().map(|entrance| &entrance.way);
        let visit =
            tokio::time::timeout(TIMEOUT, Box::pin(async { visit(site, way?).await })).await;
        let late = |_| {
            Some(Err(format!(
                "it does not answer within {} s",
                TIMEOUT.as_secs()
            )))
        };
        let visit = visit.unwrap_or_else(late);
        futures::stream::iter(group.into_iter().map(move |one| (one, visit.clone())))
    });
    futures::stream::iter(visits)
        .buffered(CONCURRENT_MAX)
        .flatten()
        .collect()
        .await
}

async fn visit(site: &Site, way: &Way) -> Visit {
    match way {
        Way::Route { host, path } => site.routes.try_route(host, path).await,
        Way::GatewayRoute { namespace, owner } => {
            site.routes.try_gateway_route(namespace, owner).await
        }
        Way::Port { address, is_http } => Some(match request(*address, *is_http).await {
            Ok(Some(status)) if is_failure(status) => Err(format!("it answers {status}")),
            Ok(_) => Ok(()),
            Err(error) => Err(format!("it gives no answer: {error}")),
        }),
    }
}

/// Connects, and with `is_http` returns the status of `GET /`.
async fn request(address: SocketAddr, is_http: bool) -> io::Result<Option<StatusCode>> {
    let mut stream = TcpStream::connect(address).await?;
    if !is_http {
        return Ok(None);
    }

    let head = "GET / HTTP/1.1\r\nHost: localhost\r\nUser-Agent: coracle-release-trial\r\nConnection: close\r\n\r\n";
    stream.write_all(head.as_bytes()).await?;
    let mut line = *b"HTTP/1.1 200";
    stream.read_exact(&mut line).await?;
    let code = line
        .strip_prefix(b"HTTP/")
        .and_then(|rest| rest.last_chunk::<3>());
    let status = code.and_then(|code| StatusCode::from_bytes(code).ok());
    status
        .map(Some)
        .ok_or_else(|| io::Error::other("it does not speak HTTP"))
}
