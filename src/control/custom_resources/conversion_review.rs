//! Conversion of objects by a webhook: the request, and the checks of its answer.
//! <https://kubernetes.io/docs/tasks/extend-kubernetes/custom-resources/custom-resource-definition-versioning/#webhook-conversion>

use crate::go_format;
use crate::path::Path;
use crate::structural::metadata::{check_annotations, check_labels};
use coracle_object::json_fields::{Fields, FieldsMut};
use coracle_schema::FieldError;
use serde_json::{Map, Value, json};
use std::fmt::Display;

/// Versions of `ConversionReview` that servers understand.
pub const REVIEW_VERSIONS: [&str; 2] = ["v1", "v1beta1"];

const GROUP: &str = "apiextensions.k8s.io";
const KIND: &str = "ConversionReview";

/// `spec.conversion` of a definition whose strategy is `Webhook`.
#[derive(Debug)]
pub struct ConversionWebhook {
    /// `url` or `service`, and `caBundle`.
    pub client_config: Value,
    review_version: &'static str,
}

impl ConversionWebhook {
    pub(crate) fn new(conversion: &Value) -> Option<ConversionWebhook> {
        if conversion["strategy"] != "Webhook" {
            return None;
        }
        let webhook = &conversion["webhook"];
        let accepted = webhook["conversionReviewVersions"].as_array();
        let mut accepted = accepted.into_iter().flatten();
        let known = accepted.find_map(|accepted| {
            let mut versions = REVIEW_VERSIONS.into_iter();
            versions.find(|version| accepted == version)
        });
        Some(ConversionWebhook {
            client_config: webhook["clientConfig"].clone(),
            review_version: known.unwrap_or(REVIEW_VERSIONS[0]),
        })
    }

    /// A request to convert objects to `api_version`.
    pub fn request(&self, uid: &str, api_version: &str, objects: Vec<Value>) -> Value {
        let mut request = json!({"uid": uid, "desiredAPIVersion": api_version});
        request.set("objects", objects);
        let mut review = json!({"kind": KIND});
        review.set("apiVersion", format!("{GROUP}/{}", self.review_version));
        review.set("request", request);
        review
    }

    /// The error of a request that was not answered.
    pub fn failure(&self, request: &Value, cause: impl Display) -> String {
        let webhook = webhook_of(first_object(&request["request"]));
        format!("{webhook} failed: {cause}")
    }

    /// The converted objects. Their metadata may differ from that in the request only in labels and annotations.
    pub fn accept(&self, request: &Value, answer: Value) -> Result<Vec<Value>, String> {
        let request = &request["request"];
        let originals = request["objects"].as_array().map_or(&[][..], Vec::as_slice);
        let webhook = webhook_of(first_object(request));
        let mut objects = self
            .converted_objects(text(&request["uid"]), answer)
            .map_err(|problem| format!("{webhook} failed: {problem}"))?;
        if objects.len() != originals.len() {
            return Err(format!(
                "{webhook} returned {} objects, expected {}",
                objects.len(),
                originals.len()
            ));
        }
        let api_version = text(&request["desiredAPIVersion"]);
        for (index, (original, object)) in originals.iter().zip(&mut objects).enumerate() {
            check_identity(api_version, index, original, object)
                .and_then(|()| restore_metadata(original, object))
                .map_err(|problem| format!("{webhook} returned {problem}"))?;
        }
        Ok(objects)
    }

    fn converted_objects(&self, uid: &str, mut answer: Value) -> Result<Vec<Value>, String> {
        // Webhooks for v1beta1 never had to return version and uid.
        let is_strict = self.review_version != "v1beta1";
        let expected = format!("{GROUP}/{}, Kind={KIND}", self.review_version);
        let given = version_and_kind(&answer);
        if is_strict && given != expected {
            return Err(format!(
                "expected webhook response of {expected}, got {given}"
            ));
        }
        let Some(response) = answer.get_mut("response").filter(|it| !it.is_null()) else {
            return Err("no response provided".to_owned());
        };
        let given = text(&response["uid"]);
        if is_strict && given != uid {
            return Err(format!("expected response.uid={uid:?}, got {given:?}"));
        }
        let result = &response["result"];
        match (text(&result["status"]), text(&result["message"])) {
            ("Success", _) => {}
            (status, "") => {
                return Err(format!(
                    "response.result.status was '{status}', not 'Success'"
                ));
            }
            (_, message) => return Err(message.to_owned()),
        }
        match response.get_mut("convertedObjects").map(Value::take) {
            Some(Value::Array(objects)) => Ok(objects),
            _ => Ok(Vec::new()),
        }
    }
}

fn first_object(request: &Value) -> &Value {
    request["objects"].get(0).unwrap_or(&Value::Null)
}

/// How errors name the webhook: by the version and kind of the first object that it gets.
fn webhook_of(object: &Value) -> String {
    format!("conversion webhook for {}", version_and_kind(object))
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// `example.com/v1, Kind=Widget`
fn version_and_kind(object: &Value) -> String {
    let api_version = text(&object["apiVersion"]);
    let slash = if api_version.contains('/') { "" } else { "/" };
    format!("{slash}{api_version}, Kind={}", text(&object["kind"]))
}

/// Checks what tells that an answer is the same object in the requested version.
fn check_identity(
    api_version: &str,
    index: usize,
    object: &Value,
    converted: &Value,
) -> Result<(), String> {
    let differs = |what: &str, expected: &str, received: &str| {
        format!(
            "invalid object at index {index}: invalid {what} (expected {expected}, received {received})"
        )
    };
    let received = text(&converted["apiVersion"]);
    if received != api_version {
        return Err(differs("groupVersion", api_version, received));
    }
    let (expected, received) = (text(&object["kind"]), text(&converted["kind"]));
    if received != expected {
        return Err(differs("kind", expected, received));
    }
    for (field, name) in [("name", "name"), ("namespace", "namespace"), ("uid", "UID")] {
        let [expected, received] =
            [object, converted].map(|object| text(object.field(["metadata", field])));
        if expected != received {
            return Err(format!(
                "invalid object: must have the same {name}: {expected} != {received}"
            ));
        }
    }
    Ok(())
}

/// Gives a converted object the metadata of the original, with its own labels and annotations.
fn restore_metadata(original: &Value, converted: &mut Value) -> Result<(), String> {
    let invalid = |problem: String| format!("invalid metadata: {problem}");
    let Some(received) = converted.get_mut("metadata").map(Value::take) else {
        return Err(invalid("missing metadata in converted object".to_owned()));
    };
    let Value::Object(mut received) = received else {
        let given = go_format::type_name(&received);
        return Err(invalid(format!(
            "invalid metadata of type {given} in converted object"
        )));
    };
    let mut metadata = original["metadata"].clone();
    if let Value::Object(metadata) = &mut metadata {
        for field in ["labels", "annotations"] {
            let texts = texts(field, received.remove(field)).map_err(invalid)?;
            let Some(texts) = texts else {
                metadata.shift_remove(field);
                continue;
            };
            if metadata.get(field).and_then(Value::as_object) != Some(&texts) {
                check_texts(field, &texts).map_err(invalid)?;
                metadata.insert(field.to_owned(), texts.into());
            }
        }
    }
    converted.set("metadata", metadata);
    Ok(())
}

/// The labels or annotations of an answer, which must be texts.
fn texts(field: &str, value: Option<Value>) -> Result<Option<Map<String, Value>>, String> {
    let texts = match value {
        None | Some(Value::Null) => return Ok(None),
        Some(Value::Object(texts)) => texts,
        Some(other) => {
            let given = go_format::type_name(&other);
            return Err(format!(
                "invalid metadata.{field} of type {given} in converted object"
            ));
        }
    };
    if let Some((key, value)) = texts.iter().find(|(_, value)| !value.is_string()) {
        let given = go_format::type_name(value);
        return Err(format!(
            "metadata.{field}[{key}] must be a string, but is {given} in converted object"
        ));
    }
    Ok(Some(texts))
}

fn check_texts(field: &str, texts: &Map<String, Value>) -> Result<(), String> {
    let (metadata, mut errors) = (Path::ROOT.field("metadata"), Vec::new());
    if field == "labels" {
        check_labels(texts, &metadata.field("labels"), &mut errors);
    } else {
        // Upstream leaves out the last letter.
        check_annotations(texts, &metadata.field("annotation"), &mut errors);
    }
    let shown = |error: &FieldError| format!("{}: {}", error.field, error.message);
    let shown: Vec<String> = errors.iter().map(shown).collect();
    match shown.as_slice() {
        [] => Ok(()),
        [only] => Err(only.clone()),
        many => Err(format!("[{}]", many.join(", "))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TARGET: &str = "example.com/v2";

    fn webhook(version: &str) -> ConversionWebhook {
        let webhook = json!({"conversionReviewVersions": ["v7", version], "clientConfig": {}});
        ConversionWebhook::new(&json!({"strategy": "Webhook", "webhook": webhook})).unwrap()
    }

    fn site() -> Value {
        let metadata = json!({"name": "a", "uid": "1", "generation": 3, "labels": {"a": "b"}});
        json!({"apiVersion": "example.com/v1", "kind": "Site", "metadata": metadata, "spec": 1})
    }

    /// The object after the answer, or the error.
    fn accept(version: &str, answer: Value) -> Result<Value, String> {
        let webhook = webhook(version);
        let request = webhook.request("u", TARGET, vec![site()]);
        let objects = webhook.accept(&request, answer)?;
        Ok(objects.into_iter().next().unwrap())
    }

    fn answer(response: Value) -> Value {
        json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "ConversionReview", "response": response})
    }

    fn success(objects: &Value) -> Value {
        answer(json!({"uid": "u", "result": {"status": "Success"}, "convertedObjects": objects}))
    }

    #[test]
    fn the_request_has_the_first_known_version() {
        let request = webhook("v1beta1").request("u", TARGET, vec![site()]);
        let expected = json!({
            "apiVersion": "apiextensions.k8s.io/v1beta1",
            "kind": "ConversionReview",
            "request": {"uid": "u", "desiredAPIVersion": TARGET, "objects": [site()]},
        });
        assert_eq!(request, expected);
    }

    #[test]
    fn only_labels_and_annotations_of_the_metadata_change() {
        let mut converted = site();
        converted["apiVersion"] = TARGET.into();
        converted["spec"] = 2.into();
        let mut expected = converted.clone();
        expected["metadata"]["annotations"] = json!({"x": "y"});
        expected["metadata"]
            .as_object_mut()
            .unwrap()
            .remove("labels");
        converted["metadata"] =
            json!({"name": "a", "uid": "1", "generation": 7, "annotations": {"x": "y"}});
        assert_eq!(accept("v1", success(&json!([converted]))), Ok(expected));
    }

    #[test]
    fn wrong_answers_are_refused() {
        let changed = |pointer: &str, value: Value| {
            let mut object = site();
            object["apiVersion"] = TARGET.into();
            *object.pointer_mut(pointer).unwrap() = value;
            success(&json!([object]))
        };
        let failure = |result: Value| answer(json!({"uid": "u", "result": result}));
        for (answer, expected) in [
            (
                json!([]),
                "failed: expected webhook response of apiextensions.k8s.io/v1, Kind=ConversionReview, got /, Kind=",
            ),
            (answer(Value::Null), "failed: no response provided"),
            (
                answer(json!("x")),
                "failed: expected response.uid=\"u\", got \"\"",
            ),
            (
                failure(json!({"status": "Failure", "message": "no"})),
                "failed: no",
            ),
            (
                failure(json!({})),
                "failed: response.result.status was '', not 'Success'",
            ),
            (success(&json!(null)), "returned 0 objects, expected 1"),
            (
                success(&json!([1])),
                "returned invalid object at index 0: invalid groupVersion (expected example.com/v2, received )",
            ),
            (
                changed("/kind", "Page".into()),
                "returned invalid object at index 0: invalid kind (expected Site, received Page)",
            ),
            (
                changed("/metadata/name", "b".into()),
                "returned invalid object: must have the same name: a != b",
            ),
            (
                changed("/metadata/uid", "2".into()),
                "returned invalid object: must have the same UID: 1 != 2",
            ),
            (
                changed("/metadata/labels", json!([])),
                "returned invalid metadata: invalid metadata.labels of type []interface {} in converted object",
            ),
            (
                changed("/metadata/labels", json!({"a": 1})),
                "returned invalid metadata: metadata.labels[a] must be a string, but is int64 in converted object",
            ),
        ] {
            let error = accept("v1", answer.clone()).unwrap_err();
            let expected = format!("conversion webhook for example.com/v1, Kind=Site {expected}");
            assert_eq!(error, expected, "{answer}");
        }
        let invalid = accept("v1", changed("/metadata/labels", json!({"/": "b"})));
        assert!(
            invalid
                .unwrap_err()
                .contains("metadata.labels: Invalid value: \"/\"")
        );
    }

    #[test]
    fn answers_in_v1beta1_need_no_identity() {
        let mut converted = site();
        converted["apiVersion"] = TARGET.into();
        let response = json!({"result": {"status": "Success"}, "convertedObjects": [converted]});
        assert_eq!(
            accept("v1beta1", json!({"response": response})),
            Ok(converted)
        );
        for odd in [json!([]), json!("x"), json!({"response": "x"})] {
            assert!(accept("v1beta1", odd).is_err());
        }
    }
}
