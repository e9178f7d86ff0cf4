//! Refuses the second project with a volume of the same name. Docker would give both the same files, but each has its own claim.

use crate::manifest::ObjectId;
use crate::objects::ObjectError;
use coracle_client::{Client, ClientError, object_path};
use coracle_compose::existing::project_of;
use coracle_compose::names::{namespace, volume_path};
use coracle_object::json_fields::{Fields, list, text};
use coracle_records::compose::{CLAIM, PROJECT};
use coracle_records::compose_volumes::VOLUME_NAMES;
use http::Method;
use serde_json::Value;
use std::collections::BTreeSet;

/// A project's volumes, by Docker's names.
#[derive(Debug, Default)]
struct Volumes {
    project: String,
    deployed: BTreeSet<String>,
    /// A claim of 0.4.0 has no record, and each of its volumes' directories may also come from an explicit name.
    possibly_deployed: BTreeSet<String>,
    /// `None`: this change leaves the project as it is.
    wanted: Option<BTreeSet<String>>,
}

impl Volumes {
    fn uses(&self, name: &str) -> bool {
        self.wanted
            .as_ref()
            .unwrap_or(&self.deployed)
            .contains(name)
    }

    /// Nothing that another project records takes such a name away.
    fn owns(&self, name: &str) -> bool {
        self.deployed.contains(name)
            || self.possibly_deployed.contains(name)
            || name.starts_with(&format!("{}_", self.project))
    }
}

/// Returns a name that `own` wants and another project keeps, with that project. Of two newcomers, the first by name gets it.
fn conflict<'a>(own: &'a Volumes, all: &'a [Volumes]) -> Option<(&'a str, &'a str)> {
    let mut new = own.wanted.iter().flatten().filter(|name| !own.owns(name));
    new.find_map(|name| {
        let mut users = all.iter().filter(|other| other.uses(name));
        let other = users.find(|other| other.owns(name) || other.project < own.project)?;
        Some((name.as_str(), other.project.as_str()))
    })
}

fn recorded_names(claim: &Value) -> Option<BTreeSet<String>> {
    let names = claim.field(["metadata", "annotations", VOLUME_NAMES]);
    serde_json::from_str(names.as_str()?).ok()
}

/// Checks the claims among the `objects`. A user who may not list claims is confined to one project, and is not checked.
pub async fn check_volume_names(client: &Client, objects: &[Value]) -> Result<(), ObjectError> {
    let claims: Vec<&Value> = objects
        .iter()
        .filter(|object| recorded_names(object).is_some())
        .collect();
    let Some(first) = claims.first() else {
        return Ok(());
    };
    let mut all = match deployed(client).await {
        Err(error) if error.code() == Some(403) => return Ok(()),
        all => all.map_err(|error| ObjectError::new(&ObjectId::of(first), &error))?,
    };

    for claim in &claims {
        let project = project_of(claim).unwrap_or_default();
        let index = all.iter().position(|known| known.project == project);
        let known = index.map(|index| all.swap_remove(index));
        all.push(Volumes {
            project: project.to_owned(),
            wanted: recorded_names(claim),
            ..known.unwrap_or_default()
        });
    }

    for claim in claims {
        let project = project_of(claim).unwrap_or_default();
        let own = all.iter().find(|own| own.project == project);
        if let Some((name, other)) = own.and_then(|own| conflict(own, &all)) {
            let why = format!(
                "project {other} has a volume named {name}, and projects cannot share a volume: bind one path of the board in both, \
                 or keep this one apart with `name: {project}_{name}`"
            );
            // The other project may give the name up.
            return Err(ObjectError::waiting(&ObjectId::of(claim), &why));
        }
    }
    Ok(())
}

async fn labelled(client: &Client, path: &str) -> Result<Value, ClientError> {
    let path = format!("{path}?labelSelector={PROJECT}");
    client.send_value(Method::GET, &path, None).await
}

async fn deployed(client: &Client) -> Result<Vec<Volumes>, ClientError> {
    let claims = labelled(client, "/api/v1/persistentvolumeclaims").await?;
    let claims = list(&claims, "/items").iter();

    let mut all = Vec::new();
    for claim in claims.filter(|claim| is_claim_of_project(claim)) {
        let project = project_of(claim).unwrap_or_default();
        all.push(if let Some(deployed) = recorded_names(claim) {
            Volumes {
                project: project.to_owned(),
                deployed,
                ..Volumes::default()
            }
        } else {
            let namespace = Some(text(claim, "/metadata/namespace"));
            let path = object_path("apps", "v1", "deployments", namespace, None, None);
            from_mounts(project, list(&labelled(client, &path).await?, "/items"))
        });
    }
    Ok(all)
}

/// An editor of any namespace can copy a project's label.
fn is_claim_of_project(claim: &Value) -> bool {
    text(claim, "/metadata/name") == CLAIM
        && project_of(claim)
            .is_some_and(|project| namespace(project) == text(claim, "/metadata/namespace"))
}

/// For a claim of 0.4.0.
fn from_mounts(project: &str, deployments: &[Value]) -> Volumes {
    let containers = deployments.iter().flat_map(|deployment| {
        let sidecars = list(deployment, "/spec/template/spec/initContainers").iter();
        sidecars.chain(list(deployment, "/spec/template/spec/containers"))
    });
    let directories: BTreeSet<String> = containers
        .flat_map(|container| list(container, "/volumeMounts"))
        .filter_map(|mount| text(mount, "/subPath").strip_prefix(&volume_path("")))
        .filter_map(|path| path.split('/').next())
        .map(str::to_owned)
        .collect();
    let default_name = |directory| format!("{project}_{directory}");
    Volumes {
        project: project.to_owned(),
        deployed: directories.iter().map(default_name).collect(),
        possibly_deployed: directories,
        wanted: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn volumes(project: &str, (deployed, wanted): (&str, Option<&str>)) -> Volumes {
        Volumes {
            project: project.to_owned(),
            deployed: [deployed.to_owned()].into(),
            wanted: wanted.map(|name| [name.to_owned()].into()),
            ..Volumes::default()
        }
    }

    #[test]
    fn only_a_newcomer_to_a_foreign_name_is_refused() {
        for (own, other, is_refused) in [
            (("", Some("db")), ("db", None), true),
            (("", Some("db")), ("else", None), false),
            (("db", Some("db")), ("db", None), false),
            (("", Some("db")), ("db", Some("new")), false),
            (("", Some("db")), ("", Some("db")), true),
            (("", Some("own_db")), ("own_db", None), false),
            (("", Some("other_db")), ("other_db", None), true),
        ] {
            let all = [volumes("own", own), volumes("other", other)];
            assert_eq!(conflict(&all[0], &all).is_some(), is_refused, "{all:?}");
        }
    }

    #[test]
    fn a_project_without_a_record_reserves_only_its_default_names() {
        let mounts = json!({"spec": {"template": {"spec": {"containers": [{"volumeMounts": [{"subPath": "volumes/db"}]}]}}}});
        let old = || from_mounts("old", std::slice::from_ref(&mounts));
        for (name, is_refused) in [("db", false), ("old_db", true)] {
            let all = [volumes("new", ("", Some(name))), old()];
            assert_eq!(conflict(&all[0], &all).is_some(), is_refused, "{name}");
        }
        assert!(old().owns("db"));
    }

    #[test]
    fn a_claim_counts_only_in_the_namespace_of_its_project() {
        let claim = |namespace| json!({"metadata": {"name": CLAIM, "namespace": namespace, "labels": {PROJECT: "my_shop"}}});
        assert!(is_claim_of_project(&claim("my-shop")));
        assert!(!is_claim_of_project(&claim("other")));
    }
}
