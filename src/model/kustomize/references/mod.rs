//! Updates the fields that name other objects after those were renamed or moved.

mod fields;

use self::fields::{REFERENTS, Referent};
use crate::field_path::{self, Missing};
use crate::resource::{Id, Resource};
use anyhow::{Context, bail};
use coracle_object::json_fields::{list, text};
use serde_json::{Map, Value, json};
use std::collections::{HashMap, HashSet};

pub fn update(resources: &mut [Resource]) -> Result<(), anyhow::Error> {
    let renamed = Renamed::new(resources);
    for resource in resources {
        let referrer = Referrer::new(resource);
        for referent in REFERENTS {
            for (group, kind, path) in paths(referent) {
                if !referrer.id.is_kind(group, "", kind) {
                    continue;
                }
                let finder = Finder {
                    renamed: &renamed,
                    referrer: &referrer,
                    referent,
                    is_role: path.ends_with("roleRef/name"),
                };
                field_path::change(&mut resource.object, &path, Missing::Skip, &mut |value| {
                    finder.update(value)
                })
                .with_context(|| {
                    format!(
                        "updating name reference in '{path}' field of '{}'",
                        referrer.id
                    )
                })?;
            }
        }
    }
    Ok(())
}

/// Group and kind of the objects with references to `referent`, and the paths of the fields.
fn paths(referent: &Referent) -> impl Iterator<Item = (&'static str, &'static str, String)> {
    let pods = referent.pod_kinds.iter().flat_map(|pod| {
        let fields = referent.pod_fields.iter();
        fields.map(|field| (pod.group, pod.kind, format!("{}/{field}", pod.path)))
    });
    let others = referent.fields.iter();
    pods.chain(others.map(|field| (field.group, field.kind, field.path.to_owned())))
}

/// An object that had other names.
struct Candidate {
    id: Id,
    original: Id,
    previous: Vec<Id>,
    /// As written in the object.
    namespace: String,
    prefixes: Vec<String>,
    suffixes: Vec<String>,
}

struct Renamed {
    /// The renamed and moved objects, by each name that they had.
    by_name: HashMap<String, Vec<Candidate>>,
    /// The namespaces in which objects were first.
    original_namespaces: HashSet<String>,
}

impl Renamed {
    fn new(resources: &[Resource]) -> Renamed {
        let mut by_name: HashMap<String, Vec<Candidate>> = HashMap::new();
        for resource in resources {
            let previous: Vec<Id> = resource.previous_ids().collect();
            let mut names: Vec<&String> = previous.iter().map(|id| &id.name).collect();
            names.sort();
            names.dedup();
            for name in names {
                by_name.entry(name.clone()).or_default().push(Candidate {
                    id: resource.id(),
                    original: resource.original_id(),
                    previous: previous.clone(),
                    namespace: resource.namespace().to_owned(),
                    prefixes: resource.prefixes.clone(),
                    suffixes: resource.suffixes.clone(),
                });
            }
        }
        let originals = resources.iter().map(Resource::original_id);
        Renamed {
            by_name,
            original_namespaces: originals.filter_map(|id| id.namespace).collect(),
        }
    }
}

/// The object whose references are updated.
struct Referrer {
    id: Id,
    prefixes: Vec<String>,
    suffixes: Vec<String>,
    /// API group and kind in `roleRef`.
    role: Option<(String, String)>,
    /// The namespaces of the service accounts of a `RoleBinding`.
    account_namespaces: Vec<String>,
}

impl Referrer {
    fn new(resource: &Resource) -> Referrer {
        let role = |field: &str| resource.object.pointer(field)?.as_str().map(str::to_owned);
        let is_binding = resource.kind() == "RoleBinding";
        let subjects = if is_binding {
            list(&resource.object, "/subjects")
        } else {
            &[]
        };
        Referrer {
            id: resource.id(),
            prefixes: resource.prefixes.clone(),
            suffixes: resource.suffixes.clone(),
            role: role("/roleRef/apiGroup").zip(role("/roleRef/kind")),
            account_namespaces: subjects
                .iter()
                .filter(|subject| text(subject, "/kind") == "ServiceAccount")
                .map(|subject| text(subject, "/namespace").to_owned())
                .collect(),
        }
    }

    /// Whether a reference may mean the candidate: it is in the same namespace, or one of both has none. Service
    /// accounts may be in another one.
    fn reaches(&self, candidate: &Candidate) -> bool {
        self.id.namespace.is_none()
            || candidate.id.namespace.is_none()
            || self.id.namespace == candidate.id.namespace
            || (candidate.id.kind == "ServiceAccount"
                && self.account_namespaces.contains(&candidate.namespace))
    }

    /// Whether both were renamed by the same kustomizations. If `or_none`, also if one of them was not renamed.
    fn has_same_affixes(&self, candidate: &Candidate, or_none: bool) -> bool {
        let same = |ours: &[String], theirs: &[String]| {
            if ours.is_empty() || theirs.is_empty() {
                or_none || ours.len() == theirs.len()
            } else {
                ours.ends_with(theirs) || theirs.ends_with(ours)
            }
        };
        same(&self.prefixes, &candidate.prefixes) && same(&self.suffixes, &candidate.suffixes)
    }
}

/// The content of a field.
#[derive(Debug, Clone, Copy)]
enum Reference<'a> {
    Name,
    /// A map with a name, and maybe a namespace.
    Object {
        namespace: Option<&'a str>,
    },
}

/// Finds the object that a field names.
struct Finder<'a> {
    renamed: &'a Renamed,
    referrer: &'a Referrer,
    referent: &'a Referent,
    is_role: bool,
}

impl Finder<'_> {
    /// Updates a name, a map with a name and a namespace, or a list of either.
    fn update(&self, value: &mut Value) -> Result<(), anyhow::Error> {
        match value {
            Value::String(name) => {
                if let Some(found) = self.find(name, Reference::Name)? {
                    name.clone_from(&found.id.name);
                }
                Ok(())
            }
            Value::Object(reference) => self.update_map(reference),
            Value::Array(items) => items.iter_mut().try_for_each(|item| self.update(item)),
            _ => Ok(()),
        }
    }

    fn update_map(&self, fields: &mut Map<String, Value>) -> Result<(), anyhow::Error> {
        let part = |field: &str| fields.get(field).and_then(Value::as_str);
        let reference = Reference::Object {
            namespace: part("namespace"),
        };
        let Some(found) = self.find(part("name").unwrap_or_default(), reference)? else {
            return Ok(());
        };
        fields.insert("name".to_owned(), json!(found.id.name));
        if !found.namespace.is_empty() {
            fields.insert("namespace".to_owned(), json!(found.namespace));
        }
        Ok(())
    }

    /// Finds the object that was called `name`.
    fn find(&self, name: &str, reference: Reference) -> Result<Option<&Candidate>, anyhow::Error> {
        let Some(candidates) = self.renamed.by_name.get(name) else {
            return Ok(None);
        };
        let mut found: Vec<&Candidate> = candidates
            .iter()
            .filter(|candidate| self.referrer.reaches(candidate) && self.is_referent(candidate))
            .collect();
        if let Reference::Object {
            namespace: Some(namespace),
        } = reference
        {
            let is_original = self.renamed.original_namespaces.contains(namespace);
            found.retain(|candidate| {
                let id = if is_original {
                    &candidate.original
                } else {
                    &candidate.id
                };
                id.namespace.as_deref() == Some(namespace)
            });
        }
        if found.len() > 1 {
            found.retain(|candidate| self.referrer.has_same_affixes(candidate, true));
        }
        if found.len() > 1 {
            found.retain(|candidate| self.referrer.has_same_affixes(candidate, false));
        }
        let Some((first, others)) = found.split_first() else {
            return Ok(None);
        };
        let is_same = |other: &&Candidate| {
            other.id.name == first.id.name
                && (matches!(reference, Reference::Name) || other.namespace == first.namespace)
        };
        if !others.iter().all(is_same) {
            let ids: Vec<String> = found
                .iter()
                .map(|candidate| candidate.id.to_string())
                .collect();
            bail!("found multiple possible referrals: {}", ids.join(", "));
        }
        Ok(Some(first))
    }

    fn is_referent(&self, candidate: &Candidate) -> bool {
        let was = |group: &str, kind: &str| {
            candidate
                .previous
                .iter()
                .any(|id| id.is_kind(group, "", kind))
        };
        let is_role = match &self.referrer.role {
            Some((group, kind)) if self.is_role => was(group, kind),
            _ => true,
        };
        was(self.referent.group, self.referent.kind) && is_role
    }
}
