//! Values that differ between sites. They replace `${NAME}` inside the strings of parsed objects, so a value cannot
//! change an object's structure.

use crate::compose;
use coracle_compose::existing::project_of;
use coracle_object::json_fields::{FieldsMut, text};
use coracle_object::text::split_while;
use data_encoding::BASE64;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The most that values may add to the objects of a release.
const INSERTED_BYTES_MAX: usize = 16 << 20;

/// A name that a release needs a value for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Declaration {
    pub name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default: Option<String>,
    pub is_secret: bool,
}

/// By the site's public key.
pub type SiteTable = BTreeMap<String, SiteEntry>;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SiteEntry {
    /// For people.
    pub name: String,
    pub values: BTreeMap<String, String>,
    /// Sealed.
    pub secrets: BTreeMap<String, String>,
}

impl SiteEntry {
    pub fn get(&self, declaration: &Declaration) -> Option<&String> {
        let map = if declaration.is_secret {
            &self.secrets
        } else {
            &self.values
        };
        map.get(&declaration.name)
    }
}

#[derive(Debug, thiserror::Error)]
pub enum ValueError {
    #[error(
        "the secret {0} can only be used in `stringData` or `data` of a Secret; refer to it with `secretKeyRef`"
    )]
    SecretExposed(String),
    #[error("the secret {0} can only be used in a service's environment and commands")]
    SecretInProject(String),
    #[error("the values add more than 16 MiB to the objects")]
    TooLarge,
}

pub enum Replacement {
    Text(String),
    Secret(Vec<u8>),
}

fn is_name_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || character == '_'
}

pub fn is_name(name: &str) -> bool {
    !name.is_empty() && name.chars().all(is_name_character)
}

/// Replaces the names that `values` has. `$${NAME}` gives a literal `${NAME}` for them; all other text stays. In the
/// objects of a Compose project it replaces only markers.
///
/// Returns all names that the objects mention, also those without a value.
pub fn substitute(
    objects: &mut [Value],
    values: &BTreeMap<String, Replacement>,
) -> Result<BTreeSet<String>, ValueError> {
    let mut substitution = Substitution {
        values,
        mentioned: BTreeSet::new(),
        inserted_bytes: 0,
        is_compose: false,
    };
    for object in objects {
        substitution.is_compose = project_of(object).is_some();
        let is_secret = text(object, "/kind") == "Secret" && text(object, "/apiVersion") == "v1";
        let data = if is_secret {
            substitution.take_secret_data(object)?
        } else {
            BTreeMap::new()
        };

        substitution.walk(object)?;
        for (key, bytes) in data {
            object.set(["data", key.as_str()], BASE64.encode(&bytes));
        }
    }
    Ok(substitution.mentioned)
}

/// Moves a Secret's `stringData` to `data`. The API stores only that, so a later apply could not remove those keys.
pub fn encode_string_data(object: &mut Value) {
    let is_secret = text(object, "/kind") == "Secret" && text(object, "/apiVersion") == "v1";
    let is_valid = object
        .get("stringData")
        .and_then(Value::as_object)
        .is_some_and(|entries| entries.values().all(Value::is_string));

    if is_secret
        && is_valid
        && let Some(Value::Object(entries)) = object
            .as_object_mut()
            .and_then(|fields| fields.shift_remove("stringData"))
    {
        for (key, value) in entries {
            object.set(
                ["data", key.as_str()],
                BASE64.encode(value.as_str().unwrap_or_default().as_bytes()),
            );
        }
    }
}

struct Substitution<'a> {
    values: &'a BTreeMap<String, Replacement>,
    mentioned: BTreeSet<String>,
    inserted_bytes: usize,
    /// Whether the current object belongs to a Compose project.
    is_compose: bool,
}

impl Substitution<'_> {
    /// Removes a Secret's entries that have placeholders, and returns their new content, which may be binary.
    fn take_secret_data(
        &mut self,
        secret: &mut Value,
    ) -> Result<BTreeMap<String, Vec<u8>>, ValueError> {
        let mut taken = BTreeMap::new();
        for field in ["data", "stringData"] {
            let Some(Value::Object(entries)) = secret.get_mut(field) else {
                continue;
            };
            for (key, entry) in entries.clone() {
                let Value::String(mut template) = entry else {
                    continue;
                };
                // Helm, kustomize and kubectl encode the placeholder like any other content.
                if field == "data"
                    && let Ok(bytes) = BASE64.decode(template.replace('\n', "").as_bytes())
                    && let Ok(decoded) = String::from_utf8(bytes)
                {
                    template = decoded;
                }

                let expanded = self.expand(&template, true)?;
                if expanded != template.as_bytes() {
                    entries.shift_remove(&key);
                    taken.insert(key, expanded);
                }
            }
        }
        Ok(taken)
    }

    fn walk(&mut self, value: &mut Value) -> Result<(), ValueError> {
        match value {
            Value::String(template) if self.is_compose || template.contains("${") => {
                let expanded = self.expand(template, false)?;
                *template = String::from_utf8_lossy(&expanded).into_owned();
                Ok(())
            }
            Value::Array(items) => items.iter_mut().try_for_each(|item| self.walk(item)),
            Value::Object(fields) => fields.values_mut().try_for_each(|field| self.walk(field)),
            _ => Ok(()),
        }
    }

    fn expand(&mut self, template: &str, allows_secrets: bool) -> Result<Vec<u8>, ValueError> {
        if self.is_compose {
            return self.expand_markers(template, allows_secrets);
        }

        let mut out = Vec::new();
        let mut rest = template;
        while let Some((before, inside)) = rest.split_once("${") {
            out.extend(before.as_bytes());
            rest = inside;

            let (name, after) = split_while(inside, is_name_character);
            let after = after.strip_prefix('}');
            self.mentioned.extend(after.map(|_| name.to_owned()));
            let Some((after, replacement)) = after.zip(self.values.get(name)) else {
                out.extend(b"${");
                continue;
            };
            if before.ends_with('$') {
                out.push(b'{');
                continue;
            }

            let bytes = match replacement {
                Replacement::Text(value) => value.as_bytes(),
                Replacement::Secret(bytes) if allows_secrets => bytes,
                Replacement::Secret(_) => return Err(ValueError::SecretExposed(name.to_owned())),
            };
            self.insert(bytes, &mut out)?;
            rest = after;
        }
        out.extend(rest.as_bytes());
        Ok(out)
    }

    fn expand_markers(
        &mut self,
        template: &str,
        is_secret_data: bool,
    ) -> Result<Vec<u8>, ValueError> {
        let mut out = Vec::new();
        let mut rest = template;
        while let Some((before, inside)) = rest.split_once(compose::MARKER_START) {
            out.extend(before.as_bytes());
            rest = inside;

            let found = compose::split_name(inside);
            let replacement = found.as_ref().and_then(|(name, _)| {
                self.mentioned.insert(name.clone());
                self.values.get(name)
            });
            let Some(((name, after), replacement)) = found.zip(replacement) else {
                out.extend(compose::MARKER_START.as_bytes());
                continue;
            };

            match (replacement, is_secret_data) {
                (Replacement::Text(value), true) => self.insert(value.as_bytes(), &mut out)?,
                // The kubelet expands `$(NAME)` and `$$` in commands.
                (Replacement::Text(value), false) => {
                    self.insert(value.replace('$', "$$").as_bytes(), &mut out)?;
                }
                (Replacement::Secret(bytes), true) => self.insert(bytes, &mut out)?,
                (Replacement::Secret(_), false) => return Err(ValueError::SecretInProject(name)),
            }
            rest = after;
        }
        out.extend(rest.as_bytes());
        Ok(out)
    }

    fn insert(&mut self, bytes: &[u8], out: &mut Vec<u8>) -> Result<(), ValueError> {
        self.inserted_bytes += bytes.len();
        if self.inserted_bytes > INSERTED_BYTES_MAX {
            return Err(ValueError::TooLarge);
        }
        out.extend(bytes);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::json;

    fn replace(mut object: Value, value: &str) -> Result<Value, ValueError> {
        let values = BTreeMap::from([
            ("A".to_owned(), Replacement::Text(value.to_owned())),
            ("S".to_owned(), Replacement::Secret(vec![0xff])),
        ]);
        substitute(std::slice::from_mut(&mut object), &values)?;
        Ok(object)
    }

    #[test]
    fn only_declared_names_are_replaced() {
        for (template, expected) in [
            ("${A}${A}é", "xxé"),
            ("$${A} $${B} $${S}", "${A} $${B} ${S}"),
            ("${B:-${A}} $A $(A) ${A", "${B:-x} $A $(A) ${A"),
        ] {
            assert_eq!(replace(json!(template), "x").unwrap(), expected);
        }
        assert!(matches!(
            replace(json!("${A}".repeat(17)), &"x".repeat(1 << 20)),
            Err(ValueError::TooLarge)
        ));
    }

    #[test]
    fn secrets_stay_in_the_data_of_secrets() {
        let mut secret =
            json!({"apiVersion": "v1", "kind": "Secret", "stringData": {"a": "${S}", "b": "b"}});
        secret["data"] = json!({"c": BASE64.encode(b"${S}"), "d": "${S}", "e": "/v4="});
        let replaced = replace(secret.clone(), "").unwrap();
        assert_eq!(replaced["stringData"], json!({"b": "b"}));
        assert_eq!(
            replaced["data"],
            json!({"a": "/w==", "c": "/w==", "d": "/w==", "e": "/v4="})
        );

        secret["metadata"] = json!({"name": "${S}"});
        assert!(replace(secret, "").is_err());
        assert!(replace(json!({"kind": "ConfigMap", "data": {"a": "${S}"}}), "").is_err());
    }

    #[test]
    fn string_data_becomes_data() {
        let mut secret = json!({"apiVersion": "v1", "kind": "Secret", "data": {"a": ""}, "stringData": {"a": "x"}});
        encode_string_data(&mut secret);
        assert_eq!(
            secret,
            json!({"apiVersion": "v1", "kind": "Secret", "data": {"a": "eA=="}})
        );
    }

    proptest! {
        #[test]
        fn a_value_is_inserted_literally(around in "[${}Bé\"]{0,12}", value in "[${}AS\"\n]{0,12}") {
            let replaced = replace(json!([format!("{around} ${{A}}{around}")]), &value).unwrap();
            prop_assert_eq!(replaced, json!([format!("{around} {value}{around}")]));
        }
    }
}
