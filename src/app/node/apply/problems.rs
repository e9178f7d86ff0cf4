//! Turns errors about an object into plain causes, each on the line of its field.

use super::manifests::Manifest;
use super::report::Problem;
use coracle_client::ClientError;
use coracle_kubectl::discovery::Discovery;
use coracle_manifests::other_kinds;
use coracle_manifests::redact::redact;
use coracle_object::json_fields::Fields;
use coracle_object::names;
use serde_json::Value;

/// For one object. More would bury those of the others.
const PROBLEMS_MAX: usize = 16;

/// Checks the fields that become a request's path.
pub fn check_identity(manifest: &Manifest) -> Result<(), Problem> {
    let document = &manifest.document;
    let mut parts = document.api_version().splitn(2, '/');
    if !parts.all(|part| names::check_subdomain(part).is_ok()) {
        let message = "apiVersion must look like v1 or apps/v1";
        return Err(manifest.problem("apiVersion", message));
    }

    for field in ["name", "namespace"] {
        let value = document.object.field(["metadata", field]);
        if !matches!(value, Value::Null | Value::String(_)) {
            let path = format!("metadata.{field}");
            let message = format!("{path} must be a text: put it in quotes");
            return Err(manifest.problem(&path, &message));
        }
    }

    if document.name().is_empty() {
        let message = "metadata.name is needed to apply an object";
        return Err(manifest.problem("metadata.name", message));
    }
    Ok(())
}

pub fn of_unserved_kind(manifest: &Manifest, discovery: &Discovery) -> Problem {
    let (kind, api_version) = (manifest.document.kind(), manifest.document.api_version());
    let resources = discovery.resources.iter();
    let served: Vec<String> = resources
        .filter(|resource| resource.kind == kind)
        .map(|resource| resource.api_version())
        .collect();

    if served.is_empty() {
        let hint = other_kinds::hint(api_version);
        let message = format!(
            "the cluster has no kind {kind} in {api_version}: check the spelling, or add its CustomResourceDefinition{hint}"
        );
        return manifest.problem("kind", &message);
    }
    let served = served.join(" or ");
    let message = format!("the cluster serves {kind} as {served}, not as {api_version}");
    manifest.problem("apiVersion", &message)
}

pub fn of_error(manifest: &Manifest, error: &anyhow::Error) -> Vec<Problem> {
    let document = &manifest.document;
    let message = format!("{error:#}");
    let mut causes = decoding_causes(&message, document.kind())
        .or_else(|| field_causes(error.downcast_ref()?))
        .unwrap_or_else(|| vec![Cause::new("", &message)]);
    causes.truncate(PROBLEMS_MAX);

    let problem = |Cause { field, message }| match document.kind() {
        "Secret" => manifest.problem(&field, &redact(&message, &document.object)),
        _ => manifest.problem(&field, &message),
    };
    causes.into_iter().map(problem).collect()
}

#[derive(Debug, PartialEq)]
struct Cause {
    field: String,
    message: String,
}

impl Cause {
    fn new(field: &str, message: &str) -> Cause {
        Cause {
            field: field.to_owned(),
            message: message.to_owned(),
        }
    }
}

/// Kubernetes' API has no typed causes for unknown fields and wrong types, only this wording.
fn decoding_causes(message: &str, kind: &str) -> Option<Vec<Cause>> {
    let (_, detail) = message.split_once(&format!(" cannot be handled as a {kind}: "))?;
    let Some(unknown) = detail.strip_prefix("strict decoding error: unknown field ") else {
        let (field, _) = detail.split_once(": ").unwrap_or_default();
        return Some(vec![Cause::new(field, detail)]);
    };

    let cause = |quoted: &str| {
        let field = quoted.split('"').nth(1).unwrap_or_default();
        Cause::new(field, &format!("unknown field {quoted}"))
    };
    Some(unknown.split(", unknown field ").map(cause).collect())
}

fn field_causes(error: &ClientError) -> Option<Vec<Cause>> {
    let ClientError::Status { status, .. } = error else {
        return None;
    };

    let causes = status.details.as_ref()?.causes.iter().flatten();
    let causes: Option<Vec<Cause>> = causes
        .map(|cause| {
            let (field, message) = (cause.field.as_ref()?, cause.message.as_ref()?);
            Some(Cause::new(field, &format!("{field}: {message}")))
        })
        .collect();
    causes.filter(|causes| !causes.is_empty())
}
