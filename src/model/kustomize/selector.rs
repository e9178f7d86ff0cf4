//! Selects the objects that a patch changes.

use crate::budget::Budget;
use crate::kustomization::ObjectSelector;
use crate::pattern;
use crate::resource::{Id, Resource};
use crate::resource_set::{Position, ResourceSet};
use anyhow::anyhow;
use coracle_object::json_fields::map;
use coracle_object::selector::LabelSelector;
use regex::bytes::Regex;
use std::collections::BTreeMap;

/// The target of a patch.
pub struct Selector<'a> {
    target: &'a ObjectSelector,
    group: Pattern<'a>,
    version: Pattern<'a>,
    kind: Pattern<'a>,
    name: Pattern<'a>,
    namespace: Pattern<'a>,
}

impl Selector<'_> {
    pub fn new(target: &ObjectSelector) -> Result<Selector<'_>, anyhow::Error> {
        Ok(Selector {
            target,
            group: Pattern::new(&target.group)?,
            version: Pattern::new(&target.version)?,
            kind: Pattern::new(&target.kind)?,
            name: Pattern::new(&target.name)?,
            namespace: Pattern::new(&target.namespace)?,
        })
    }

    /// The selected objects. Their names and namespaces may be the original or the current ones.
    pub fn select(
        &self,
        set: &mut ResourceSet,
        budget: &Budget,
    ) -> Result<Vec<Position>, anyhow::Error> {
        let matches = |resource: &Resource| {
            Ok(self.matches_id(resource) && self.target.has_labels_of(resource)?)
        };
        match self.name {
            Pattern::Plain(name) => set.find_named(name, budget, matches),
            _ => set.scan(matches),
        }
    }

    fn matches_id(&self, resource: &Resource) -> bool {
        let (group, version) = resource.group_version();
        // Kustomize's name for the namespace of objects that have none.
        let has_namespace = |id: Id| {
            let namespace = id.namespace.as_deref();
            self.namespace
                .matches(namespace.unwrap_or("_non_namespaceable_"))
        };
        self.kind.matches(resource.kind())
            && (self.name.matches(resource.original_name()) || self.name.matches(resource.name()))
            && self.group.matches(group)
            && self.version.matches(version)
            && (has_namespace(resource.original_id()) || has_namespace(resource.id()))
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

    /// Whether [`Selector::select`] must look at all objects.
    pub fn needs_scan(&self) -> bool {
        !is_plain(&self.name)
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

/// A pattern for whole texts.
enum Pattern<'a> {
    Any,
    Plain(&'a str),
    Regex(Regex),
}

impl Pattern<'_> {
    fn new(source: &str) -> Result<Pattern<'_>, anyhow::Error> {
        Ok(match source {
            "" => Pattern::Any,
            _ if is_plain(source) => Pattern::Plain(source),
            _ => Pattern::Regex(pattern::compile(&format!("^(?:{source})$"))?),
        })
    }

    fn matches(&self, text: &str) -> bool {
        match self {
            Pattern::Any => true,
            Pattern::Plain(plain) => *plain == text,
            Pattern::Regex(regex) => regex.is_match(text.as_bytes()),
        }
    }
}

/// Whether the regular expression matches only its own text.
fn is_plain(source: &str) -> bool {
    let is_literal = |byte: u8| byte.is_ascii_alphanumeric() || b"-_:".contains(&byte);
    !source.is_empty() && source.bytes().all(is_literal)
}
