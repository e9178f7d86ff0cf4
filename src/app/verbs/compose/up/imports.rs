//! The part of `up` that follows `coracle image import`. It asks no registry.

use super::Up;
use crate::image::copies;
use coracle_applications::images::{Present, pullable_containers};
use coracle_applications::imports;
use coracle_compose::plan::Survey;
use coracle_object::json_fields::{FieldsMut, text};
use coracle_records::compose_state::PinnedImage;
use serde_json::Value;

impl Up<'_> {
    pub(super) async fn newer_imports(&self) -> Result<Present, anyhow::Error> {
        let deployed = &self.plan.deployed;
        // The record has an image for each architecture, and only the nodes tell theirs.
        if self.plan.nodes.is_none() || deployed.namespace.is_none() {
            return Ok(Present::default());
        }

        let deployments: Vec<Value> = (self.selected())
            .filter(|workload| !self.is_kept(workload.name()))
            .map(|workload| workload.deployment.clone())
            .collect();
        let pulled: Vec<&str> = (self.selected())
            .filter(|workload| self.pulls(workload))
            .flat_map(|workload| pullable_containers(&workload.deployment))
            .map(|container| text(container, "/image"))
            .collect();

        let record = copies::read_if_allowed(&deployed.session.client).await?;
        imports::newer(deployed, &record, &deployments, &pulled, self.plan.node()).await
    }

    /// The change as the preflight must see it, so that the node fetches the imported images before a service stops.
    pub(super) fn with_imports(&self, mut survey: Survey) -> Survey {
        let Present { entries, outdated } = &self.imports;
        for wanted in &mut survey.wanted {
            if outdated.contains(wanted.name()) {
                pin(&mut wanted.object, entries);
                if let Some(predicted) = &mut wanted.predicted {
                    pin(predicted, entries);
                }
            }
        }
        survey
    }
}

fn pin(deployment: &mut Value, entries: &[PinnedImage]) {
    for field in ["initContainers", "containers"] {
        let containers = deployment.pointer_mut(&format!("/spec/template/spec/{field}"));
        for container in containers
            .and_then(Value::as_array_mut)
            .into_iter()
            .flatten()
        {
            let reference = text(container, "/image");
            if let Some(entry) = entries.iter().find(|entry| entry.reference == reference) {
                container.set("image", entry.pinned.as_str());
            }
        }
    }
}
