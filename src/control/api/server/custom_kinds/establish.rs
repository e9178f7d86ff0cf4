//! Accepts or refuses the names of definitions. Runs on the leader.
//! <https://kubernetes.io/docs/tasks/extend-kubernetes/custom-resources/custom-resource-definitions/>

use super::finalize::{finalize, modify};
use crate::Api;
use crate::kinds::custom::PREFIX;
use crate::status::ApiError;
use crate::stored::decode_stored;
use coracle_object::json_fields::{Fields, FieldsMut, text};
use coracle_object::json_text;
use coracle_store::{Change, Key, Watch};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Pause after a failure, and while objects of a deleted definition have finalizers.
const RETRY: Duration = Duration::from_secs(1);

/// Definitions read from the store at a time. Each may have a megabyte.
const CHUNK_ROWS: usize = 10;

const APPROVAL: &str = "api-approved.kubernetes.io";

/// Updates the status of all definitions until `stop`.
pub async fn run(api: Api, stop: CancellationToken) {
    let work = async {
        loop {
            if let Err(error) = follow(&api).await {
                tracing::warn!(
                    "cannot update custom resource definitions, trying again: {}",
                    error.message
                );
                tokio::time::sleep(RETRY).await;
            }
        }
    };
    tokio::select! {
        () = work => {}
        () = stop.cancelled() => {}
    }
}

/// Reads all definitions, then follows their changes. Returns after it missed some.
async fn follow(api: &Api) -> Result<(), ApiError> {
    let (mut definitions, mut watch) = Definitions::read(api).await?;
    loop {
        let waits = definitions.update(api).await;
        let next = tokio::time::timeout(if waits { RETRY } else { Duration::MAX }, watch.next());
        let Ok(changed) = next.await else {
            continue;
        };
        let Ok(Some(change)) = changed else {
            return Ok(());
        };
        definitions.apply(&change);
        while let Ok(Some(change)) = watch.poll() {
            definitions.apply(&change);
        }
    }
}

#[derive(Default)]
struct Definitions {
    /// The fields that decide about names, by the definition's name. Schemas are left out.
    known: BTreeMap<String, Value>,
    /// Definitions whose status may be outdated, and deleted ones.
    pending: BTreeSet<String>,
    /// Definitions whose last update has failed, and was logged.
    failed: BTreeSet<String>,
}

/// The part of a definition that its status and those of others depend on. Its schemas change with the generation.
fn summary(json: &[u8]) -> Option<Value> {
    let decode = |text: Option<&[u8]>| text.and_then(|text| decode_stored(text).ok());
    let [metadata, spec, status] = json_text::fields(json, ["metadata", "spec", "status"]);
    let [group, names] = json_text::fields(spec?, ["group", "names"]);
    let metadata = decode(metadata).unwrap_or_default();

    Some(json!({
        "metadata": {
            "generation": metadata.field("generation"),
            "deletionTimestamp": metadata.field("deletionTimestamp"),
            "annotations": {APPROVAL: metadata.field(["annotations", APPROVAL])},
        },
        "spec": {"group": decode(group), "names": decode(names)},
        "status": decode(status),
    }))
}

impl Definitions {
    async fn read(api: &Api) -> Result<(Definitions, Watch), ApiError> {
        let store = &api.inner.store;
        let mut definitions = Definitions::default();
        let revision = store.revision();
        // Before the scan, because the history may have moved on after it.
        let watch = store.watch(PREFIX, revision)?;
        for item in store.scan(PREFIX, CHUNK_ROWS).at(revision) {
            let item = item?;
            definitions.set(&item.key, Some(&item.json));
            tokio::task::yield_now().await;
        }

        // A new leader decodes only the schemas of definitions whose summary asks for a change.
        let mut pending = std::mem::take(&mut definitions.pending);
        pending.retain(|name| {
            definitions.known.get(name).is_some_and(|known| {
                !text(known, "/metadata/deletionTimestamp").is_empty()
                    || definitions.next_status(name, known).is_some()
            })
        });
        definitions.pending = pending;
        Ok((definitions, watch))
    }

    fn apply(&mut self, change: &Change) {
        self.set(&change.key, change.after.as_deref());
    }

    fn set(&mut self, key: &Key, json: Option<&[u8]>) {
        let name = key.0.trim_start_matches(PREFIX);
        let new = json.and_then(summary);
        let old = self.known.get(name);
        if old == new.as_ref() {
            return;
        }
        let accepted = |of: Option<&Value>| {
            of.map(|of| {
                [
                    of.field(["spec", "group"]),
                    of.field(["status", "acceptedNames"]),
                ]
                .map(Clone::clone)
            })
        };
        if let Some([group, names]) = accepted(old)
            && accepted(new.as_ref()) != Some([group.clone(), names])
        {
            self.retry_group(&group);
        }
        self.pending.insert(name.to_owned());
        match new {
            Some(new) => self.known.insert(name.to_owned(), new),
            None => self.known.remove(name),
        };
    }

    /// Definitions of a group may get names that another one gave up.
    fn retry_group(&mut self, group: &Value) {
        let of_group = |(_, known): &(&String, &Value)| *known.field(["spec", "group"]) == *group;
        let names = self.known.iter().filter(of_group).map(|(name, _)| name);
        self.pending.extend(names.cloned());
    }

    /// Brings the status of all pending definitions up to date. Returns whether some have to wait.
    async fn update(&mut self, api: &Api) -> bool {
        let mut waiting = BTreeSet::new();
        let failed_before = std::mem::take(&mut self.failed);
        while let Some(name) = self.pending.pop_first() {
            // One that fails does not hold up the others.
            let is_done = self.update_one(api, &name).await.unwrap_or_else(|error| {
                if !failed_before.contains(&name) {
                    tracing::warn!(definition = name, "cannot be updated: {}", error.message);
                }
                self.failed.insert(name.clone());
                // It has no room for its status until it changes.
                error.code == 413
            });
            if !is_done {
                waiting.insert(name);
            }
            tokio::task::yield_now().await;
        }
        self.pending = waiting;
        !self.pending.is_empty()
    }

    /// `None`: its status is right.
    fn next_status(&self, name: &str, definition: &Value) -> Option<Value> {
        let group = definition.field(["spec", "group"]);
        let others = self.known.iter();
        let others = others
            .filter(|(other, known)| **other != name && *known.field(["spec", "group"]) == *group);
        let others: Vec<&Value> = others.map(|(_, known)| known).collect();
        let now = crate::kinds::objects::metadata::timestamp(coracle_object::clock::now());
        coracle_custom_resources::next_status(definition, &others, &now)
    }

    /// Returns whether nothing is left to do.
    async fn update_one(&mut self, api: &Api, name: &str) -> Result<bool, ApiError> {
        let key = Key(format!("{PREFIX}{name}"));
        let Some(stored) = api.inner.store.get(&key)? else {
            return Ok(true);
        };
        let definition = decode_stored(&stored.json)?;
        if !text(&definition, "/metadata/deletionTimestamp").is_empty() {
            return finalize(api, name, &definition).await;
        }
        let Some(status) = self.next_status(name, &definition) else {
            return Ok(true);
        };
        // A definition that changed meanwhile is decided anew after that change.
        let set_status = |revision, object: &mut Value| {
            if revision == stored.revision {
                object.set("status", status.clone());
            }
        };
        modify(api, name, set_status).await?;
        if let Some(known) = self.known.get_mut(name) {
            known.set("status", status);
        }
        Ok(true)
    }
}
