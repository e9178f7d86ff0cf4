//! Applies objects and removes them.
//!
//! An annotation says which entry an object comes from, and decides whether it is removed with that entry. So an object
//! stays if it moved to another file, if somebody created it anew, or if somebody removed the annotation. It also
//! stays if its deletion may delete data.

use crate::charts;
use crate::kept::owners_of_data;
use crate::manifest::{Manifest, ObjectId};
use crate::order::{is_route, routes_last};
use crate::redact::redact;
use coracle_client::back_off::BackOff;
use coracle_client::batch::Write;
use coracle_client::{Client, ClientError, DeleteParams, object_path};
use coracle_kustomize::is_needed_by_others;
use coracle_object::conditions::has_condition;
use coracle_object::data_holders::may_hold_data;
use coracle_object::json_fields::{Fields, FieldsMut, boolean, list, map, present, text};
use http::Method;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

const APPLY: &str = "application/apply-patch+yaml";
pub(crate) const JSON: &str = "application/json";
const BEING_DELETED: &str = "is being deleted";
pub(crate) const DEFINITION: &str = "CustomResourceDefinition";
pub const FIELD_MANAGER: &str = "coracle-manifests";
/// It names the Manifest of the object's source file. Deleting that file deletes the object, unless it may have data.
/// - On: Any object
/// - Set by: The manifests folder; anybody who may change the object
/// - Section: Names that Coracle sets
pub const ORIGIN: &str = "coracle.dev/manifest";
/// Attempts to see a new CustomResourceDefinition established, which takes some milliseconds. Its objects often follow.
const ESTABLISHED_ATTEMPTS: usize = 6;
/// More do not fit into a Manifest's message.
const WARNINGS_MAX: usize = 16;
/// Helm's annotation for objects that outlive their chart.
pub(crate) const RESOURCE_POLICY: &str = "helm.sh/resource-policy";

/// Why an object cannot be applied or removed now.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ObjectError {
    pub message: String,
    /// The object itself is wrong, so that waiting will hardly help.
    pub is_final: bool,
    /// The HTTP status, if the API has answered.
    pub code: Option<u16>,
    /// The kinds that must exist first.
    pub needs: Option<Needed>,
}

/// An object that others need.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Needed {
    Namespace(String),
    /// A CustomResourceDefinition of this group.
    Definition(String),
}

impl Needed {
    pub fn is(&self, id: &ObjectId) -> bool {
        match self {
            Needed::Namespace(name) => id.kind == "Namespace" && id.name == *name,
            Needed::Definition(group) => {
                let name = id.name.split_once('.');
                id.kind == DEFINITION && name.is_some_and(|(_, one)| one == group)
            }
        }
    }
}

impl ObjectError {
    pub fn new(id: &ObjectId, error: &ClientError) -> ObjectError {
        ObjectError::about(id, &Value::Null, error)
    }

    /// For a request that has sent `object`, whose values the error may quote.
    pub fn about(id: &ObjectId, object: &Value, error: &ClientError) -> ObjectError {
        // An applied object is created if it does not exist, so only its namespace can be missing.
        let has_no_namespace = error.is_not_found() || error.is_namespace_terminating();
        ObjectError {
            message: format!("{id}: {}", redact(&error.to_string(), object)),
            is_final: matches!(error.code(), Some(400 | 422)),
            code: error.code(),
            needs: has_no_namespace.then(|| Needed::Namespace(id.namespace.clone())),
        }
    }

    pub(crate) fn refused(id: &ObjectId, why: &str) -> ObjectError {
        ObjectError {
            is_final: true,
            ..ObjectError::waiting(id, why)
        }
    }

    pub fn waiting(id: &ObjectId, why: &str) -> ObjectError {
        ObjectError {
            message: format!("{id}: {why}"),
            is_final: false,
            code: None,
            needs: None,
        }
    }
}

/// The kinds that the API serves, asked for as needed.
#[derive(Debug)]
pub struct Objects<'a> {
    pub(crate) client: &'a Client,
    pub(crate) entry: &'a str,
    sets_origin: bool,
    /// The lists of `/api/v1` and its like.
    served: BTreeMap<String, Value>,
    /// The first warnings of the API about applied objects.
    pub(crate) warnings: Vec<String>,
}

impl<'a> Objects<'a> {
    /// `entry`: the name of the Manifest.
    pub fn new(client: &'a Client, entry: &'a str) -> Objects<'a> {
        Objects {
            client,
            entry,
            sets_origin: true,
            served: BTreeMap::new(),
            warnings: Vec::new(),
        }
    }

    /// For a command: the applied objects belong to no Manifest.
    pub fn without_origin(client: &'a Client) -> Objects<'a> {
        Objects {
            sets_origin: false,
            ..Objects::new(client, "")
        }
    }

    /// The kind's entry in the API's discovery; `None` if the API does not have it.
    pub async fn resource(
        &mut self,
        api_version: &str,
        kind: &str,
    ) -> Result<Option<Value>, ClientError> {
        let find = |served: &Value| {
            let is_kind =
                |one: &&Value| text(one, "/kind") == kind && !text(one, "/name").contains('/');
            list(served, "/resources").iter().find(is_kind).cloned()
        };
        if let Some(known) = self.served.get(api_version).and_then(find) {
            return Ok(Some(known));
        }

        // The kind may have been added meanwhile.
        let path = version_path(api_version);
        let found = match self.client.send_value(Method::GET, &path, None).await {
            Ok(found) => found,
            Err(error) if error.is_not_found() => return Ok(None),
            Err(error) => return Err(error),
        };
        let resource = find(&found);
        self.served.insert(api_version.to_owned(), found);
        Ok(resource)
    }

    /// The path of a kind's objects in all namespaces; `None` if the API does not have it.
    pub(crate) async fn collection(
        &mut self,
        api_version: &str,
        kind: &str,
    ) -> Result<Option<String>, ClientError> {
        let resource = self.resource(api_version, kind).await?;
        Ok(resource
            .map(|resource| format!("{}/{}", version_path(api_version), text(&resource, "/name"))))
    }

    /// The object's path; `None` if the API does not have its kind.
    pub async fn path(&mut self, id: &ObjectId) -> Result<Option<String>, ClientError> {
        let (group, version) = id
            .api_version
            .split_once('/')
            .unwrap_or(("", &id.api_version));
        let Some(resource) = self.resource(&id.api_version, &id.kind).await? else {
            return Ok(None);
        };
        let namespace = match id.namespace.as_str() {
            _ if !boolean(&resource, "/namespaced") => None,
            "" => Some("default"),
            namespace => Some(namespace),
        };
        let plural = text(&resource, "/name");
        Ok(Some(object_path(
            group,
            version,
            plural,
            namespace,
            Some(&id.name),
            None,
        )))
    }

    /// `None` if it does not exist.
    pub async fn get(&mut self, id: &ObjectId) -> Result<Option<Value>, ClientError> {
        let Some(path) = self.path(id).await? else {
            return Ok(None);
        };
        match self.client.send_value(Method::GET, &path, None).await {
            Err(error) if error.is_not_found() => Ok(None),
            found => found.map(Some),
        }
    }

    /// Applies an object, and takes over fields that others have set.
    pub async fn apply(&mut self, object: Value) -> Result<(), ObjectError> {
        self.send(object, false).await.map(drop)
    }

    /// Returns the object as [`Objects::apply`] would leave it.
    pub async fn dry_run(&mut self, object: Value) -> Result<Value, ObjectError> {
        self.send(object, true).await
    }

    /// Like [`Objects::path`], but an unknown kind is an error.
    pub(crate) async fn known_path(&mut self, id: &ObjectId) -> Result<String, ObjectError> {
        let path = self.path(id).await;
        let path = path.map_err(|error| ObjectError::new(id, &error))?;
        path.ok_or_else(|| {
            let hint = crate::other_kinds::hint(&id.api_version);
            let why = format!(
                "the cluster has no kind {} in {}{hint}",
                id.kind, id.api_version
            );
            ObjectError {
                needs: Some(Needed::Definition(id.group().to_owned())),
                ..ObjectError::waiting(id, &why)
            }
        })
    }

    pub(crate) fn apply_write(&self, path: &str, mut object: Value, is_dry_run: bool) -> Write {
        if self.sets_origin {
            // Other types than a map are errors, which the API reports.
            let annotations = object.field_mut(["metadata", "annotations"]);
            if annotations.is_object() || annotations.is_null() {
                annotations.set(ORIGIN, self.entry);
            }
        }
        let dry_run = if is_dry_run { "&dryRun=All" } else { "" };
        Write {
            is_deletion: false,
            uri: format!(
                "{path}?fieldManager={FIELD_MANAGER}&force=true&fieldValidation=Strict{dry_run}"
            ),
            content_type: APPLY.to_owned(),
            body: object.to_string(),
            is_optional: false,
        }
    }

    async fn send(&mut self, mut object: Value, is_dry_run: bool) -> Result<Value, ObjectError> {
        let id = ObjectId::of(&object);
        let path = self.known_path(&id).await?;
        if charts::has_archive(&object) {
            let stored = self.get(&id).await;
            if let Some(stored) = stored.map_err(|error| ObjectError::new(&id, &error))? {
                charts::keep_stored_archive(&mut object, &stored);
            }
        }

        let write = self.apply_write(&path, object.clone(), is_dry_run);
        let response = self.patch(write, (!is_dry_run).then_some(&id)).await;
        let applied = response.map_err(|error| ObjectError::about(&id, &object, &error))?;
        if id.kind == DEFINITION && !is_dry_run {
            self.await_established(&path).await;
        }
        Ok(applied)
    }

    /// Logs and keeps the API's warnings under the name `warn_as`.
    async fn patch(
        &mut self,
        write: Write,
        warn_as: Option<&ObjectId>,
    ) -> Result<Value, ClientError> {
        let request = write
            .request()
            .map_err(|error| ClientError::Request(error.to_string()))?;
        drop(write);
        let response = self.client.request(request).await?;

        if let Some(id) = warn_as {
            let texts = crate::warnings::texts(response.headers());
            for text in texts.take(WARNINGS_MAX - self.warnings.len()) {
                tracing::warn!("{}: {id}: {text}", self.entry);
                self.warnings.push(format!("{id}: {text}"));
            }
        }
        coracle_client::read_value(response).await
    }

    /// Objects of the kind are applied again later if this takes longer.
    async fn await_established(&self, path: &str) {
        let mut back_off = BackOff::default();
        for _ in 0..ESTABLISHED_ATTEMPTS {
            let definition = self.client.send_value(Method::GET, path, None).await;
            let is_established =
                definition.is_ok_and(|definition| has_condition(&definition, "Established"));
            if is_established {
                return;
            }
            tokio::time::sleep(back_off.next_pause()).await;
        }
    }

    /// Removes objects in the reverse order of applying them. `others`: all other Manifests. Returns what still exists,
    /// and why.
    pub async fn remove(
        &mut self,
        mut ids: Vec<ObjectId>,
        others: &[&Manifest],
    ) -> Vec<(ObjectId, ObjectError)> {
        let order =
            |id: &ObjectId| json!({"apiVersion": id.api_version, "kind": id.kind, "id": id});
        let sorted = routes_last(coracle_kustomize::sort_objects(
            ids.iter().map(order).collect(),
        ));
        let read = |one: Value| serde_json::from_value(one.field("id").clone()).ok();
        ids = sorted.into_iter().filter_map(read).collect();
        let owners = match owners_of_data(self.client).await {
            Ok(owners) => owners,
            Err(error) => {
                let failed = |id: ObjectId| (id.clone(), ObjectError::new(&id, &error));
                return ids.into_iter().map(failed).collect();
            }
        };

        let mut left: Vec<(ObjectId, ObjectError)> = Vec::new();
        while let Some(id) = ids.pop() {
            let may_guard_route = !is_route(&id) && left.iter().any(|(id, _)| is_route(id));
            // Custom resources may need their operator and its rights until they are gone.
            if may_guard_route || !left.is_empty() && is_needed_by_others(&id.kind) {
                left.push((
                    id.clone(),
                    ObjectError::waiting(&id, "waits for the others"),
                ));
                continue;
            }
            match self.remove_one(&id, others, &owners).await {
                Ok(None) => {}
                Ok(Some(why)) => {
                    let error = ObjectError::waiting(&id, why);
                    left.push((id, error));
                }
                Err(error) => {
                    let error = ObjectError::new(&id, &error);
                    left.push((id, error));
                }
            }
        }
        left
    }

    /// Returns why the object still exists, unless nothing is left to do.
    async fn remove_one(
        &mut self,
        id: &ObjectId,
        others: &[&Manifest],
        owners_of_data: &BTreeSet<String>,
    ) -> Result<Option<&'static str>, ClientError> {
        let Some(path) = self.path(id).await? else {
            return Ok(None);
        };
        // Its retention policy is in its spec.
        let client = match id.kind.as_str() {
            "StatefulSet" => self.client.clone(),
            _ => self.client.clone().with_metadata_only(),
        };
        let mut object = match client.send_value(Method::GET, &path, None).await {
            Ok(object) => object,
            Err(error) if error.is_not_found() => return Ok(None),
            Err(error) => return Err(error),
        };
        if owners_of_data.contains(text(&object, "/metadata/uid")) {
            tracing::info!("{}: {id} stays, because it owns data", self.entry);
            return Ok(None);
        }

        object.set("apiVersion", id.api_version.as_str());
        object.set("kind", id.kind.as_str());
        match decide_prune(id, &object, self.entry, others) {
            PruneDecision::Keep => Ok(None),
            PruneDecision::Wait => Ok(Some(BEING_DELETED)),
            PruneDecision::Moving => {
                Ok(Some("has moved to another file, which is not applied yet"))
            }
            PruneDecision::Delete => {
                let options = DeleteParams {
                    precondition_uid: Some(text(&object, "/metadata/uid").to_owned()),
                    precondition_resource_version: Some(
                        text(&object, "/metadata/resourceVersion").to_owned(),
                    ),
                    ..DeleteParams::default()
                };
                let mut options = options.to_value();
                // By default, Jobs and ReplicationControllers leave their pods behind.
                options.set("propagationPolicy", "Background");
                let content = Some((JSON, &options));
                match self.client.send_value(Method::DELETE, &path, content).await {
                    // A `Status` if the object is gone, and otherwise the object.
                    Ok(answer) => Ok(
                        present(&answer, "/metadata/deletionTimestamp").then_some(BEING_DELETED)
                    ),
                    Err(error) if error.is_not_found() => Ok(None),
                    Err(error) => Err(error),
                }
            }
        }
    }
}

fn version_path(api_version: &str) -> String {
    if api_version.contains('/') {
        format!("/apis/{api_version}")
    } else {
        format!("/api/{api_version}")
    }
}

/// The decision about an object whose entry is gone.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum PruneDecision {
    Delete,
    /// It is being deleted.
    Wait,
    /// Another entry has it, but has failed to apply it.
    Moving,
    /// It is not ours any more, or must stay.
    Keep,
}

pub(crate) fn decide_prune(
    id: &ObjectId,
    object: &Value,
    entry: &str,
    others: &[&Manifest],
) -> PruneDecision {
    let annotations = map(object, "/metadata/annotations");
    let is_kept = annotations.get(RESOURCE_POLICY) == Some(&json!("keep")) || may_hold_data(object);
    if is_kept || annotations.get(ORIGIN) != Some(&json!(entry)) {
        return PruneDecision::Keep;
    }
    if present(object, "/metadata/deletionTimestamp") {
        return PruneDecision::Wait;
    }
    let mut listed = others.iter().flat_map(|other| &other.status.objects);
    if listed.any(|other| other.is_same(id)) {
        return PruneDecision::Moving;
    }
    PruneDecision::Delete
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::Status;

    #[test]
    fn only_what_came_from_the_entry_is_deleted() {
        let id = |kind: &str, name: &str| ObjectId {
            api_version: "v1".to_owned(),
            kind: kind.to_owned(),
            name: name.to_owned(),
            ..ObjectId::default()
        };
        let other = Manifest {
            status: Status {
                objects: vec![ObjectId {
                    namespace: "shop".to_owned(),
                    ..id("Secret", "s")
                }],
                ..Status::default()
            },
            ..Manifest::default()
        };
        let mine = json!({ORIGIN: "web.yaml"});
        let kept = json!({ORIGIN: "web.yaml", RESOURCE_POLICY: "keep"});
        let alive = Value::Null;
        for (id, annotations, deleted, want) in [
            (id("Pod", "a"), &mine, &alive, PruneDecision::Delete),
            (
                id("Pod", "a"),
                &json!({ORIGIN: "b"}),
                &alive,
                PruneDecision::Keep,
            ),
            (id("Pod", "a"), &alive, &alive, PruneDecision::Keep),
            (id("Pod", "a"), &kept, &alive, PruneDecision::Keep),
            (id("Pod", "a"), &mine, &json!("time"), PruneDecision::Wait),
            (id("Namespace", "b"), &mine, &alive, PruneDecision::Keep),
            (
                id("PersistentVolumeClaim", "b"),
                &mine,
                &alive,
                PruneDecision::Keep,
            ),
            (
                other.status.objects[0].clone(),
                &mine,
                &alive,
                PruneDecision::Moving,
            ),
        ] {
            let object = json!({"kind": id.kind, "metadata": {"annotations": annotations, "deletionTimestamp": deleted}});
            let found = decide_prune(&id, &object, "web.yaml", &[&other]);
            assert_eq!(found, want, "{id} {object}");
        }
    }
}
