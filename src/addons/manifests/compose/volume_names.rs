//! Refuses the second project with a volume of the same name. Docker would give both the same files, but each has its own claim.

use crate::manifest::ObjectId;
use crate::objects::ObjectError;
use coracle_client::{Client, ClientError, object_path};
use coracle_compose::existing::project_of;
use coracle_compose::names::volume_path;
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
    /// When its claim was created. Empty if it has none yet.
    created: String,
    deployed: BTreeSet<String>,
    /// `None`: this change leaves the project as it is.
    wanted: Option<BTreeSet<String>>,
}

impl Volumes {
    /// The lowest one keeps the name: that of a project that has it already, and then that of the older project.
    fn rank(&self, name: &str) -> Option<(bool, &str, &str)> {
        let names = self.wanted.as_ref().unwrap_or(&self.deployed);
        let rank = (
            !self.deployed.contains(name),
            &*self.created,
            &*self.project,
        );
        names.contains(name).then_some(rank)
    }
}

/// Returns a name that `own` wants and another project keeps, with that project.
fn conflict<'a>(own: &'a Volumes, all: &'a [Volumes]) -> Option<(&'a str, &'a str)> {
    own.wanted.iter().flatten().find_map(|name| {
        let (_, _, first) = all.iter().filter_map(|other| other.rank(name)).min()?;
        (first != own.project).then_some((name.as_str(), first))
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
    for claim in claims.filter(|claim| text(claim, "/metadata/name") == CLAIM) {
        let project = project_of(claim).unwrap_or_default();
        let deployed = if let Some(names) = recorded_names(claim) {
            names
        } else {
            let namespace = Some(text(claim, "/metadata/namespace"));
            let path = object_path("apps", "v1", "deployments", namespace, None, None);
            mounted_names(project, list(&labelled(client, &path).await?, "/items"))
        };
        all.push(Volumes {
            project: project.to_owned(),
            created: text(claim, "/metadata/creationTimestamp").to_owned(),
            deployed,
            wanted: None,
        });
    }
    Ok(all)
}

/// For a claim of 0.4.0, which has no record. A volume's directory can come from either of two names.
fn mounted_names(project: &str, deployments: &[Value]) -> BTreeSet<String> {
    let containers = deployments.iter().flat_map(|deployment| {
        let sidecars = list(deployment, "/spec/template/spec/initContainers").iter();
        sidecars.chain(list(deployment, "/spec/template/spec/containers"))
    });
    containers
        .flat_map(|container| list(container, "/volumeMounts"))
        .filter_map(|mount| text(mount, "/subPath").strip_prefix(&volume_path("")))
        .filter_map(|path| path.split('/').next())
        .flat_map(|name| [name.to_owned(), format!("{project}_{name}")])
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_project_that_had_a_name_first_keeps_it() {
        let volumes =
            |project: &str, (created, deployed, wanted): (&str, &str, Option<&str>)| Volumes {
                project: project.to_owned(),
                created: created.to_owned(),
                deployed: [deployed.to_owned()].into(),
                wanted: wanted.map(|name| [name.to_owned()].into()),
            };
        for (own, other, is_refused) in [
            (("", "", Some("db")), ("1", "db", None), true),
            (("", "", Some("db")), ("1", "other", None), false),
            (("1", "", Some("db")), ("2", "db", None), true),
            (("1", "db", Some("db")), ("2", "db", None), false),
            (("2", "db", Some("db")), ("1", "db", None), true),
            (("2", "db", Some("db")), ("1", "db", Some("new")), false),
            (("", "", Some("db")), ("", "", Some("db")), true),
        ] {
            let all = [volumes("own", own), volumes("other", other)];
            assert_eq!(conflict(&all[0], &all).is_some(), is_refused, "{all:?}");
        }
    }
}
