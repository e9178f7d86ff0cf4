//! Dynamic resource allocation: gives devices to the ResourceClaims of pods, and takes them back.
//! <https://kubernetes.io/docs/concepts/scheduling-eviction/dynamic-resource-allocation/>
//!
//! A pod is bound only after the watch shows each of its claims as allocated and reserved for it. A claim has at most one
//! write under way, and its devices count as taken before and after that write, so no device is given twice.
//!
//! Objects stay JSON: the typed ones would add much code to every binary.

mod allocator;
mod inventory;
mod lifecycle;
mod requests;
#[cfg(test)]
mod tests;
mod writes;

pub use requests::PodDevices;
pub use writes::ClaimWrite;

use crate::pod_and_node_info::{PodInfo, PodKey};
use coracle_client::cache::ObjectCache;
use coracle_client::informer::{Event, Scope, informer_at};
use coracle_client::{Client, object_path};
use coracle_object::json_fields::text;
use futures::StreamExt;
use futures::stream::BoxStream;
use k8s_openapi::api::core::v1::{Pod, PodResourceClaim};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

const GROUP: &str = "resource.k8s.io";
const RETRY_SECONDS: i64 = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Watched {
    Classes,
    Slices,
    TaintRules,
    Claims,
    Templates,
}

pub fn watch(client: &Client) -> BoxStream<'static, (Watched, Event<Value>)> {
    let kinds = [
        (Watched::Classes, "deviceclasses"),
        (Watched::Slices, "resourceslices"),
        (Watched::TaintRules, "devicetaintrules"),
        (Watched::Claims, "resourceclaims"),
        (Watched::Templates, "resourceclaimtemplates"),
    ];
    let streams = kinds.map(|(kind, plural)| {
        informer_at(
            client,
            object_path(GROUP, "v1", plural, None, None, None),
            Scope::default(),
        )
        .map(move |event| (kind, event))
    });
    futures::stream::select_all(streams).boxed()
}

/// An entry of a pod's `spec.resourceClaims`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PodClaim {
    name: String,
    /// The ResourceClaim; `None` until the pod's status names the one from the template.
    claim: Option<String>,
    template: Option<String>,
}

impl PodClaim {
    pub fn all_of(pod: &Pod) -> Box<[PodClaim]> {
        let read = |entry: &PodResourceClaim| {
            let mut statuses = pod
                .status
                .iter()
                .flat_map(|status| status.resource_claim_statuses.iter().flatten());
            let generated = statuses
                .find(|status| status.name == entry.name)
                .and_then(|status| status.resource_claim_name.clone());
            PodClaim {
                name: entry.name.clone(),
                claim: entry.resource_claim_name.clone().or(generated),
                template: entry.resource_claim_template_name.clone(),
            }
        };
        pod.spec
            .iter()
            .flat_map(|spec| spec.resource_claims.iter().flatten())
            .map(read)
            .collect()
    }
}

type Objects = ObjectCache<PodKey, Value>;

#[derive(Debug, Default)]
pub struct DeviceCache {
    classes: Objects,
    slices: Objects,
    taint_rules: Objects,
    claims: Objects,
    templates: Objects,
    /// Only those with claims, also finished ones.
    pods: BTreeMap<PodKey, PodInfo>,
    /// Claims as they were written, with the version that they replace, until the watch shows another.
    written: BTreeMap<PodKey, Value>,
    /// The paths of the other writes that are under way.
    writing: BTreeSet<String>,
    /// When to look at the claims again, in Unix seconds.
    due: Option<i64>,
    pub now: i64,
}

fn key(object: &Value) -> PodKey {
    (
        text(object, "/metadata/namespace").to_owned(),
        text(object, "/metadata/name").to_owned(),
    )
}

impl DeviceCache {
    pub fn is_synced(&self) -> bool {
        [
            &self.classes,
            &self.slices,
            &self.taint_rules,
            &self.claims,
            &self.templates,
        ]
        .iter()
        .all(|cache| cache.is_synced())
    }

    pub fn on_object(&mut self, kind: Watched, event: Event<Value>) {
        let cache = match kind {
            Watched::Classes => &mut self.classes,
            Watched::Slices => &mut self.slices,
            Watched::TaintRules => &mut self.taint_rules,
            Watched::Claims => &mut self.claims,
            Watched::Templates => &mut self.templates,
        };
        cache.apply(event, key, Some);
        let claims = self.claims.objects();
        self.written.retain(|key, written| {
            claims.get(key).is_some_and(|claim| {
                text(claim, "/metadata/resourceVersion")
                    == text(written, "/metadata/resourceVersion")
            })
        });
        self.look_again(0);
    }

    pub fn on_pod(&mut self, event: &Event<PodInfo>) {
        let had = self.pods.len();
        let updated = match event {
            Event::Restarted(all) => {
                self.pods.clear();
                all.as_slice()
            }
            Event::Applied(pod) => std::slice::from_ref(pod),
            Event::Deleted(pod) => {
                self.pods.remove(&pod.key());
                &[]
            }
        };
        let mut is_changed = self.pods.len() != had;
        for pod in updated.iter().filter(|pod| !pod.device_claims.is_empty()) {
            self.pods.insert(pod.key(), pod.clone());
            is_changed = true;
        }
        if is_changed {
            self.look_again(0);
        }
    }

    fn look_again(&mut self, seconds: i64) {
        let at = self.now.saturating_add(seconds);
        self.due = Some(self.due.map_or(at, |due| due.min(at)));
    }

    /// Seconds until [`DeviceCache::take_writes`] may have something to do.
    pub fn due_in(&self) -> Option<u64> {
        self.due
            .map(|due| u64::try_from(due - self.now).unwrap_or(0))
    }

    /// What the claims need besides allocations. The writes count as begun.
    pub fn take_writes(&mut self) -> Vec<ClaimWrite> {
        if self.due.is_none_or(|due| due > self.now) {
            return Vec::new();
        }
        let (mut writes, due) = lifecycle::plan(self);
        self.due = due;
        writes.retain(|write| self.begin(write));
        writes
    }

    /// Returns false if a write to the same object is under way.
    pub fn begin(&mut self, write: &ClaimWrite) -> bool {
        match write {
            ClaimWrite::Status { claim, .. } if self.written.contains_key(&key(claim)) => false,
            ClaimWrite::Status { claim, .. } => {
                self.written.insert(key(claim), claim.clone()).is_none()
            }
            other => self.writing.insert(other.path()),
        }
    }

    pub fn end(&mut self, write: &ClaimWrite, has_succeeded: bool) {
        self.writing.remove(&write.path());
        match write {
            ClaimWrite::Status { .. } if has_succeeded => return,
            ClaimWrite::Status { claim, .. } if self.written.get(&key(claim)) == Some(claim) => {
                drop(self.written.remove(&key(claim)));
            }
            _ => {}
        }
        self.look_again(RETRY_SECONDS);
    }
}
