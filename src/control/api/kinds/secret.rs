//! Secrets.

use super::config_map::{DATA_BYTES_MAX, validate_base64_map, validate_immutable};
use super::errors::{Errors, IMMUTABLE};
use super::fields::{set_default, set_default_text, set_or_remove};
use super::{FieldError, Strategy, metadata};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use coracle_object::json_fields::{Fields, FieldsMut, text};
use coracle_object::names;
use serde_json::{Value, json};

/// Required keys by type of secret.
const REQUIRED_KEYS: &[(&str, &[&str])] = &[
    ("kubernetes.io/dockerconfigjson", &[".dockerconfigjson"]),
    ("kubernetes.io/dockercfg", &[".dockercfg"]),
    ("kubernetes.io/ssh-auth", &["ssh-privatekey"]),
    ("kubernetes.io/tls", &["tls.crt", "tls.key"]),
];

/// Type of secrets that a controller fills with a token for the service account in the annotation.
const ACCOUNT_TOKEN: &str = "kubernetes.io/service-account-token";
const ACCOUNT_NAME: &str = "kubernetes.io/service-account.name";

pub struct Secret;

impl Strategy for Secret {
    /// `stringData` is write-only: its values are moved to `data`.
    fn default(&self, object: &mut Value) {
        set_default_text(object, "type", "Opaque");
        let Some(Value::Object(plain)) = object
            .as_object_mut()
            .and_then(|o| o.shift_remove("stringData"))
        else {
            return;
        };
        set_default(object, "data", json!({}));
        for (key, value) in plain {
            set_or_remove(
                object.field_mut("data"),
                &key,
                STANDARD.encode(value.as_str().unwrap_or_default()).into(),
            );
        }
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = Errors {
            list: metadata::validate(object, names::check_subdomain),
        };
        if validate_base64_map(object, "data", &mut errors) > DATA_BYTES_MAX {
            errors.push(FieldError::too_long("data", DATA_BYTES_MAX));
        }
        let required = REQUIRED_KEYS
            .iter()
            .find(|(kind, _)| *kind == text(object, "/type"));
        for key in required.map_or(&[][..], |(_, keys)| keys) {
            let field = format!("data[{key}]");
            let Some(value) = object.field(["data", *key]).as_str() else {
                errors.push(FieldError::required(field, ""));
                continue;
            };
            let is_object = || {
                let decoded = STANDARD.decode(value).unwrap_or_default();
                let is_json = serde_json::from_slice::<serde::de::IgnoredAny>(&decoded).is_ok();
                is_json && decoded.trim_ascii_start().starts_with(b"{")
            };
            if key.starts_with(".docker") && !is_object() {
                errors.push(FieldError::invalid_hidden(
                    field,
                    "<secret contents redacted>: must be a JSON object",
                ));
            }
        }
        let missing: &[&str] = match text(object, "/type") {
            "kubernetes.io/basic-auth"
                if ["username", "password"]
                    .iter()
                    .all(|key| object.field(["data", *key]).is_null()) =>
            {
                &["username", "password"]
            }
            "kubernetes.io/ssh-auth" if object.field(["data", "ssh-privatekey"]) == "" => {
                &["ssh-privatekey"]
            }
            _ => &[],
        };
        for key in missing {
            errors.push(FieldError::required(format!("data[{key}]"), ""));
        }
        if text(object, "/type") == ACCOUNT_TOKEN
            && object
                .field(["metadata", "annotations", ACCOUNT_NAME])
                .as_str()
                .is_none_or(str::is_empty)
        {
            let field = format!("metadata.annotations[{ACCOUNT_NAME}]");
            errors.push(FieldError::required(field, ""));
        }
        errors.list
    }

    fn validate_update(&self, old: &Value, object: &Value) -> Vec<FieldError> {
        let mut errors = metadata::validate_update(old, object);
        if old["type"] != object["type"] {
            errors.push(FieldError::invalid("type", &object["type"], IMMUTABLE));
        }
        errors.extend(validate_immutable(old, object, &["data"]));
        errors
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_become_data() {
        let mut secret = json!({"metadata": {"name": "a"}, "data": {"k": "eA==", "l": "eQ=="}, "stringData": {"k": "hi"}});
        Secret.default(&mut secret);
        assert_eq!(
            secret,
            json!({"metadata": {"name": "a"}, "data": {"k": "aGk=", "l": "eQ=="}, "type": "Opaque"})
        );
        assert_eq!(Secret.validate(&secret), []);
    }

    #[test]
    fn types_have_keys_and_stay() {
        let tls = json!({"metadata": {"name": "a"}, "type": "kubernetes.io/tls", "data": {"tls.crt": ""}});
        assert_eq!(Secret.validate(&tls)[0].field, "data[tls.key]");
        for (config, want) in [("e30=", ""), ("bm8=", "data[.dockerconfigjson]")] {
            let secret = json!({"metadata": {"name": "a"}, "type": "kubernetes.io/dockerconfigjson", "data": {".dockerconfigjson": config}});
            let errors = Secret.validate(&secret);
            let found: Vec<String> = errors.into_iter().map(|e| e.field).collect();
            assert_eq!(found.join(" "), want, "{config}");
        }
        let token = json!({"metadata": {"name": "a"}, "type": ACCOUNT_TOKEN});
        assert_eq!(
            Secret.validate(&token)[0].field,
            "metadata.annotations[kubernetes.io/service-account.name]"
        );
        let opaque = json!({"metadata": {"name": "a"}, "type": "Opaque"});
        assert_eq!(Secret.validate_update(&tls, &opaque)[0].field, "type");
        let wrong = json!({"metadata": {"name": "a"}, "data": {"k": "not base64"}});
        assert!(!Secret.validate(&wrong)[0].message.contains("not base64"));
    }
}
