//! Fits a project's namespace and claim to those that the cluster already has.

use coracle_object::data_holders::is_data_kind;
use coracle_object::json_fields::{Fields, FieldsMut, text};
use coracle_object::quantity::Quantity;
use coracle_object::storage::LOCAL_PATH_CLASS;
use coracle_records::compose::{CLAIM, PROJECT};
use serde_json::Value;

const CLAIM_KIND: &str = "PersistentVolumeClaim";
const CLASS: &str = "/spec/storageClassName";
const SIZE: &str = "/spec/resources/requests/storage";

/// An object has the name of the project's namespace or claim, but does not belong to the project.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "the {kind} {name} exists and does not belong to the project {project}; choose another project name, or hand it \
     over with the label {PROJECT}={project}"
)]
pub struct Foreign {
    kind: String,
    name: String,
    project: String,
}

/// Why `replicated` has no effect on an existing claim.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Unchanged {
    #[error(
        "the project's data is not replicated, because its claim is local; run `coracle volume replicate {CLAIM} -n \
         {namespace} --size {size}`"
    )]
    Local { namespace: String, size: String },
    #[error("`replicated` has no effect, because the project's claim keeps its class {0:?}")]
    Class(String),
    #[error(
        "the project's claim keeps its size of {0}; it cannot shrink, and grows only while it is bound"
    )]
    Size(String),
}

/// The name of the project that the object belongs to.
pub fn project_of(object: &Value) -> Option<&str> {
    object.field(["metadata", "labels", PROJECT]).as_str()
}

/// Whether the object is a project's namespace or claim.
pub fn holds_data(object: &Value) -> bool {
    is_data_kind(text(object, "/kind")) && project_of(object).is_some()
}

/// Prepares a project's namespace or claim to be applied over `live`. A claim keeps its class and never shrinks.
pub fn fit(wanted: &mut Value, live: &Value) -> Result<Option<Unchanged>, Foreign> {
    let kind = text(wanted, "/kind");
    if project_of(wanted) != project_of(live) {
        return Err(Foreign {
            kind: kind.to_owned(),
            name: text(wanted, "/metadata/name").to_owned(),
            project: project_of(wanted).unwrap_or_default().to_owned(),
        });
    }
    if kind != CLAIM_KIND {
        return Ok(None);
    }

    let bytes = |claim: &Value| Some(Quantity::parse(text(claim, SIZE)).ok()?.value());
    let may_grow = text(live, "/status/phase") == "Bound";
    let unchanged = match (text(wanted, CLASS), text(live, CLASS)) {
        ("" | LOCAL_PATH_CLASS, _) => None,
        (_, LOCAL_PATH_CLASS) => Some(Unchanged::Local {
            namespace: text(wanted, "/metadata/namespace").to_owned(),
            size: text(wanted, SIZE).to_owned(),
        }),
        (new, old) if new != old => Some(Unchanged::Class(old.to_owned())),
        _ if bytes(wanted) == bytes(live) => None,
        _ if bytes(wanted) > bytes(live) && may_grow => return Ok(None),
        _ => Some(Unchanged::Size(text(live, SIZE).to_owned())),
    };

    for field in ["accessModes", "resources", "storageClassName"] {
        if let Some(value) = live.field("spec").get(field) {
            wanted.set(["spec", field], value.clone());
        }
    }
    Ok(unchanged)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn claim((class, size): (&str, &str)) -> Value {
        json!({
            "kind": CLAIM_KIND,
            "metadata": {"name": CLAIM, "namespace": "shop", "labels": {PROJECT: "shop"}},
            "spec": {"storageClassName": class, "resources": {"requests": {"storage": size}}},
            "status": {"phase": "Bound"},
        })
    }

    #[test]
    fn a_claim_keeps_its_class_and_only_grows_on_request() {
        let local = (LOCAL_PATH_CLASS, "1Gi");
        let small = ("coracle-replicated", "512Mi");
        let large = ("coracle-replicated", "2Gi");
        let other = ("three-copies", "1Gi");
        let not_replicated = Unchanged::Local {
            namespace: "shop".to_owned(),
            size: "2Gi".to_owned(),
        };

        for (wanted, live, applied, warning) in [
            (local, small, small, None),
            (("", "1Gi"), large, large, None),
            (large, large, large, None),
            (large, small, large, None),
            (small, large, large, Some(Unchanged::Size("2Gi".into()))),
            (large, local, local, Some(not_replicated)),
            (large, other, other, Some(Unchanged::Class(other.0.into()))),
        ] {
            let mut object = claim(wanted);
            assert_eq!(fit(&mut object, &claim(live)), Ok(warning));
            assert_eq!(object, claim(applied));
        }
    }

    #[test]
    fn a_foreign_object_is_not_taken_over() {
        for kind in ["Namespace", CLAIM_KIND] {
            let object = |labels: Value| json!({"kind": kind, "metadata": {"labels": labels}});
            let own = object(json!({PROJECT: "my_shop"}));

            assert_eq!(fit(&mut own.clone(), &own), Ok(None));
            fit(&mut own.clone(), &object(json!({}))).unwrap_err();
            fit(&mut own.clone(), &object(json!({PROJECT: "my-shop"}))).unwrap_err();
        }
    }
}
