//! Objects that a manifest has created: those that somebody has deleted since, and those that have outlived it.

use super::objects::name_of;
use super::resources::{Discovery, Resource};
use crate::cause::Cause;
use crate::gather::each;
use crate::problem::{Code, ObjectName, Problem, Severity};
use coracle_client::{Client, ClientError};
use coracle_manifests::kept::entry_of;
use coracle_manifests::manifest::RELEASE;
use coracle_manifests::objects::ORIGIN;
use coracle_object::json_fields::{list, text};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// These are deleted when they are done.
const SHORT_LIVED: [&str; 4] = ["Job", "Pod", "Event", "CertificateSigningRequest"];
const NAMED_MAX: usize = 3;

fn listed_name(entry: &Value, is_namespaced: bool) -> ObjectName {
    let namespace = match text(entry, "/namespace") {
        _ if !is_namespaced => "",
        "" => "default",
        namespace => namespace,
    };
    ObjectName::new(text(entry, "/kind"), namespace, text(entry, "/name"))
}

/// The objects of a Manifest, each with and without a namespace, because the Manifest does not know the scope of a kind.
pub fn listed_objects(manifest: &Value) -> impl Iterator<Item = ObjectName> {
    let entries = list(manifest, "/status/objects").iter();
    entries.flat_map(|entry| [listed_name(entry, true), listed_name(entry, false)])
}

/// Lists the names of each kind once.
#[derive(Debug, Default)]
pub struct Inventory(BTreeMap<Resource, BTreeSet<ObjectName>>);

impl Inventory {
    pub async fn missing_problem(
        &mut self,
        client: &Client,
        discovery: &mut Discovery,
        manifest: &Value,
    ) -> Result<Option<Problem>, ClientError> {
        let mut missing = Vec::new();
        for entry in list(manifest, "/status/objects") {
            let kind = text(entry, "/kind");
            if SHORT_LIVED.contains(&kind) {
                continue;
            }

            let served = discovery.served(client, text(entry, "/apiVersion")).await?;
            let served = served.iter().find(|served| served.resource.kind == kind);
            let name = listed_name(entry, served.is_none_or(|served| served.is_namespaced));
            match served {
                Some(served) if self.has(client, &served.resource, &name).await? => {}
                _ => missing.push(name),
            }
        }
        Ok((!missing.is_empty()).then(|| problem(manifest, missing)))
    }

    async fn has(
        &mut self,
        client: &Client,
        resource: &Resource,
        name: &ObjectName,
    ) -> Result<bool, ClientError> {
        if !self.0.contains_key(resource) {
            let mut names = BTreeSet::new();
            each(
                &client.clone().with_metadata_only(),
                &resource.path(None),
                &mut |object| {
                    names.insert(name_of(&resource.kind, &object));
                },
            )
            .await?;
            self.0.insert(resource.clone(), names);
        }
        Ok(self
            .0
            .get(resource)
            .is_some_and(|names| names.contains(name)))
    }
}

/// Finds the objects that a folder or a release has applied, and that no Manifest lists any more.
#[derive(Debug, Default)]
pub struct Kept {
    /// With the names of their Manifests.
    applied: BTreeMap<ObjectName, String>,
    listed: BTreeSet<ObjectName>,
}

impl Kept {
    pub fn add(&mut self, kind: &str, object: &Value) {
        if kind == "Manifest" {
            self.listed.extend(listed_objects(object));
        } else if let Some(entry) = entry_of(kind, object) {
            self.applied.insert(name_of(kind, object), entry.to_owned());
        }
    }

    pub fn problems(&self) -> Vec<Problem> {
        let mut by_entry: BTreeMap<&str, Vec<ObjectName>> = BTreeMap::new();
        for (name, entry) in &self.applied {
            if !self.listed.contains(name) {
                by_entry.entry(entry).or_default().push(name.clone());
            }
        }

        let problem = |(entry, kept): (&str, Vec<ObjectName>)| {
            let (source, place) = if entry == RELEASE {
                ("the release".to_owned(), "release")
            } else {
                (format!("the manifest {entry}"), "folder")
            };
            let cause = Cause::new(format!(
                "objects have left {source}, and stay because they may have data, or one with data needs them: {}",
                first_names(&kept)
            ))
            .mend(format!("to use them again, put them back into the {place}"))
            .mend("or delete them with their data: `coracle delete KIND/NAME`; a namespace takes all its objects along")
            .mend(format!("or keep them without this warning: `coracle annotate KIND/NAME {ORIGIN}-`"));
            let problem = Problem::without_object(Code::ManifestDataKept, Severity::Watch, cause);
            Problem {
                affected: kept,
                ..problem.with_subject(entry)
            }
        };
        by_entry.into_iter().map(problem).collect()
    }
}

fn first_names(objects: &[ObjectName]) -> String {
    let first = objects.iter().take(NAMED_MAX);
    let mut names: Vec<String> = first.map(ToString::to_string).collect();
    if objects.len() > NAMED_MAX {
        names.push(format!("and {} more", objects.len() - NAMED_MAX));
    }
    names.join(", ")
}

fn problem(manifest: &Value, missing: Vec<ObjectName>) -> Problem {
    let own = name_of("Manifest", manifest);
    let names = first_names(&missing);

    let cause = if own.name == RELEASE {
        Cause::new(format!("objects of the release have been deleted: {names}"))
            .mend("publish the release again, or repair it as the site's administrator (through a hub: --hub-access admin)")
            .command("coracle release repair")
    } else {
        Cause::new(format!(
            "objects of the manifest {} have been deleted: {names}",
            own.name
        ))
        .mend("remove them from the file, or have the file applied again by deleting its record")
        .command(format!("coracle delete manifest {}", own.name))
    };
    Problem {
        affected: missing,
        ..Problem::new(Code::ObjectMissing, Severity::Act, own, cause)
    }
}
