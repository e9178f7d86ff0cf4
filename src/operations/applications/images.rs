//! Which images a project's pods run, and the record that gives its next pods theirs.

use crate::node_images;
use crate::project::{Project, claim_nodes};
use anyhow::{Context as _, ensure};
use coracle_object::conditions::has_condition;
use coracle_object::json_fields::{Fields, FieldsMut, list, text};
use coracle_oci::{Image, Reference};
use coracle_records::compose::{RUNS_COMPOSE, SERVICE};
use coracle_records::compose_state::{PinnedImage, ProjectRecord, RECORD, can_move};
use coracle_restores::objects::{NAMESPACE, NODE, Objects, POD, annotation, is_terminating};
use coracle_restores::projects::NODE_TERMS;
use serde_json::Value;
use std::collections::BTreeSet;

/// The Compose controller writes the record too, once for each service that starts.
const CONFLICTS_MAX: usize = 20;

/// What a node or the cluster has under the names of some Deployments' images.
#[derive(Default, serde::Serialize, serde::Deserialize)]
pub struct Present {
    pub entries: Vec<PinnedImage>,
    /// The Deployments whose pods have other images.
    pub outdated: BTreeSet<String>,
}

impl Present {
    pub async fn on(
        node: &str,
        project: &Project,
        deployments: &[Value],
    ) -> Result<Present, anyhow::Error> {
        let images = node_images::list(&project.client, &node_images::path(node)).await?;
        let pods = project.objects().list(POD, SERVICE).await?;

        let mut present = Present::default();
        for deployment in deployments {
            for container in tagged_containers(deployment) {
                let name = text(container, "/name");
                let reference = text(container, "/image");
                let image = tagged(&images, reference, node)?;

                let entry = PinnedImage::new(name, reference, image.status_id(reference));
                present.entries.extend(entry);
                if pods.iter().any(|pod| has_other_image(pod, name, image)) {
                    present
                        .outdated
                        .insert(text(deployment, "/metadata/name").to_owned());
                }
            }
        }
        Ok(present)
    }

    /// The project's next pods get these images.
    pub async fn record(&self, objects: Objects<'_>) -> Result<(), anyhow::Error> {
        let (name, entries) = (objects.namespace, &self.entries);
        let mut conflicts = 0;
        loop {
            let namespace = objects.get(NAMESPACE, name).await?;
            let mut record = ProjectRecord::parse(annotation(&namespace, RECORD))
                .with_context(|| format!("annotation {RECORD} of namespace {name} is damaged"))?;

            // `up` may end before it applies the Deployments, and the present pods then need their entries.
            let pods = objects.list(POD, SERVICE).await?;
            let is_used = |old: &PinnedImage| {
                let mut images = pods
                    .iter()
                    .flat_map(containers)
                    .map(|spec| text(spec, "/image"));
                entries.contains(old)
                    || images.any(|image| image == old.reference || image == old.pinned)
            };
            for entry in entries {
                ensure!(
                    record.insert(entry.clone(), is_used),
                    "the project has too many images: split it"
                );
            }

            let mut patch = record.patch();
            patch.set(
                ["metadata", "resourceVersion"],
                text(&namespace, "/metadata/resourceVersion"),
            );
            match objects.patch(NAMESPACE, name, &patch).await {
                Err(error) if error.is_conflict() && conflicts < CONFLICTS_MAX => conflicts += 1,
                result => return result.map(drop).context("cannot record the images"),
            }
        }
    }
}

/// The next pods with these references get the images that the names then have.
pub async fn forget(objects: Objects<'_>, references: &[String]) -> Result<(), anyhow::Error> {
    let name = objects.namespace;
    let mut conflicts = 0;
    loop {
        let Some(namespace) = objects.find(NAMESPACE, name).await? else {
            return Ok(());
        };
        let mut record = ProjectRecord::parse(annotation(&namespace, RECORD))
            .with_context(|| format!("annotation {RECORD} of namespace {name} is damaged"))?;
        (record.images).retain(|entry| !references.contains(&entry.reference));

        let mut patch = record.patch();
        let version = text(&namespace, "/metadata/resourceVersion");
        patch.set(["metadata", "resourceVersion"], version);
        match objects.patch(NAMESPACE, name, &patch).await {
            Err(error) if error.is_conflict() && conflicts < CONFLICTS_MAX => conflicts += 1,
            result => return result.map(drop).context("cannot forget the images"),
        }
    }
}

pub(crate) fn tagged<'a>(
    images: &'a [Image],
    reference: &str,
    node: &str,
) -> Result<&'a Image, anyhow::Error> {
    let tag = Reference::parse(reference)?.store_key();
    images.iter().find(|image| image.tags.contains(&tag)).with_context(|| {
        format!("node {node} has no image {reference}: run `coracle image import --node {node} ARCHIVE`")
    })
}

/// Those whose image a pull can change.
pub fn pullable_containers(workload: &Value) -> impl Iterator<Item = &Value> {
    tagged_containers(workload).filter(|container| text(container, "/imagePullPolicy") != "Never")
}

pub(crate) fn containers(pod: &Value) -> impl Iterator<Item = &Value> {
    list(pod, "/spec/initContainers")
        .iter()
        .chain(list(pod, "/spec/containers"))
}

pub fn tagged_containers(deployment: &Value) -> impl Iterator<Item = &Value> {
    containers(deployment.field(["spec", "template"]))
        .filter(|container| can_move(text(container, "/image")))
}

/// Whether the pod's container of this name has run another image, or waits for one.
pub(crate) fn has_other_image(pod: &Value, container: &str, image: &Image) -> bool {
    let is_named = |item: &&Value| text(item, "/name") == container;
    let mut statuses = list(pod, "/status/initContainerStatuses")
        .iter()
        .chain(list(pod, "/status/containerStatuses"));
    let started = statuses
        .find(is_named)
        .map(|status| text(status, "/imageID"));
    let requested = containers(pod)
        .find(is_named)
        .map(|spec| text(spec, "/image"));

    let exact = started
        .filter(|id| !id.is_empty())
        .or(requested.filter(|name| !can_move(name)));
    !is_terminating(pod) && exact.is_some_and(|name| !is_name_of(name, image))
}

/// An index gets a new digest when another architecture changes. The node then knows the image by both.
pub(crate) fn is_name_of(name: &str, image: &Image) -> bool {
    name.ends_with(&image.id) || image.digests.iter().any(|digest| digest == name)
}

/// The ready node on which the project will most probably run. Another one could fetch the images by their digests.
pub async fn project_node(
    objects: Objects<'_>,
    deployments: &[Value],
    default_node: Option<&str>,
) -> Result<String, anyhow::Error> {
    find_project_node(objects, deployments, default_node)
        .await?
        .context("no node that runs Compose projects is ready: see `coracle status`")
}

pub(crate) async fn find_project_node(
    objects: Objects<'_>,
    deployments: &[Value],
    default_node: Option<&str>,
) -> Result<Option<String>, anyhow::Error> {
    let nodes = objects.list(NODE, RUNS_COMPOSE).await?;
    let ready: Vec<&str> = (nodes.iter())
        .filter(|node| has_condition(node, "Ready"))
        .map(|node| text(node, "/metadata/name"))
        .collect();

    let pods = objects.list(POD, SERVICE).await?;
    let with_data = claim_nodes(objects).await?;
    let terms = deployments
        .iter()
        .flat_map(|deployment| list(deployment, NODE_TERMS));
    let node = terms
        .map(|term| text(term, "/matchFields/0/values/0"))
        .chain(pods.iter().map(|pod| text(pod, "/spec/nodeName")))
        .chain(with_data.iter().map(String::as_str))
        .chain(default_node)
        .find(|node| ready.contains(node))
        .or(ready.first().copied());
    Ok(node.map(str::to_owned))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_pods_with_another_image_are_replaced() {
        let image = Image {
            id: "sha256:1".to_owned(),
            tags: Vec::new(),
            digests: vec!["db@sha256:2".to_owned(), "db@sha256:3".to_owned()],
            layers: Vec::new(),
            size_bytes: 0,
            config: coracle_oci::ImageConfig::default(),
        };
        for (requested, started, expected) in [
            ("db", "", false),
            ("db", "sha256:1", false),
            ("db", "db@sha256:3", false),
            ("db@sha256:1", "", false),
            ("db", "sha256:0", true),
            ("db", "db@sha256:0", true),
            ("db@sha256:0", "", true),
        ] {
            let pod = json!({
                "spec": {"containers": [{"name": "db", "image": requested}]},
                "status": {"containerStatuses": [{"name": "db", "imageID": started}]},
            });
            assert_eq!(has_other_image(&pod, "db", &image), expected, "{pod}");
            assert!(!has_other_image(&pod, "web", &image));
        }
    }
}
