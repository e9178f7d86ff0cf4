//! Parses `app=web tier-` into keys to set and to remove, and applies them to a map.

use super::MetadataField;
use coracle_object::json_fields::FieldsMut;
use serde_json::{Map as JsonMap, Value, json};

/// Keys to set and keys to remove.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Pairs {
    pub set: Vec<(String, String)>,
    pub remove: Vec<String>,
}

/// Splits `pod web app=web tier-` into the arguments that select objects and the changes.
pub fn split(arguments: &[String], map: MetadataField) -> Result<(Vec<String>, Pairs), String> {
    let begin = arguments
        .iter()
        .position(|argument| is_pair(argument))
        .unwrap_or(arguments.len());
    let (targets, rest) = arguments.split_at(begin);
    let mut pairs = Pairs::default();
    for word in rest {
        if !is_pair(word) {
            return Err(format!(
                "all resources must be specified before {} changes: {word}",
                map.noun()
            ));
        }
        match word.split_once('=') {
            Some((key, value)) => pairs.set.push((key.to_owned(), value.to_owned())),
            None => pairs
                .remove
                .push(word.strip_suffix('-').unwrap_or(word).to_owned()),
        }
    }
    if let Some(both) = pairs
        .remove
        .iter()
        .find(|key| pairs.set.iter().any(|(set, _)| set == *key))
    {
        return Err(format!(
            "can not both modify and remove {} \"{both}\" in the same command",
            map.article()
        ));
    }
    Ok((targets.to_vec(), pairs))
}

fn is_pair(argument: &str) -> bool {
    (argument.contains('=') && !argument.starts_with('='))
        || (argument.ends_with('-') && argument != "-")
}

impl Pairs {
    pub fn is_empty(&self) -> bool {
        self.set.is_empty() && self.remove.is_empty()
    }

    /// Rejects changes of existing values.
    pub fn check(
        &self,
        current: &JsonMap<String, Value>,
        map: MetadataField,
    ) -> Result<(), String> {
        let conflicts: Vec<String> = self
            .set
            .iter()
            .filter_map(|(key, value)| {
                let there = current.get(key)?.as_str().unwrap_or_default();
                (there != value).then(|| format!("'{key}' already has a value ({there})"))
            })
            .collect();
        if conflicts.is_empty() {
            return Ok(());
        }
        Err(match map {
            MetadataField::Labels => format!("{}, and --overwrite is false", conflicts.join("; ")),
            MetadataField::Annotations => format!(
                "--overwrite is false but found the following declared annotation(s): {}",
                conflicts.join("; ")
            ),
        })
    }

    /// The merge patch for `metadata`.
    pub fn patch(&self, map: MetadataField, resource_version: Option<&str>) -> Value {
        let mut changes = JsonMap::new();
        for key in &self.remove {
            changes.insert(key.clone(), Value::Null);
        }
        for (key, value) in &self.set {
            changes.insert(key.clone(), json!(value));
        }
        let mut metadata = json!({map.field(): changes});
        if let Some(version) = resource_version {
            metadata.set("resourceVersion", json!(version));
        }
        json!({"metadata": metadata})
    }

    /// Keys to remove that do not exist.
    pub fn missing<'a>(&'a self, current: &JsonMap<String, Value>) -> Vec<&'a str> {
        self.remove
            .iter()
            .filter(|key| !current.contains_key(*key))
            .map(String::as_str)
            .collect()
    }

    /// Whether the pairs change `current`.
    pub fn changes(&self, current: &JsonMap<String, Value>) -> bool {
        self.remove.iter().any(|key| current.contains_key(key))
            || self
                .set
                .iter()
                .any(|(key, value)| current.get(key).and_then(Value::as_str) != Some(value))
    }

    /// The word for the change in kubectl's output.
    pub fn verb(&self, current: &JsonMap<String, Value>, map: MetadataField) -> &'static str {
        match map {
            MetadataField::Annotations => "annotated",
            MetadataField::Labels if !self.changes(current) => "not labeled",
            MetadataField::Labels if self.set.is_empty() => "unlabeled",
            MetadataField::Labels => "labeled",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<String> {
        line.split(' ').map(str::to_owned).collect()
    }

    #[test]
    fn command_lines_are_split() {
        for (line, targets, set, removed) in [
            ("pod web app=web", "pod web", "app=web", ""),
            ("pod/web a=1 b- c=x=y", "pod/web", "a=1 c=x=y", "b"),
            ("pods a=", "pods", "a=", ""),
            ("pods", "pods", "", ""),
        ] {
            let (found, pairs) = split(&words(line), MetadataField::Labels).unwrap();
            assert_eq!(found.join(" "), targets, "{line}");
            let texts: Vec<String> = pairs.set.iter().map(|(k, v)| format!("{k}={v}")).collect();
            assert_eq!(texts.join(" "), set, "{line}");
            assert_eq!(pairs.remove.join(" "), removed, "{line}");
        }
        for line in ["pod a=1 web", "pod web a=1 a-"] {
            assert!(
                split(&words(line), MetadataField::Labels).is_err(),
                "{line}"
            );
        }
    }

    #[test]
    fn changes_and_refusals_are_kubectls() {
        let current = json!({"a": "1", "b": "2"});
        let current = current.as_object().unwrap();
        for (line, verb, refused) in [
            ("p a=1", "not labeled", None),
            ("p c=1", "labeled", None),
            ("p a-", "unlabeled", None),
            ("p z-", "not labeled", None),
            (
                "p a=2",
                "labeled",
                Some("'a' already has a value (1), and --overwrite is false"),
            ),
        ] {
            let (_, pairs) = split(&words(line), MetadataField::Labels).unwrap();
            assert_eq!(pairs.verb(current, MetadataField::Labels), verb, "{line}");
            let check = pairs.check(current, MetadataField::Labels).err();
            assert_eq!(check.as_deref(), refused, "{line}");
        }
        let (_, pairs) = split(&words("p a=2 b-"), MetadataField::Annotations).unwrap();
        assert_eq!(
            pairs.patch(MetadataField::Annotations, Some("7")),
            json!({"metadata": {"annotations": {"b": null, "a": "2"}, "resourceVersion": "7"}})
        );
        assert!(pairs.missing(current).is_empty());
    }
}
