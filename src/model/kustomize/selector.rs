//! Selects the objects that a patch changes.

use crate::kustomization::ObjectSelector;
use crate::pattern;
use crate::resource::{Id, Resource};
use anyhow::anyhow;
use coracle_object::json_fields::map;
use coracle_object::selector::LabelSelector;
use regex::bytes::Regex;
use std::collections::BTreeMap;

/// The target of a patch.
pub struct Selector<'a> {
    target: &'a ObjectSelector,
    group: Regex,
    version: Regex,
    kind: Regex,
    name: Regex,
    namespace: Regex,
}

impl Selector<'_> {
    pub fn new(target: &ObjectSelector) -> Result<Selector<'_>, anyhow::Error> {
        Ok(Selector {
            target,
            group: whole(&target.group)?,
            version: whole(&target.version)?,
            kind: whole(&target.kind)?,
            name: whole(&target.name)?,
            namespace: whole(&target.namespace)?,
        })
    }

    /// The selected objects. Their names and namespaces may be the original or the current ones.
    pub fn select<'r>(
        &self,
        resources: &'r mut [Resource],
    ) -> Result<Vec<&'r mut Resource>, anyhow::Error> {
        let mut found = Vec::new();
        for resource in resources {
            if self.matches_id(resource) && self.target.has_labels_of(resource)? {
                found.push(resource);
            }
        }
        Ok(found)
    }

    fn matches_id(&self, resource: &Resource) -> bool {
        let (original, current) = (resource.original_id(), resource.id());
        // Kustomize's name for the namespace of objects that have none.
        let namespace = |id: &Id| {
            let namespace = id.namespace.as_deref();
            namespace.unwrap_or("_non_namespaceable_").to_owned()
        };
        let either = |pattern: &Regex, texts: [&str; 2]| {
            texts.iter().any(|text| pattern.is_match(text.as_bytes()))
        };
        either(
            &self.namespace,
            [&namespace(&original), &namespace(&current)],
        ) && either(&self.name, [&original.name, &current.name])
            && self.group.is_match(current.group.as_bytes())
            && self.version.is_match(current.version.as_bytes())
            && self.kind.is_match(current.kind.as_bytes())
    }
}

impl ObjectSelector {
    /// Whether the selectors match the object's labels and annotations.
    pub fn has_labels_of(&self, resource: &Resource) -> Result<bool, anyhow::Error> {
        let matches = |selector: &str, pointer| {
            if selector.is_empty() {
                return Ok(true);
            }
            let selector = LabelSelector::parse(selector).map_err(|error| anyhow!("{error}"))?;
            let pairs = map(&resource.object, pointer).iter();
            let texts: BTreeMap<String, String> = pairs
                .filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned())))
                .collect();
            Ok::<bool, anyhow::Error>(selector.matches(&texts))
        };
        Ok(matches(&self.label_selector, "/metadata/labels")?
            && matches(&self.annotation_selector, "/metadata/annotations")?)
    }

    /// Whether it selects by anything but labels and annotations.
    pub fn names_object(&self) -> bool {
        let parts = [
            &self.group,
            &self.version,
            &self.kind,
            &self.name,
            &self.namespace,
        ];
        parts.iter().any(|part| !part.is_empty())
    }
}

/// A pattern for whole texts. An empty one matches everything.
fn whole(pattern: &str) -> Result<Regex, anyhow::Error> {
    let anchored = if pattern.is_empty() {
        String::new()
    } else {
        format!("^(?:{pattern})$")
    };
    pattern::compile(&anchored)
}
