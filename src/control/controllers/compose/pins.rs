//! Learns a project's images and node from its pods, and applies them to new pods.

use super::{is_gated, replica_set};
use crate::cluster_state::{ClusterState, ContainerView, PodView};
use coracle_object::json_fields::FieldsMut;
use coracle_records::compose::PodOptions;
use coracle_records::compose_state::{PinnedImage, ProjectRecord};
use serde_json::{Value, json};

/// Adds what the pods show to the record.
pub fn learn(state: &ClusterState, mut record: ProjectRecord, pods: &[&PodView]) -> ProjectRecord {
    let is_used = |entry: &PinnedImage| {
        pods.iter()
            .flat_map(|pod| containers(pod))
            .any(|container| {
                container.name == entry.container
                    && (image(container) == entry.reference || image(container) == entry.pinned)
            })
    };

    for pod in pods {
        for container in containers(pod) {
            if record.image(&container.name, image(container)).is_some() {
                continue;
            }
            let entry = if is_gated(pod) {
                shared_image(&record, container)
            } else {
                started_image(state, pod, container)
            };
            if entry.is_some_and(|entry| !record.insert(entry, is_used)) {
                tracing::warn!(
                    image = image(container),
                    "the Compose project has too many images to record this one"
                );
            }
        }
    }

    if let Some(node) = pinned_node(pods) {
        record.node = Some(node);
    }
    record
}

/// A new or renamed service gets the image that the project already runs under the same reference.
fn shared_image(record: &ProjectRecord, container: &ContainerView) -> Option<PinnedImage> {
    let newest = record
        .images
        .iter()
        .rfind(|entry| entry.reference == image(container))?;
    Some(PinnedImage {
        container: container.name.clone(),
        ..newest.clone()
    })
}

fn started_image(
    state: &ClusterState,
    pod: &PodView,
    container: &ContainerView,
) -> Option<PinnedImage> {
    let image_id = pod.container_status(&container.name)?.image_id.as_deref()?;
    let entry = PinnedImage::new(&container.name, image(container), image_id)?;

    // After an edit of the pod's image, its status names the former one for a while.
    let template = replica_set(state, pod)?
        .unpack()
        .ok()?
        .spec
        .template?
        .spec?;
    let mut originals = template
        .init_containers
        .iter()
        .flatten()
        .chain(&template.containers);
    originals
        .any(|original| original.name == container.name && original.image == container.image)
        .then_some(entry)
}

/// The node of the newest pod that uses paths or devices of its host.
fn pinned_node(pods: &[&PodView]) -> Option<String> {
    let pinned = pods.iter().filter(|pod| {
        pod.spec.node_name.is_some()
            && !pod.is_finished()
            && matches!(PodOptions::of(&pod.metadata), Ok(Some(options)) if options.pinned_by.is_some())
    });
    let newest =
        pinned.max_by_key(|pod| (pod.is_active(), pod.metadata.creation_timestamp.clone()))?;
    newest.spec.node_name.clone()
}

/// A strategic merge patch of the pod's spec.
pub fn spec_patch(pod: &PodView, options: &PodOptions, record: &ProjectRecord) -> Value {
    let mut spec = json!({});
    for (field, containers) in [
        ("initContainers", &pod.spec.init_containers),
        ("containers", &pod.spec.containers),
    ] {
        // All are listed, because a partial list would change their order.
        let images: Vec<Value> = containers
            .iter()
            .map(|container| {
                let entry = record.image(&container.name, image(container));
                let pinned = entry.map_or(image(container), |entry| &entry.pinned);
                json!({"name": container.name, "image": pinned})
            })
            .collect();
        if !images.is_empty() {
            spec.set(field, images);
        }
    }

    // Naming a node is how a user moves the project.
    if let Some(node) = &record.node
        && options.pinned_by.is_some()
        && pod.spec.affinity.pinned_node.is_none()
    {
        spec.set("nodeSelector", json!({"kubernetes.io/hostname": node}));
    }
    spec
}

fn containers(pod: &PodView) -> impl Iterator<Item = &ContainerView> {
    pod.spec.init_containers.iter().chain(&pod.spec.containers)
}

fn image(container: &ContainerView) -> &str {
    container.image.as_deref().unwrap_or_default()
}
