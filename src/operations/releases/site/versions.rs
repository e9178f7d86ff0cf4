//! Custom resources whose definition gains or loses a version with a release.

use coracle_channel::site_objects::get;
use coracle_client::{Client, ClientError};
use coracle_manifests::manifest::ObjectId;
use coracle_manifests::objects::Objects;
use coracle_object::json_fields::{FieldsMut, list, text};
use serde_json::Value;

/// Reads an object, in another version if its own is not served yet. Otherwise a rollback would delete it as new.
pub async fn get_in_any(
    client: &Client,
    api: &mut Objects<'_>,
    id: &ObjectId,
) -> Result<Option<Value>, ClientError> {
    if id.group().is_empty() || api.path(id).await?.is_some() {
        return api.get(id).await;
    }

    let group = get(client, &format!("/apis/{}", id.group()))
        .await?
        .unwrap_or_default();
    for version in list(&group, "/versions") {
        let other = ObjectId {
            api_version: text(version, "/groupVersion").to_owned(),
            ..id.clone()
        };
        if let Some(live) = api.get(&other).await? {
            return Ok(Some(live));
        }
    }
    Ok(None)
}

/// Adds the versions in which objects may be stored, because the API refuses a definition without them.
pub fn keep_stored(definition: &mut Value, live: &Value) {
    if text(definition, "/kind") != "CustomResourceDefinition" {
        return;
    }

    let mut versions = list(definition, "/spec/versions").to_vec();
    for version in list(live, "/spec/versions") {
        let name = text(version, "/name");
        let is_stored = list(live, "/status/storedVersions")
            .iter()
            .any(|stored| stored == name);
        if is_stored && !versions.iter().any(|own| text(own, "/name") == name) {
            let mut kept = version.clone();
            kept.set("storage", false);
            kept.set("served", false);
            versions.push(kept);
        }
    }
    definition.set(["spec", "versions"], versions);
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_definition_keeps_only_the_versions_that_were_stored() {
        let version = |name, is_used| json!({"name": name, "storage": is_used, "served": is_used});
        let versions = [
            version("v1", false),
            version("v2", true),
            version("v3", false),
        ];
        let live =
            json!({"spec": {"versions": versions}, "status": {"storedVersions": ["v1", "v2"]}});
        let mut old = json!({"kind": "CustomResourceDefinition", "spec": {"versions": [version("v1", true)]}});

        keep_stored(&mut old, &live);
        assert_eq!(
            old["spec"]["versions"],
            json!([version("v1", true), version("v2", false)])
        );
    }
}
