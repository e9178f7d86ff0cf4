//! The `AdmissionReview` that a webhook gets, and the one that it answers with.
//! <https://kubernetes.io/docs/reference/access-authn-authz/extensible-admission-controllers/#webhook-request-and-response>

use crate::attributes::{Attributes, ResourceVersion};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use coracle_object::json_fields::{FieldsMut, list, text};
use serde_json::{Value, json};
use std::collections::BTreeMap;

const KIND: &str = "AdmissionReview";

/// Audit annotations that are kept of an answer.
const ANNOTATIONS_MAX: usize = 32;

/// A version of `AdmissionReview`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReviewVersion {
    V1,
    V1Beta1,
}

impl ReviewVersion {
    /// The first known one of a webhook's `admissionReviewVersions`.
    pub fn select(versions: &[Value]) -> Option<ReviewVersion> {
        versions.iter().find_map(|version| match version.as_str()? {
            "v1" => Some(ReviewVersion::V1),
            "v1beta1" => Some(ReviewVersion::V1Beta1),
            _ => None,
        })
    }

    fn api_version(self) -> &'static str {
        match self {
            ReviewVersion::V1 => "admission.k8s.io/v1",
            ReviewVersion::V1Beta1 => "admission.k8s.io/v1beta1",
        }
    }

    /// The review of a request, whose objects have the version `matched`.
    pub fn ask(self, uid: &str, request: &Attributes<'_>, matched: &ResourceVersion) -> Value {
        let mut asked = request.to_request(matched);
        asked.set("uid", uid);
        asked.set("object", request.object.cloned().unwrap_or_default());
        asked.set("oldObject", request.old_object.cloned().unwrap_or_default());
        json!({"kind": KIND, "apiVersion": self.api_version(), "request": asked})
    }

    /// Reads the answer to the request `uid`. Upstream checks less in v1beta1.
    pub fn read(self, uid: &str, is_mutating: bool, review: &Value) -> Result<Verdict, String> {
        let response = &review["response"];
        if !response.is_object() {
            return Err("webhook response was absent".to_owned());
        }
        let patch = text(response, "/patch");
        let patch_type = response["patchType"].as_str();
        if self == ReviewVersion::V1 {
            let answered = text(response, "/uid");
            if answered != uid {
                return Err(format!("expected response.uid={uid:?}, got {answered:?}"));
            }
            let (version, kind) = (text(review, "/apiVersion"), text(review, "/kind"));
            let expected = self.api_version();
            if (version, kind) != (expected, KIND) {
                let found = if version.contains('/') { "" } else { "/" };
                return Err(format!(
                    "expected webhook response of {expected}, Kind={KIND}, got {found}{version}, Kind={kind}"
                ));
            }
            check_patch(is_mutating, patch, patch_type)?;
        }
        let patch = if is_mutating { patch } else { "" };
        let warnings = list(response, "/warnings").iter().filter_map(Value::as_str);
        Ok(Verdict {
            allowed: response["allowed"] == true,
            status: response["status"].clone(),
            patch: STANDARD
                .decode(patch)
                .map_err(|error| format!("response.patch is not base64: {error}"))?,
            warnings: warnings.map(str::to_owned).collect(),
            audit_annotations: annotations(&response["auditAnnotations"]),
        })
    }
}

fn annotations(given: &Value) -> BTreeMap<String, String> {
    let given = given.as_object().into_iter().flatten();
    let texts = given.filter_map(|(name, value)| Some((name.clone(), value.as_str()?.to_owned())));
    texts.take(ANNOTATIONS_MAX).collect()
}

/// Checks that a patch comes with its type, and only from a mutating webhook.
fn check_patch(is_mutating: bool, patch: &str, patch_type: Option<&str>) -> Result<(), String> {
    let problem = match (is_mutating, patch.is_empty(), patch_type) {
        (false, false, _) => "validating webhook may not return response.patch",
        (false, true, Some(_)) => "validating webhook may not return response.patchType",
        (true, false, None) => "webhook returned response.patch but not response.patchType",
        (true, true, Some(_)) => "webhook returned response.patchType but not response.patch",
        (true, false, Some("JSONPatch")) | (_, true, None) => return Ok(()),
        (true, false, Some("")) => "webhook returned invalid response.patchType of \"\"",
        (true, false, Some(other)) => return Err(format!("unsupported patch type {other:?}")),
    };
    Err(problem.to_owned())
}

/// A webhook's decision.
#[derive(Debug, Clone, PartialEq)]
pub struct Verdict {
    pub allowed: bool,
    /// Why it is not allowed; a `Status`, or null.
    pub status: Value,
    /// A JSON patch as text; empty: none.
    pub patch: Vec<u8>,
    pub warnings: Vec<String>,
    /// For the request's audit event.
    pub audit_annotations: BTreeMap<String, String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_known_version_is_used() {
        for (versions, expected) in [
            (json!(["v1"]), Some(ReviewVersion::V1)),
            (json!(["v2", "v1beta1", "v1"]), Some(ReviewVersion::V1Beta1)),
            (json!(["v2"]), None),
        ] {
            let found = ReviewVersion::select(list(&versions, ""));
            assert_eq!(found, expected, "{versions}");
        }
    }

    #[test]
    fn answers_are_verified() {
        let v1 = |response: Value| json!({"kind": KIND, "apiVersion": "admission.k8s.io/v1", "response": response});
        let (v1_version, beta) = (ReviewVersion::V1, ReviewVersion::V1Beta1);
        for (version, is_mutating, review, expected) in [
            (v1_version, true, json!({}), "webhook response was absent"),
            (
                v1_version,
                true,
                v1(json!({"uid": "b"})),
                "expected response.uid=\"a\", got \"b\"",
            ),
            (
                v1_version,
                true,
                json!({"response": {"uid": "a"}}),
                "expected webhook response of admission.k8s.io/v1, Kind=AdmissionReview, got /, Kind=",
            ),
            (
                v1_version,
                true,
                v1(json!({"uid": "a", "patch": "W10="})),
                "webhook returned response.patch but not response.patchType",
            ),
            (
                v1_version,
                true,
                v1(json!({"uid": "a", "patchType": "JSONPatch"})),
                "webhook returned response.patchType but not response.patch",
            ),
            (
                v1_version,
                true,
                v1(json!({"uid": "a", "patch": "W10=", "patchType": "Merge"})),
                "unsupported patch type \"Merge\"",
            ),
            (
                v1_version,
                false,
                v1(json!({"uid": "a", "patch": "W10=", "patchType": "JSONPatch"})),
                "validating webhook may not return response.patch",
            ),
            (
                v1_version,
                true,
                v1(json!({"uid": "a", "patch": "W10=", "patchType": "JSONPatch"})),
                "",
            ),
            (beta, true, json!({"response": {"patch": "W10="}}), ""),
            (
                beta,
                true,
                json!({"response": {"patch": "?"}}),
                "response.patch is not base64: Invalid symbol 63, offset 0.",
            ),
        ] {
            let read = version.read("a", is_mutating, &review);
            assert_eq!(read.err().unwrap_or_default(), expected, "{review}");
        }
        let allowed = json!({"response": {"allowed": true, "patch": "W10=", "warnings": ["w"], "auditAnnotations": {"a": "b"}}});
        let expected = Verdict {
            allowed: true,
            status: Value::Null,
            patch: b"[]".to_vec(),
            warnings: vec!["w".to_owned()],
            audit_annotations: BTreeMap::from([("a".to_owned(), "b".to_owned())]),
        };
        assert_eq!(beta.read("a", true, &allowed), Ok(expected));
    }
}
