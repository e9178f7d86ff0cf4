//! Reads the facts about a pod from the API. Only the pod must be readable; other objects may be unknown.

pub(crate) mod heartbeat;

use crate::pod::compose::project_of;
use crate::pod::pod_facts::{Lookup, PodFacts, Reference, ReferenceKind};
use crate::pod::storage;
use crate::problem::workload_of;
use coracle_client::{Client, ClientError, object_path};
use coracle_object::json_fields::{boolean, list, present, text};
use http::Method;
use serde_json::Value;

/// Objects per request, so that thousands of pods are never in memory at once.
const PAGE: &str = "250";
/// A limit on the requests for one pod.
const REFERENCES_MAX: usize = 64;
/// Pods among which a predecessor is looked for.
const CANDIDATES_MAX: usize = 250;

pub async fn gather(client: &Client, namespace: &str, name: &str) -> Result<PodFacts, ClientError> {
    let path = object_path("", "v1", "pods", Some(namespace), Some(name), None);
    let pod = fetch(client, &path, &[]).await?;
    let uid = text(&pod, "/metadata/uid");
    let node = text(&pod, "/spec/nodeName");
    let mut facts = PodFacts {
        events: events(
            client,
            namespace,
            &format!("involvedObject.name={name},involvedObject.uid={uid}"),
        )
        .await,
        now: coracle_object::clock::now().as_second(),
        ..PodFacts::default()
    };
    if node.is_empty() {
        let path = object_path("", "v1", "nodes", None, None, None);
        facts.nodes = fetch(client, &path, &[]).await.ok().map(items);
        facts.predecessor = predecessor(client, &pod).await;
    } else {
        facts.node = Some(
            lookup(
                client,
                &object_path("", "v1", "nodes", None, Some(node), None),
            )
            .await,
        );
    }
    if let Some(Lookup::Found(node)) = &mut facts.node {
        crate::gather::heartbeat::add_to(client, std::slice::from_mut(node)).await;
    }
    for mut reference in references(&pod) {
        let namespace = match reference.kind {
            ReferenceKind::Claim => coracle_object::storage::claim_namespace_of(&pod),
            _ => namespace,
        };
        let path = object_path(
            "",
            "v1",
            reference.kind.plural(),
            Some(namespace),
            Some(&reference.name),
            None,
        );
        reference.found = lookup(client, &path).await;
        let unbound = matches!(&reference.found, Lookup::Found(claim) if text(claim, "/status/phase") != "Bound");
        if reference.kind == ReferenceKind::Claim && unbound {
            let about = format!(
                "involvedObject.kind=PersistentVolumeClaim,involvedObject.name={}",
                reference.name
            );
            reference.events = events(client, namespace, &about).await;
        }
        if let Lookup::Found(claim) = &reference.found
            && reference.kind == ReferenceKind::Claim
        {
            reference.volume_nodes = volume_nodes(client, claim).await;
        }
        facts.references.push(reference);
    }
    facts.pod = pod;
    Ok(facts)
}

async fn predecessor(client: &Client, pod: &Value) -> Option<Value> {
    let workload = Some(workload_of(pod)).filter(|workload| workload.kind == "Deployment")?;
    let hash = text(pod, "/metadata/labels/pod-template-hash");
    let query = [
        (
            "labelSelector",
            format!("pod-template-hash,pod-template-hash!={hash}"),
        ),
        ("fieldSelector", "status.phase=Running".to_owned()),
        ("limit", CANDIDATES_MAX.to_string()),
    ];

    let path = object_path("", "v1", "pods", Some(&workload.namespace), None, None);
    let mut others = items(fetch(client, &path, &query).await.ok()?).into_iter();
    others.find(|other| workload_of(other) == workload)
}

/// GETs JSON.
pub async fn fetch(
    client: &Client,
    path: &str,
    query: &[(&str, String)],
) -> Result<Value, ClientError> {
    let mut uri = path.to_owned();
    if !query.is_empty() {
        let mut encoder = form_urlencoded::Serializer::new(String::new());
        let separator = if path.contains('?') { '&' } else { '?' };
        uri = format!("{uri}{separator}{}", encoder.extend_pairs(query).finish());
    }
    client.send_value(Method::GET, &uri, None).await
}

/// Passes each object of a collection to `take`.
pub async fn each(
    client: &Client,
    path: &str,
    take: &mut (dyn FnMut(Value) + Send),
) -> Result<(), ClientError> {
    let mut query = vec![("limit", PAGE.to_owned())];
    loop {
        let page = fetch(client, path, &query).await?;
        let after = text(&page, "/metadata/continue").to_owned();
        items(page).into_iter().for_each(&mut *take);
        if after.is_empty() {
            return Ok(());
        }
        query = vec![("limit", PAGE.to_owned()), ("continue", after)];
    }
}

/// The items of a list; empty if the answer is not a list.
pub fn items(mut list: Value) -> Vec<Value> {
    match list.get_mut("items").map(Value::take) {
        Some(Value::Array(items)) => items,
        _ => Vec::new(),
    }
}

pub async fn events(client: &Client, namespace: &str, selector: &str) -> Vec<Value> {
    let path = object_path("", "v1", "events", Some(namespace), None, None);
    fetch(client, &path, &[("fieldSelector", selector.to_owned())])
        .await
        .map_or_default(items)
}

/// The volume of a claim, if it is replicated.
pub async fn replicated_volume(
    client: &Client,
    claim: &Value,
) -> Result<Option<Value>, ClientError> {
    let provisioner = claim
        .pointer("/metadata/annotations")
        .and_then(|all| all.get(coracle_object::storage::STORAGE_PROVISIONER));
    let is_replicated = provisioner.is_some_and(|name| name == coracle_replication::DRIVER)
        || text(claim, "/spec/storageClassName") == coracle_replication::CLASS;
    if !is_replicated || text(claim, "/status/phase") != "Bound" {
        return Ok(None);
    }
    let path = object_path(
        "",
        "v1",
        "persistentvolumes",
        None,
        Some(text(claim, "/spec/volumeName")),
        None,
    );
    Ok(Some(fetch(client, &path, &[]).await?)
        .filter(crate::claims::replicated_volume::is_replicated))
}

/// Nodes that can reach a claim's volume; empty if any node can or if it is unknown.
pub(crate) async fn volume_nodes(client: &Client, claim: &Value) -> Vec<String> {
    let name = text(claim, "/spec/volumeName");
    if name.is_empty() {
        return Vec::new();
    }
    let path = object_path("", "v1", "persistentvolumes", None, Some(name), None);
    let volume = fetch(client, &path, &[]).await.unwrap_or_default();
    storage::nodes_of_volume(&volume)
}

async fn lookup(client: &Client, path: &str) -> Lookup {
    match fetch(client, path, &[]).await {
        Ok(object) => Lookup::Found(object),
        Err(cause) if cause.is_not_found() => Lookup::Missing,
        Err(_) => Lookup::Unknown,
    }
}

/// The kubelet skips other volumes, but the scheduler still needs their claims.
fn is_used(pod: &Value, volume: &str) -> bool {
    let mut mounts = [
        "/spec/initContainers",
        "/spec/containers",
        "/spec/ephemeralContainers",
    ]
    .into_iter()
    .flat_map(|group| list(pod, group))
    .flat_map(|container| list(container, "/volumeMounts"));
    // The node copies a Compose service's files from volumes without a mount.
    mounts.any(|mount| text(mount, "/name") == volume) || project_of(pod).is_some()
}

/// Every object that the pod needs or can use, without duplicates.
pub fn references(pod: &Value) -> Vec<Reference> {
    let mut found: Vec<Reference> = Vec::new();
    let mut add = |kind: ReferenceKind, name: &str, optional: bool, keys: Vec<String>| {
        if name.is_empty() {
            return;
        }
        let existing = found
            .iter_mut()
            .find(|known| known.kind == kind && known.name == name);
        if let Some(known) = existing {
            known.optional &= optional;
            if !optional {
                known.keys.extend(keys);
            }
        } else if found.len() < REFERENCES_MAX {
            found.push(Reference {
                kind,
                name: name.to_owned(),
                optional,
                keys: if optional { Vec::new() } else { keys },
                found: Lookup::Unknown,
                events: Vec::new(),
                volume_nodes: Vec::new(),
            });
        }
    };
    let keys = |source: &Value| -> Vec<String> {
        list(source, "/items")
            .iter()
            .map(|item| text(item, "/key").to_owned())
            .collect()
    };
    for secret in list(pod, "/spec/imagePullSecrets") {
        add(
            ReferenceKind::PullSecret,
            text(secret, "/name"),
            false,
            Vec::new(),
        );
    }
    for volume in list(pod, "/spec/volumes") {
        add(
            ReferenceKind::Claim,
            text(volume, "/persistentVolumeClaim/claimName"),
            false,
            Vec::new(),
        );
        if present(volume, "/ephemeral") {
            let name = format!("{}-{}", text(pod, "/metadata/name"), text(volume, "/name"));
            add(ReferenceKind::Claim, &name, false, Vec::new());
        }
        if !is_used(pod, text(volume, "/name")) {
            continue;
        }
        for source in std::iter::once(volume).chain(list(volume, "/projected/sources")) {
            let (map, secret) = (&source["configMap"], &source["secret"]);
            add(
                ReferenceKind::ConfigMap,
                text(map, "/name"),
                boolean(map, "/optional"),
                keys(map),
            );
            let name = match text(secret, "/secretName") {
                "" => text(secret, "/name"),
                name => name,
            };
            add(
                ReferenceKind::Secret,
                name,
                boolean(secret, "/optional"),
                keys(secret),
            );
        }
    }
    for container in ["/spec/initContainers", "/spec/containers"]
        .iter()
        .flat_map(|group| list(pod, group))
    {
        for source in list(container, "/envFrom") {
            for (kind, field) in [
                (ReferenceKind::ConfigMap, "configMapRef"),
                (ReferenceKind::Secret, "secretRef"),
            ] {
                add(
                    kind,
                    text(&source[field], "/name"),
                    boolean(&source[field], "/optional"),
                    Vec::new(),
                );
            }
        }
        for variable in list(container, "/env") {
            for (kind, field) in [
                (ReferenceKind::ConfigMap, "configMapKeyRef"),
                (ReferenceKind::Secret, "secretKeyRef"),
            ] {
                let Some(source) = variable.get("valueFrom").and_then(|from| from.get(field))
                else {
                    continue;
                };
                let key = vec![text(source, "/key").to_owned()];
                add(
                    kind,
                    text(source, "/name"),
                    boolean(source, "/optional"),
                    key,
                );
            }
        }
    }
    found
}
