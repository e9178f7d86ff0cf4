//! Reads Manifests and custom resources.

use super::Reader;
use crate::cluster::manifests::Inventory;
use crate::cluster::objects::is_ignored;
use crate::cluster::resources::Resource;
use crate::cluster::routing::{JUDGED_GATEWAY_KINDS, gateway_kind};
use crate::gather::each;
use crate::gather::fetch;
use crate::problem::{ObjectName, Problem};
use coracle_client::ClientError;
use coracle_ingress_rules::gateway::Kind;
use coracle_object::conditions::has_condition;
use coracle_object::json_fields::{list, present, text};
use coracle_object_status::conditions::can_judge;
use serde_json::Value;
use std::collections::BTreeSet;

/// Groups of custom kinds that have checks of their own.
const OWN_GROUPS: [&str; 2] = ["coracle.dev", "helm.cattle.io"];

impl Reader<'_> {
    /// Returns whether all were read.
    pub(super) async fn manifests(&mut self) -> bool {
        let mut applied = Vec::new();
        let mut visit = |manifest: &Value, _: &mut Vec<Problem>| {
            applied.extend(has_condition(manifest, "Applied").then(|| manifest.clone()));
            true
        };
        let is_read = self
            .assess_all(
                &Resource::new("coracle.dev/v1", "manifests", "Manifest"),
                &mut visit,
            )
            .await;

        let mut inventory = Inventory::default();
        for manifest in &applied {
            match inventory
                .missing_problem(self.client, &mut self.discovery, manifest)
                .await
            {
                Ok(problem) => self.problems.extend(problem),
                Err(error) => self
                    .problems
                    .push(Problem::unknown("the objects of manifests", &error)),
            }
        }
        is_read
    }

    /// Call it after all other kinds are read.
    pub(super) async fn kept_objects(&mut self) {
        let configs = Resource::new("helm.cattle.io/v1", "helmchartconfigs", "HelmChartConfig");
        let client = self.client.clone().with_metadata_only();
        let mut take = |config: Value| self.kept.add(&configs.kind, &config);
        let read = each(&client, &configs.path(None), &mut take).await;
        self.note(&configs.plural, read);

        self.problems.extend(self.kept.problems());
    }

    /// Definitions are large, so only those are read whose kind is not served.
    pub(super) async fn custom_kinds(&mut self) -> Result<(), ClientError> {
        let definitions = Resource::new(
            "apiextensions.k8s.io/v1",
            "customresourcedefinitions",
            "CustomResourceDefinition",
        );
        let mut unserved = BTreeSet::new();
        each(
            &self.client.clone().with_metadata_only(),
            &definitions.path(None),
            &mut |definition| {
                let name = text(&definition, "/metadata/name");
                let is_own = name
                    .split_once('.')
                    .is_some_and(|(_, group)| OWN_GROUPS.contains(&group));
                if !is_own {
                    self.kept.add(&definitions.kind, &definition);
                }
                unserved.extend((!is_own && !is_ignored(&definition)).then(|| name.to_owned()));
            },
        )
        .await?;
        if unserved.is_empty() {
            return Ok(());
        }

        let groups = fetch(self.client, "/apis", &[]).await?;
        for group in list(&groups, "/groups") {
            let group_name = text(group, "/name");
            for version in list(group, "/versions") {
                if !unserved.iter().any(|name| {
                    name.split_once('.')
                        .is_some_and(|(_, group)| group == group_name)
                }) {
                    break;
                }

                let served = self
                    .discovery
                    .served(self.client, text(version, "/groupVersion"))
                    .await?;
                let mut resources: Vec<Resource> = served
                    .iter()
                    .map(|served| served.resource.clone())
                    .collect();
                resources.retain(|resource| {
                    unserved.remove(&format!("{}.{group_name}", resource.plural))
                });
                for resource in resources {
                    let name = format!("{}.{group_name}", resource.plural);
                    self.custom_kind(&resource, ObjectName::new(&definitions.kind, "", &name))
                        .await;
                }
            }
        }

        for name in unserved {
            let examined = self
                .examine(
                    &definitions,
                    ObjectName::new(&definitions.kind, "", &name),
                    false,
                )
                .await;
            self.note(&definitions.plural, examined);
        }
        Ok(())
    }

    async fn custom_kind(&mut self, resource: &Resource, definition: ObjectName) {
        // `routing` judges Gateways and routes, and a grant has nothing to wait for.
        let needs_no_assessment =
            gateway_kind(&resource.api_version, &resource.kind).is_some_and(|kind| {
                JUDGED_GATEWAY_KINDS.contains(&kind) || kind == Kind::ReferenceGrant
            });

        let mut is_judged = true;
        let mut visit = |object: &Value, _: &mut Vec<Problem>| {
            if needs_no_assessment {
                return present(object, "/metadata/deletionTimestamp");
            }
            is_judged &= is_ignored(object) || can_judge(object);
            true
        };
        let is_read = self.assess_all(resource, &mut visit).await;

        if !is_judged {
            self.not_judged.push(definition.name.clone());
        }
        if !is_read && let Some(unknown) = self.problems.last_mut() {
            // A dead conversion webhook explains it.
            unknown.depends_on.push(definition);
        }
    }
}
