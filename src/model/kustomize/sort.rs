//! The order of the result: by kind, so that objects exist before others need them.

use crate::kustomization::{LegacySortOptions, SortOptions, SortOrder};
use crate::resource::Resource;
use anyhow::ensure;
use serde_json::Value;
use std::cmp::{Ordering, Reverse};

const FIRST: &[&str] = &[
    "Namespace",
    "ResourceQuota",
    "StorageClass",
    "CustomResourceDefinition",
    "ServiceAccount",
    "PodSecurityPolicy",
    "Role",
    "ClusterRole",
    "RoleBinding",
    "ClusterRoleBinding",
    "ConfigMap",
    "Secret",
    "Endpoints",
    "Service",
    "LimitRange",
    "PriorityClass",
    "PersistentVolume",
    "PersistentVolumeClaim",
    "Deployment",
    "StatefulSet",
    "CronJob",
    "PodDisruptionBudget",
];
const LAST: &[&str] = &[
    "MutatingWebhookConfiguration",
    "ValidatingWebhookConfiguration",
];

/// Sorts objects that no kustomization has built, in the same way.
pub fn sort_objects(objects: Vec<Value>) -> Vec<Value> {
    let kinds = default_kinds();
    let mut resources: Vec<Resource> = objects.into_iter().map(Resource::new).collect();
    resources.sort_by_cached_key(|resource| SortKey::new(resource, &kinds));
    resources
        .into_iter()
        .map(|resource| resource.object)
        .collect()
}

/// Whether objects of other kinds may need one of this kind to exist, even while they are being deleted.
pub fn is_needed_by_others(kind: &str) -> bool {
    FIRST.contains(&kind)
}

pub fn sort(options: Option<SortOptions>, resources: &mut [Resource]) -> Result<(), anyhow::Error> {
    let options = options.unwrap_or(SortOptions {
        order: SortOrder::Legacy,
        legacy_sort_options: None,
    });
    if options.order == SortOrder::Fifo {
        ensure!(
            options.legacy_sort_options.is_none(),
            "the field 'sortOptions.legacySortOptions' is set but the selected sort order is 'fifo', not 'legacy'"
        );
        return Ok(());
    }
    let kinds = options.legacy_sort_options.unwrap_or_else(default_kinds);
    resources.sort_by_cached_key(|resource| SortKey::new(resource, &kinds));
    Ok(())
}

/// kubectl's order.
fn default_kinds() -> LegacySortOptions {
    LegacySortOptions {
        order_first: FIRST.iter().map(|&kind| kind.to_owned()).collect(),
        order_last: LAST.iter().map(|&kind| kind.to_owned()).collect(),
    }
}

/// The list, and the position in it.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    First(usize),
    Other,
    Last(usize),
}

#[derive(Debug, PartialEq, Eq)]
struct SortKey {
    rank: Rank,
    kind: String,
    name: String,
}

impl SortKey {
    fn new(resource: &Resource, kinds: &LegacySortOptions) -> SortKey {
        let position = |list: &[String]| list.iter().rposition(|kind| kind == resource.kind());
        let rank = match (position(&kinds.order_first), position(&kinds.order_last)) {
            (_, Some(at)) => Rank::Last(at),
            (Some(at), None) => Rank::First(at),
            (None, None) => Rank::Other,
        };
        // Kustomize compares these texts, in which a missing part comes after all names.
        let or = |text: &str, other: &str| {
            if text.is_empty() {
                other.to_owned()
            } else {
                text.to_owned()
            }
        };
        let (group, version) = resource.group_version();
        SortKey {
            rank,
            kind: format!(
                "{}_{}_{}",
                or(group, "~G"),
                or(version, "~V"),
                resource.kind()
            ),
            name: format!(
                "{}|{}",
                or(resource.namespace(), "~X"),
                or(resource.name(), "~N")
            ),
        }
    }
}

impl Ord for SortKey {
    fn cmp(&self, other: &SortKey) -> Ordering {
        // Kubernetes' own Namespaces come before others of that name.
        let kinds = if self.kind.ends_with("_Namespace") && other.kind.ends_with("_Namespace") {
            Reverse(&self.kind).cmp(&Reverse(&other.kind))
        } else {
            self.kind.cmp(&other.kind)
        };
        self.rank
            .cmp(&other.rank)
            .then(kinds)
            .then_with(|| self.name.cmp(&other.name))
    }
}

impl PartialOrd for SortKey {
    fn partial_cmp(&self, other: &SortKey) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}
