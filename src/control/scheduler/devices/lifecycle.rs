//! What happens to claims before and after their allocation, like upstream's controllers for ResourceClaims and for
//! devices' taints. Pure.

use super::inventory::{Device, devices};
use super::requests::{consumer, is_reserved_for};
use super::writes::FINALIZER;
use super::{ClaimWrite, DeviceCache, GROUP, PodClaim};
use crate::pod_and_node_info::PodInfo;
use coracle_object::json_fields::{Fields, FieldsMut, list, present, text};
use serde_json::{Value, json};

/// Of a generated claim's name, before its suffix.
const PREFIX_BYTES_MAX: usize = 240;

/// The writes that are due, and when the next one will be.
pub fn plan(cache: &DeviceCache) -> (Vec<ClaimWrite>, Option<i64>) {
    let (mut writes, mut due) = (Vec::new(), None);
    for pod in cache.pods.values() {
        plan_pod(cache, pod, &mut writes);
    }
    let mut tainted = if cache.claims.objects().is_empty() {
        Vec::new()
    } else {
        devices(cache)
    };
    tainted.retain(|device| !device.taints.is_empty());
    for ((namespace, _), claim) in cache.claims.objects() {
        let pod = |consumer: &Value| {
            cache
                .pods
                .get(&(namespace.clone(), text(consumer, "/name").to_owned()))
                .filter(|pod| consumer["uid"] == pod.uid)
        };
        let runs = |consumer: &Value| {
            consumer["resource"] != "pods" || pod(consumer).is_some_and(|pod| !pod.finished)
        };
        let (running, ended): (Vec<Value>, Vec<Value>) = list(claim, "/status/reservedFor")
            .iter()
            .cloned()
            .partition(runs);
        match eviction_time(claim, &tainted) {
            Some(at) if at > cache.now => due = due.into_iter().chain([at]).min(),
            Some(_) => writes.extend(
                running
                    .iter()
                    .filter_map(pod)
                    .filter(|pod| !pod.terminating)
                    .map(|pod| ClaimWrite::Evict {
                        pod: pod.key(),
                        uid: pod.uid.clone(),
                    }),
            ),
            None => {}
        }
        // Others may allocate a claim before they reserve it.
        let is_abandoned = running.is_empty()
            && present(claim, "/metadata/deletionTimestamp")
            && list(claim, "/metadata/finalizers").contains(&FINALIZER.into());
        if !ended.is_empty() || is_abandoned {
            writes.push(ClaimWrite::reserve(claim, running, ended));
        }
    }
    (writes, due)
}

fn plan_pod(cache: &DeviceCache, pod: &PodInfo, writes: &mut Vec<ClaimWrite>) {
    let mut statuses = Vec::new();
    for entry in &pod.device_claims {
        let name = entry
            .claim
            .clone()
            .unwrap_or_else(|| generated_name(pod, entry));
        let claim = cache
            .claims
            .objects()
            .get(&(pod.namespace.clone(), name.clone()));
        let is_own = claim.is_some_and(|claim| {
            entry.template.is_some() && text(claim, "/metadata/ownerReferences/0/uid") == pod.uid
        });
        match claim {
            Some(claim) if present(claim, "/metadata/deletionTimestamp") => {}
            Some(claim) if pod.finished => {
                writes.extend(is_own.then(|| ClaimWrite::Delete(claim.clone())));
            }
            Some(_) if entry.claim.is_none() => statuses
                .extend(is_own.then(|| json!({"name": entry.name, "resourceClaimName": name}))),
            // A pod that came with its node's name.
            Some(claim)
                if pod.is_placed()
                    && present(claim, "/status/allocation")
                    && !is_reserved_for(claim, pod) =>
            {
                writes.push(ClaimWrite::reserve(
                    claim,
                    [list(claim, "/status/reservedFor"), &[consumer(pod)]].concat(),
                    Vec::new(),
                ));
            }
            None if !pod.finished && !pod.terminating => {
                writes.extend(from_template(cache, pod, entry, &name));
            }
            _ => {}
        }
    }
    if !statuses.is_empty() {
        writes.push(ClaimWrite::NameInPod {
            pod: pod.key(),
            uid: pod.uid.clone(),
            statuses,
        });
    }
}

/// The same for each try, so that a claim is not created twice.
fn generated_name(pod: &PodInfo, entry: &PodClaim) -> String {
    let prefix: String = format!("{}-{}", pod.name, entry.name)
        .chars()
        .take(PREFIX_BYTES_MAX)
        .collect();
    let hash = crate::cluster::seeded_hash(0, &format!("{}/{}", pod.uid, entry.name));
    format!("{}-{:05x}", prefix.trim_end_matches(['.', '-']), hash >> 44)
}

fn from_template(
    cache: &DeviceCache,
    pod: &PodInfo,
    entry: &PodClaim,
    name: &str,
) -> Option<ClaimWrite> {
    let template = cache
        .templates
        .objects()
        .get(&(pod.namespace.clone(), entry.template.clone()?))?;
    let mut claim = template["spec"].clone();
    claim.set("apiVersion", format!("{GROUP}/v1"));
    claim.set("kind", "ResourceClaim");
    let metadata = claim.field_mut("metadata");
    metadata.set("namespace", pod.namespace.as_str());
    metadata.set("name", name);
    metadata.set(
        ["annotations", "resource.kubernetes.io/pod-claim-name"],
        entry.name.as_str(),
    );
    metadata.set("ownerReferences", json!([{"apiVersion": "v1", "kind": "Pod", "name": pod.name, "uid": pod.uid, "controller": true}]));
    Some(ClaimWrite::Create(claim))
}

/// When a taint `NoExecute` of one of the claim's devices ends its pods.
fn eviction_time(claim: &Value, tainted: &[Device<'_>]) -> Option<i64> {
    let times = list(claim, "/status/allocation/devices/results")
        .iter()
        .flat_map(|result| {
            let taints = tainted
                .iter()
                .filter(|device| device.is(result))
                .flat_map(|device| &device.taints);
            taints
                .filter(|taint| taint["effect"] == "NoExecute")
                .filter_map(|taint| {
                    let mut tolerating = list(result, "/tolerations")
                        .iter()
                        .filter(|toleration| super::inventory::tolerates(toleration, taint))
                        .peekable();
                    if tolerating.peek().is_none() {
                        return Some(i64::MIN);
                    }
                    let seconds = tolerating
                        .filter_map(|toleration| toleration.field("tolerationSeconds").as_i64())
                        .min()?;
                    Some(
                        coracle_object::time::unix_seconds(text(taint, "/timeAdded"))?
                            .saturating_add(seconds),
                    )
                })
        });
    times.min()
}
