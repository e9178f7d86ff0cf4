//! The objects that stay when their file is gone, because deleting them may delete data.

use crate::manifest::{ObjectId, RELEASE};
use crate::objects::{ORIGIN, Objects, RESOURCE_POLICY};
use coracle_client::{Client, ClientError, ListParams, optional};
use coracle_object::data_holders::{KINDS, is_data_kind};
use coracle_object::json_fields::{Fields, boolean, list, present, text};
use serde_json::Value;
use std::collections::BTreeSet;

/// Namespaces that every cluster has, and the API keeps.
const PERMANENT_NAMESPACES: [&str; 4] =
    ["default", "kube-system", "kube-public", "kube-node-lease"];

/// The UIDs of the objects whose deletion makes the garbage collector delete data, also through other owners.
pub async fn owners_of_data(client: &Client) -> Result<BTreeSet<String>, ClientError> {
    let client = client.clone().with_metadata_only();
    let mut api = Objects::new(&client, "");

    let mut pending = Vec::new();
    for (api_version, kind) in KINDS {
        let Some(path) = api.collection(api_version, kind).await? else {
            continue;
        };
        let listed = optional(client.list_at::<Value>(&path, &ListParams::default()).await)?;
        let (objects, _) = listed.unwrap_or_default();
        pending.extend(objects.iter().flat_map(owners));
    }

    let mut uids = BTreeSet::new();
    while let Some((uid, id)) = pending.pop() {
        if uids.insert(uid) {
            pending.extend(api.get(&id).await?.iter().flat_map(owners));
        }
    }
    Ok(uids)
}

/// Each with its UID. Pods are left out, because their own claims are ephemeral.
fn owners(object: &Value) -> Vec<(String, ObjectId)> {
    let references = list(object, "/metadata/ownerReferences").iter();
    let lasting = references.filter(|owner| text(owner, "/kind") != "Pod");
    let entry = |owner: &Value| {
        let id = ObjectId {
            api_version: text(owner, "/apiVersion").to_owned(),
            kind: text(owner, "/kind").to_owned(),
            namespace: text(object, "/metadata/namespace").to_owned(),
            name: text(owner, "/name").to_owned(),
        };
        (text(owner, "/uid").to_owned(), id)
    };
    lasting.map(entry).collect()
}

/// The entry of a folder, or the release, that has applied the object, if a person has to decide about it once no Manifest lists it.
pub fn entry_of<'a>(kind: &str, object: &'a Value) -> Option<&'a str> {
    let annotations = object.field(["metadata", "annotations"]);
    let entry = annotations.field(ORIGIN).as_str()?;

    // Controllers copy annotations to the objects that they make.
    let mut owners = list(object, "/metadata/ownerReferences").iter();
    let is_copy = owners.any(|owner| boolean(owner, "/controller"));
    let is_permanent =
        kind == "Namespace" && PERMANENT_NAMESPACES.contains(&text(object, "/metadata/name"));
    // `release build` sets the policy of these kinds itself.
    let is_automatic = entry == RELEASE && is_data_kind(kind);
    let is_decided = annotations.field(RESOURCE_POLICY) == "keep" && !is_automatic
        || present(object, "/metadata/deletionTimestamp");
    (!is_copy && !is_permanent && !is_decided).then_some(entry)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_pod_is_no_owner_of_data() {
        let references = json!([{"kind": "Pod", "uid": "1"}, {"kind": "Database", "uid": "2"}]);
        let found = owners(&json!({"metadata": {"ownerReferences": references}}));
        assert_eq!(found.len(), 1);
        assert_eq!((&*found[0].0, &*found[0].1.kind), ("2", "Database"));
    }

    #[test]
    fn only_what_a_folder_or_release_has_applied_is_reported() {
        let own = json!({ORIGIN: "a.yaml"});
        for (metadata, expected) in [
            (json!({"annotations": own}), Some("a.yaml")),
            (json!({}), None),
            (
                json!({"annotations": {ORIGIN: RELEASE, RESOURCE_POLICY: "keep"}}),
                Some(RELEASE),
            ),
            (
                json!({"annotations": {ORIGIN: "a.yaml", RESOURCE_POLICY: "keep"}}),
                None,
            ),
            (json!({"annotations": own, "name": "default"}), None),
            (
                json!({"annotations": own, "ownerReferences": [{"controller": true}]}),
                None,
            ),
        ] {
            let object = json!({"metadata": metadata});
            assert_eq!(entry_of("Namespace", &object), expected, "{object}");
        }
    }
}
