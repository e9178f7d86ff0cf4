//! Makes a release the owner of the fields that `apply` or Helm has set. Otherwise no release could remove them.

use coracle_channel::pod_specs::template_pointer;
use coracle_channel::site_objects::{get, send};
use coracle_client::{Client, ClientError};
use coracle_manifests::manifest::ObjectId;
use coracle_manifests::objects::{FIELD_MANAGER, ObjectError};
use coracle_object::json_fields::{Fields, FieldsMut, list, map, present, text};
use http::Method;
use serde_json::{Value, json};

/// Objects of other kinds may hold data of the site, or have immutable fields.
pub const KINDS: [&str; 9] = [
    "CronJob",
    "DaemonSet",
    "Deployment",
    "GRPCRoute",
    "Gateway",
    "HTTPRoute",
    "Ingress",
    "Service",
    "StatefulSet",
];

/// An apply merges with defaults and with the fields of others. The result may be invalid although the object is valid,
/// such as a probe with two handlers.
pub fn may_be_merge_error(id: &ObjectId, error: &ObjectError) -> bool {
    error.code == Some(422) && KINDS.contains(&id.kind.as_str())
}

/// Replaces the whole spec of the object at `path`. `None`: it does not exist.
pub async fn replace_spec(
    client: &Client,
    path: &str,
    object: &Value,
    is_dry_run: bool,
) -> Result<Option<Value>, ClientError> {
    let Some(live) = get(client, path).await? else {
        return Ok(None);
    };

    let dry_run = if is_dry_run { "&dryRun=All" } else { "" };
    let uri = format!("{path}?fieldManager={FIELD_MANAGER}&fieldValidation=Strict{dry_run}");
    send(client, Method::PUT, &uri, &with_spec_of(object, live))
        .await
        .map(Some)
}

fn with_spec_of(object: &Value, mut live: Value) -> Value {
    let mut spec = object.field("spec").clone();
    // An autoscaler or a person at the site may have set these.
    for field in ["replicas", "paused"] {
        if let Some(value) = live.field("spec").get(field)
            && spec.get(field).is_none()
        {
            spec.set(field, value.clone());
        }
    }
    live.set("spec", spec);

    for field in ["labels", "annotations"] {
        for (name, value) in map(object, &format!("/metadata/{field}")) {
            live.set(["metadata", field, name.as_str()], value.clone());
        }
    }
    live
}

/// Whether [`replace_spec`] still owns fields.
pub fn was_replaced(live: &Value) -> bool {
    list(live, "/metadata/managedFields").iter().any(|entry| {
        text(entry, "/manager") == FIELD_MANAGER && text(entry, "/operation") == "Update"
    })
}

/// The merge patch that hands over the fields of `live`. Those of controllers and of subresources keep their owners.
pub fn patch(live: &Value) -> Value {
    let mut fields = json!({});
    let mut entries = Vec::new();
    for entry in list(live, "/metadata/managedFields") {
        if text(entry, "/subresource").is_empty()
            && text(entry, "/manager") != "kube-controller-manager"
        {
            unite(&mut fields, entry.field("fieldsV1"));
        } else {
            entries.push(entry.clone());
        }
    }

    entries.push(own_entry(live, &fields));
    json!({"metadata": {"managedFields": entries}})
}

/// The entry of `managedFields` which says that a release has applied `fields`.
pub fn own_entry(object: &Value, fields: &Value) -> Value {
    json!({
        "manager": FIELD_MANAGER, "operation": "Apply", "apiVersion": object.field("apiVersion"),
        "fieldsType": "FieldsV1", "fieldsV1": fields,
    })
}

/// The API copies `serviceAccountName` to its alias `serviceAccount`, and back when the first is removed.
pub fn claim_account_alias(object: &mut Value) {
    if KINDS.contains(&text(object, "/kind"))
        && let Some(template) =
            template_pointer(object).and_then(|pointer| object.pointer_mut(pointer))
        && !present(template, "/spec/serviceAccount")
    {
        let name = text(template, "/spec/serviceAccountName").to_owned();
        template.set(["spec", "serviceAccount"], name);
    }
}

/// The JSON parser has bounded the depth.
pub fn unite(set: &mut Value, other: &Value) {
    for (name, members) in other.as_object().into_iter().flatten() {
        match set.field_mut(name) {
            absent @ Value::Null => *absent = members.clone(),
            present => unite(present, members),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_owns_what_the_api_derives_from_its_fields() {
        let mut set = json!({"apiVersion": "apps/v1", "kind": "DaemonSet", "spec": {"template": {"spec": {}}}});
        claim_account_alias(&mut set);
        assert_eq!(
            set["spec"]["template"]["spec"],
            json!({"serviceAccount": ""})
        );
    }

    #[test]
    fn a_replaced_spec_keeps_only_the_scale() {
        let live = json!({"metadata": {"uid": "u"}, "spec": {"replicas": 3, "strategy": {"rollingUpdate": {}}}});
        let mut object =
            json!({"metadata": {"labels": {"a": "b"}}, "spec": {"strategy": {"type": "Recreate"}}});
        let replaced = with_spec_of(&object, live);

        object["metadata"]["uid"] = json!("u");
        object["spec"]["replicas"] = json!(3);
        assert_eq!(replaced, object);
    }
}
