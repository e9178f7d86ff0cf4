//! Objects of custom kinds in another version, as far as that takes no webhook: all versions have the same fields.

use super::CustomVersion;
use crate::kinds::objects::managed_fields;
use coracle_custom_resources::{Definition, Version};
use coracle_object::json_fields::{Fields, FieldsMut};
use coracle_object::json_text;
use coracle_store::Revision;
use serde_json::Value;

impl CustomVersion {
    /// The version in which objects are stored.
    pub fn stored_version(&self) -> Option<String> {
        self.slot.stored_version.lock().clone()
    }

    /// A stored object in this version.
    pub fn convert(&self, mut object: Value) -> Value {
        self.normalize(&mut object);
        if let Some((_, definition)) = self.definition() {
            copy_fields(&definition, self.version, &mut object);
        }
        object
    }

    /// See [`normalize_stored`]. With a webhook, this has happened before it converted the object.
    pub fn normalize(&self, object: &mut Value) {
        if let Some((revision, definition)) = self.definition()
            && definition.webhook.is_none()
        {
            normalize_stored(&definition, revision, object);
        }
    }

    /// The object as it is stored.
    pub fn to_stored(&self, mut object: Value) -> Value {
        if let Some((_, definition)) = self.definition()
            && let Some(stored) = definition.stored_version()
            && (stored.name != self.version || lacks_default_status(stored, &object))
        {
            copy_fields(&definition, &stored.name, &mut object);
            // Readers of this version copy it.
            stored.default(&mut object);
        }
        object
    }

    /// Whether an object is stored in the version that its definition names for that.
    pub fn is_stored_version(&self, json: &[u8]) -> bool {
        header(json).map(|(version, _)| version) == self.stored_version().as_deref()
    }

    /// Whether a stored object may look different in this version: it is stored in another one, or not
    /// [normalized](is_normalized).
    pub fn differs(&self, json: &[u8]) -> bool {
        let Some((revision, definition)) = self.definition() else {
            return false;
        };
        header(json).is_none_or(|(version, _)| version != self.version)
            || (definition.webhook.is_none() && !is_normalized(&definition, revision, json))
    }
}

/// Creation drops the status, if it is a subresource. Earlier releases stored the object without its default.
pub fn lacks_default_status(version: &Version, object: &Value) -> bool {
    version.has_default_status() && object.get("status").is_none()
}

/// Whether [`normalize_stored`] has nothing to do. It does not decode the object.
pub fn is_normalized(definition: &Definition, changed: Revision, json: &[u8]) -> bool {
    let Some((version, written)) = header(json) else {
        return false;
    };
    let version = definition.version(version);
    let needs_status = version.is_some_and(Version::has_default_status);
    written >= changed && (!needs_status || json_text::field(json, "status").is_some())
}

/// Brings an object that was written before its definition changed, or without its default status, into the form that its
/// version has now: without fields that the schema lacks, and with defaults.
pub fn normalize_stored(definition: &Definition, changed: Revision, object: &mut Value) {
    let api_version = object["apiVersion"].as_str().unwrap_or_default();
    let (_, version) = api_version.split_once('/').unwrap_or_default();
    let Some(version) = definition.version(version) else {
        return;
    };

    let written = object.field(["metadata", "resourceVersion"]).as_str();
    let written = written.and_then(|written| written.parse().ok());
    let is_current = written.is_some_and(|written| Revision(written) >= changed);
    if is_current && !lacks_default_status(version, object) {
        return;
    }

    let owners = managed_fields::detach(object);
    let _ = version.prune(object);
    version.default(object);
    managed_fields::attach(owners, object);
}

/// Changes the version of an object, and removes fields that the new one lacks.
fn copy_fields(definition: &Definition, version: &str, object: &mut Value) {
    let api_version = format!("{}/{version}", definition.group);
    if object["apiVersion"] == api_version {
        return;
    }
    let owners = managed_fields::detach(object);
    object.set("apiVersion", api_version);
    if let Some(version) = definition.version(version) {
        let _ = version.prune(object);
    }
    managed_fields::attach(owners, object);
}

/// The version and revision of a stored object. Its encoder writes them first.
pub fn header(json: &[u8]) -> Option<(&str, Revision)> {
    let head = json.get(..1024).unwrap_or(json);
    // Only the beginning matters, so a character that was cut off is no problem.
    let text = match std::str::from_utf8(head) {
        Ok(text) => text,
        Err(_) => head.utf8_chunks().next()?.valid(),
    };
    let rest = text.strip_prefix("{\"kind\":\"")?;
    let (_, rest) = rest.split_once("\",\"apiVersion\":\"")?;
    let (api_version, rest) = rest.split_once("\",\"metadata\":{\"resourceVersion\":\"")?;
    let (revision, _) = rest.split_once('"')?;
    let (_, version) = api_version.split_once('/')?;
    Some((version, Revision(revision.parse().ok()?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_objects_begin_with_their_version() {
        let json = br#"{"kind":"Widget","apiVersion":"example.com/v1","metadata":{"resourceVersion":"7","name":"a"}}"#;
        assert_eq!(header(json), Some(("v1", Revision(7))));
        assert_eq!(header(br#"{"metadata":{"resourceVersion":"7"}}"#), None);
    }
}
