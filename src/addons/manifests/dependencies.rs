//! Keeps what a kept object needs while it still runs, and removes that when it is gone.
//!
//! Owner references cannot cross namespaces, so a ConfigMap records these objects, with a key for each entry.

use crate::kept::owners_of_data;
use crate::manifest::{COLLECTION, Manifest, ObjectId};
use crate::objects::{DEFINITION, JSON, ORIGIN, Objects};
use coracle_client::{Client, ClientError, ListParams, optional};
use coracle_object::data_holders::{is_data_kind, may_hold_data};
use coracle_object::json_fields::{Fields, FieldsMut, boolean, list, map, present, text};
use http::Method;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

const CONFIG_MAPS: &str = "/api/v1/namespaces/kube-system/configmaps";
const RECORD: &str = "coracle-kept-dependencies";

const WORKLOADS: [&str; 3] = ["DaemonSet", "Deployment", "StatefulSet"];
const BINDINGS: [&str; 2] = ["ClusterRoleBinding", "RoleBinding"];
/// These run nothing, and let nobody in.
const SUPPORT: [&str; 7] = [
    "ClusterRole",
    "ConfigMap",
    "NetworkPolicy",
    "PriorityClass",
    "Role",
    "Secret",
    "ServiceAccount",
];

#[derive(Debug, Default, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Held {
    running: BTreeSet<ObjectId>,
    needed: BTreeSet<ObjectId>,
}

/// Returns and records those of `leaving` that must stay, because a kept object that leaves with them may need them.
pub async fn hold(
    client: &Client,
    entry: &str,
    leaving: &[ObjectId],
) -> Result<BTreeSet<ObjectId>, ClientError> {
    if leaving.len() < 2 {
        return Ok(BTreeSet::new());
    }

    let metadata = client.clone().with_metadata_only();
    let (mut whole, mut brief) = (Objects::new(client, entry), Objects::new(&metadata, entry));
    let mut live = Vec::new();
    for id in leaving {
        let kind = id.kind.as_str();
        let needs_spec = WORKLOADS.contains(&kind) || BINDINGS.contains(&kind) || kind == "Service";
        let api = if needs_spec { &mut whole } else { &mut brief };
        let is_own = |object: &Value| object.field(["metadata", "annotations", ORIGIN]) == entry;
        if let Some(object) = api.get(id).await?.filter(is_own) {
            live.push((id.clone(), with_type(object, id)));
        }
    }

    let owners = owners_of_data(client).await?;
    let mut running = BTreeSet::new();
    for (id, object) in &live {
        let is_kept = may_hold_data(object) || owners.contains(text(object, "/metadata/uid"));
        if id.kind == DEFINITION {
            // An operator comes with its definitions, and its custom resources are often in another file.
            if let Some(definition) = whole.get(id).await? {
                running.extend(with_finalizers(&metadata, &definition).await?);
            }
        } else if is_kept && runs(id) {
            running.insert(id.clone());
        }
    }

    let needed = needed_by(&running, &live);
    if !needed.is_empty() {
        let mut record = Record::read(client).await?;
        let held = record.entries.entry(entry.to_owned()).or_default();
        held.running.extend(running);
        held.needed.extend(needed.clone());
        record.write(client).await?;
    }
    Ok(needed)
}

/// Removes what nothing needs any more, of the entries that `is_own` selects. Returns whether they still hold anything.
pub async fn sweep(client: &Client, is_own: fn(&str) -> bool) -> Result<bool, ClientError> {
    let mut record = Record::read(client).await?;
    if !record.entries.keys().any(|entry| is_own(entry)) {
        return Ok(false);
    }
    let listed = optional(
        client
            .list_at::<Manifest>(COLLECTION, &ListParams::default())
            .await,
    )?;
    let (manifests, _) = listed.unwrap_or_default();
    let lists = |manifest: &Manifest, id: &ObjectId| {
        manifest
            .status
            .objects
            .iter()
            .any(|known| known.is_same(id))
    };

    let before = record.entries.clone();
    for (entry, held) in &mut record.entries {
        // Until it is applied, a Manifest also lists what is leaving.
        let own = manifests
            .iter()
            .find(|manifest| manifest.metadata.name == *entry);
        if !is_own(entry) || own.is_some_and(|own| !own.status.is_applied()) {
            continue;
        }
        held.needed
            .retain(|id| !manifests.iter().any(|manifest| lists(manifest, id)));
        held.running
            .retain(|id| !own.is_some_and(|own| lists(own, id)));

        let mut api = Objects::new(client, entry);
        if !any_exists(&mut api, &held.running).await? {
            let left = api.remove(held.needed.iter().cloned().collect(), &[]).await;
            held.needed = left.into_iter().map(|(id, _)| id).collect();
        }
    }

    record.entries.retain(|_, held| !held.needed.is_empty());
    if record.entries != before {
        record.write(client).await?;
    }
    Ok(record.entries.keys().any(|entry| is_own(entry)))
}

async fn any_exists(api: &mut Objects<'_>, ids: &BTreeSet<ObjectId>) -> Result<bool, ClientError> {
    for id in ids {
        if api.get(id).await?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// An object's metadata comes without its type.
fn with_type(mut object: Value, id: &ObjectId) -> Value {
    object.set("apiVersion", id.api_version.as_str());
    object.set("kind", id.kind.as_str());
    object
}

/// The custom resources of a definition that only their operator can delete.
async fn with_finalizers(
    client: &Client,
    definition: &Value,
) -> Result<Vec<ObjectId>, ClientError> {
    let mut versions = list(definition, "/spec/versions").iter();
    let Some(version) = versions.find(|version| boolean(version, "/served")) else {
        return Ok(Vec::new());
    };
    let api_version = format!(
        "{}/{}",
        text(definition, "/spec/group"),
        text(version, "/name")
    );
    let path = format!(
        "/apis/{api_version}/{}",
        text(definition, "/spec/names/plural")
    );
    let listed = optional(client.list_at::<Value>(&path, &ListParams::default()).await)?;
    let (objects, _) = listed.unwrap_or_default();

    let id_if_held = |object: Value| {
        let id = ObjectId {
            api_version: api_version.clone(),
            kind: text(definition, "/spec/names/kind").to_owned(),
            ..ObjectId::of(&object)
        };
        may_hold_data(&with_type(object, &id)).then_some(id)
    };
    Ok(objects.into_iter().filter_map(id_if_held).collect())
}

fn has_operator(id: &ObjectId) -> bool {
    id.group().contains('.') && !id.group().ends_with(".k8s.io") && !is_data_kind(&id.kind)
}

fn runs(id: &ObjectId) -> bool {
    id.kind == "HelmChart" || WORKLOADS.contains(&id.kind.as_str()) || has_operator(id)
}

/// Nobody knows what a chart or an operator reads, so this goes by kind. People's rights and ways in from outside go.
fn needed_by(running: &BTreeSet<ObjectId>, leaving: &[(ObjectId, Value)]) -> BTreeSet<ObjectId> {
    if running.is_empty() {
        return BTreeSet::new();
    }

    let is_account = |subject: &&Value| text(subject, "/kind") == "ServiceAccount";
    let bindings = leaving
        .iter()
        .filter(|(id, _)| BINDINGS.contains(&id.kind.as_str()));
    let subjects = bindings.flat_map(|(_, binding)| list(binding, "/subjects"));
    let accounts: Vec<&str> = subjects
        .filter(is_account)
        .map(|subject| text(subject, "/name"))
        .collect();
    let may_be_operator = |workload: &Value| {
        let account = match text(workload, "/spec/template/spec/serviceAccountName") {
            "" => "default",
            name => name,
        };
        running.iter().any(has_operator) && accounts.contains(&account)
    };

    let is_needed = |id: &ObjectId, object: &Value| match id.kind.as_str() {
        "Service" => text(object, "/spec/type") == "ClusterIP",
        kind if BINDINGS.contains(&kind) => list(object, "/subjects")
            .iter()
            .any(|subject| is_account(&subject)),
        kind if WORKLOADS.contains(&kind) => !running.contains(id) && may_be_operator(object),
        kind => SUPPORT.contains(&kind),
    };
    let needed = leaving.iter().filter(|(id, object)| is_needed(id, object));
    needed.map(|(id, _)| id.clone()).collect()
}

struct Record {
    object: Value,
    entries: BTreeMap<String, Held>,
}

impl Record {
    async fn read(client: &Client) -> Result<Record, ClientError> {
        let path = format!("{CONFIG_MAPS}/{RECORD}");
        let object = optional(client.send_value(Method::GET, &path, None).await)?;
        let object = object.unwrap_or_else(|| json!({"metadata": {"name": RECORD}}));

        let mut entries = BTreeMap::new();
        for (entry, held) in map(&object, "/data") {
            let held = serde_json::from_str(text(held, ""))
                .map_err(|error| ClientError::Decode(format!("ConfigMap {RECORD}: {error}")))?;
            entries.insert(entry.clone(), held);
        }
        Ok(Record { object, entries })
    }

    /// Fails if another server has written it since it was read.
    async fn write(&self, client: &Client) -> Result<(), ClientError> {
        let encode =
            |(entry, held): (&String, &Held)| (entry.clone(), json!(json!(held).to_string()));
        let mut object = self.object.clone();
        object.set(
            "data",
            Value::Object(self.entries.iter().map(encode).collect()),
        );

        let (method, path) = if present(&object, "/metadata/resourceVersion") {
            (Method::PUT, format!("{CONFIG_MAPS}/{RECORD}"))
        } else {
            (Method::POST, CONFIG_MAPS.to_owned())
        };
        client
            .send_value(method, &path, Some((JSON, &object)))
            .await
            .map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_running_object_keeps_others() {
        let as_account =
            |name: &str| json!({"spec": {"template": {"spec": {"serviceAccountName": name}}}});
        let for_subject = |kind: &str| json!({"subjects": [{"kind": kind, "name": "operator"}]});
        let id = |api_version: &str, kind: &str, name: &str| {
            ObjectId::of(
                &json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": name}}),
            )
        };
        let leaving = [
            ("Deployment", "operator", as_account("operator")),
            ("Deployment", "web", as_account("")),
            ("Gateway", "gate", json!({})),
            ("HTTPRoute", "path", json!({})),
            ("Ingress", "door", json!({})),
            ("NetworkPolicy", "policy", json!({})),
            ("RoleBinding", "person", for_subject("User")),
            ("RoleBinding", "rights", for_subject("ServiceAccount")),
            ("Secret", "values", json!({})),
            ("Service", "inner", json!({"spec": {"type": "ClusterIP"}})),
            ("Service", "outer", json!({"spec": {"type": "NodePort"}})),
        ]
        .map(|(kind, name, object)| (id("v1", kind, name), object));

        for (api_version, kind, expected) in [
            ("v1", "PersistentVolumeClaim", ""),
            ("v1", "Namespace", ""),
            ("helm.cattle.io/v1", "HelmChartConfig", ""),
            ("gateway.networking.k8s.io/v1", "Gateway", ""),
            (
                "helm.cattle.io/v1",
                "HelmChart",
                "policy rights values inner",
            ),
            ("apps/v1", "StatefulSet", "policy rights values inner"),
            (
                "example.com/v1",
                "Database",
                "operator policy rights values inner",
            ),
        ] {
            let running = [id(api_version, kind, "kept")]
                .into_iter()
                .filter(runs)
                .collect();
            let needed = needed_by(&running, &leaving);
            let names: Vec<&str> = needed.iter().map(|id| id.name.as_str()).collect();
            assert_eq!(names.join(" "), expected, "{kind}");
        }
    }
}
