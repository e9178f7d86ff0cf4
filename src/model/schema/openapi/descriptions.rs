//! Descriptions of fields, for `kubectl explain`.
//!
//! In `descriptions.txt` a line with names of types is followed by indented lines `FIELD...: TEXT`.
//! The conformance suite matches the first words for `apiVersion`, `metadata` and `creationTimestamp`.

const TEXT: &str = include_str!("descriptions.txt");

/// The descriptions of one type's fields.
#[derive(Clone)]
pub(super) struct Descriptions(std::str::Lines<'static>);

impl Descriptions {
    pub fn of(type_name: &str) -> Descriptions {
        let mut lines = TEXT.lines();
        lines.find(|line| !line.starts_with(' ') && line.split(' ').any(|name| name == type_name));
        Descriptions(lines)
    }

    pub fn get(&self, field: &str) -> Option<&'static str> {
        let mut entries = self
            .0
            .clone()
            .map_while(|line| line.strip_prefix("  ")?.split_once(": "));
        entries
            .find(|(fields, _)| fields.split(' ').any(|name| name == field))
            .map(|(_, text)| text)
    }
}

/// A field at the top of an object, or of its metadata.
pub fn description(field: &str) -> Option<&'static str> {
    match field {
        "apiVersion" => {
            Some("APIVersion defines the group and version by which the other fields are read.")
        }
        "kind" => Some("The type of the object."),
        "metadata" => Descriptions::of("Pod").get(field),
        _ => Descriptions::of("ObjectMeta").get(field),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Shape, Type};
    use std::collections::BTreeSet;

    fn find_missing(of: Type<'static>, missing: &mut BTreeSet<String>) {
        match of.shape() {
            Shape::List(item, _) | Shape::Map(item) => find_missing(item, missing),
            Shape::Struct(fields) if of.name() != "ObjectMeta" => {
                let descriptions = Descriptions::of(of.name());
                for field in fields
                    .fields()
                    .filter(|field| !matches!(field.name(), "apiVersion" | "kind"))
                {
                    match descriptions.get(field.name()) {
                        None => drop(missing.insert(format!("{}.{}", of.name(), field.name()))),
                        Some(text)
                            if text.starts_with("Not supported")
                                || text.starts_with("Coracle does not") => {}
                        Some(_) => find_missing(field.value_type(), missing),
                    }
                }
            }
            _ => {}
        }
    }

    #[test]
    fn descriptions_have_the_words_that_the_conformance_suite_matches() {
        for (field, words) in [
            ("apiVersion", "APIVersion defines"),
            ("metadata", "Standard object's metadata"),
            ("creationTimestamp", "CreationTimestamp is a timestamp"),
        ] {
            assert!(description(field).unwrap().starts_with(words), "{field}");
        }
    }

    #[test]
    fn every_field_of_the_everyday_kinds_is_described() {
        let mut missing = BTreeSet::new();
        for (version, kinds) in [
            ("v1", "Pod Service PersistentVolumeClaim"),
            ("apps/v1", "Deployment StatefulSet DaemonSet ReplicaSet"),
            ("batch/v1", "Job CronJob"),
            ("networking.k8s.io/v1", "Ingress"),
        ] {
            for kind in kinds.split(' ') {
                find_missing(crate::kind(version, kind).unwrap(), &mut missing);
            }
        }
        assert_eq!(missing, BTreeSet::new());
    }
}
