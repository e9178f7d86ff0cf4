//! What a pod's claims still need before it can be bound, and on which nodes they can get it. Pure.

use super::allocator::{Allocator, Wanted};
use super::inventory::selects;
use super::{ClaimWrite, DeviceCache, key};
use crate::pod_and_node_info::{NodeInfo, PodInfo};
use coracle_object::json_fields::{FieldsMut, list, present, text};
use serde_json::{Value, json};

/// How long a driver may take to meet a device's binding conditions, as upstream.
const BINDING_SECONDS_MAX: i64 = 600;

pub fn consumer(pod: &PodInfo) -> Value {
    json!({"resource": "pods", "name": pod.name, "uid": pod.uid})
}

pub fn is_reserved_for(claim: &Value, pod: &PodInfo) -> bool {
    list(claim, "/status/reservedFor")
        .iter()
        .any(|consumer| consumer["uid"] == pod.uid)
}

#[derive(Default)]
pub struct PodDevices<'a> {
    allocated: Vec<&'a Value>,
    pending: Vec<&'a Value>,
    search: Option<(Allocator<'a>, Vec<Wanted<'a>>)>,
    /// A write for one of the claims is under way, or a driver is still preparing a device.
    pub must_wait: bool,
    has_failed: bool,
    now: i64,
}

impl<'a> PodDevices<'a> {
    /// Fails if no node can take the pod.
    pub fn of(cache: &'a DeviceCache, pod: &PodInfo) -> Result<PodDevices<'a>, String> {
        let mut devices = PodDevices {
            now: cache.now,
            ..PodDevices::default()
        };
        for entry in &pod.device_claims {
            let name = entry.claim.as_ref().ok_or_else(|| {
                format!(
                    "ResourceClaim {:?} is not created yet from its template {:?}",
                    entry.name,
                    entry.template.as_deref().unwrap_or_default()
                )
            })?;
            let claim = cache
                .claims
                .objects()
                .get(&(pod.namespace.clone(), name.clone()))
                .ok_or_else(|| format!("resourceclaim {name:?} not found"))?;
            if present(claim, "/metadata/deletionTimestamp") {
                return Err(format!("resourceclaim {name:?} is being deleted"));
            }
            devices.must_wait |= cache.written.contains_key(&key(claim));
            let group = if present(claim, "/status/allocation") {
                &mut devices.allocated
            } else {
                &mut devices.pending
            };
            if !group.contains(&claim) {
                group.push(claim);
            }
        }
        for claim in devices.allocated.clone() {
            devices.read_binding_conditions(claim);
        }
        if !devices.pending.is_empty() {
            let allocator = Allocator::new(cache);
            let wanted = allocator.requests(cache, &devices.pending)?;
            devices.search = Some((allocator, wanted));
        }
        Ok(devices)
    }

    fn read_binding_conditions(&mut self, claim: &Value) {
        let began = coracle_object::time::unix_seconds(text(
            claim,
            "/status/allocation/allocationTimestamp",
        ));
        for result in list(claim, "/status/allocation/devices/results") {
            let status = list(claim, "/status/devices").iter().find(|status| {
                ["driver", "pool", "device"]
                    .iter()
                    .all(|field| status[field] == result[field])
            });
            let is_true = |name: &Value| {
                status.is_some_and(|status| {
                    list(status, "/conditions")
                        .iter()
                        .any(|one| one["type"] == *name && one["status"] == "True")
                })
            };
            let is_ready = list(result, "/bindingConditions").iter().all(is_true);
            let has_failed = list(result, "/bindingFailureConditions")
                .iter()
                .any(is_true)
                || !is_ready && began.is_some_and(|began| self.now - began > BINDING_SECONDS_MAX);
            self.has_failed |= has_failed;
            self.must_wait |= !is_ready && !has_failed;
        }
    }

    /// The allocations of the pending claims on this node.
    pub fn fit(&self, node: &NodeInfo) -> Result<Vec<Value>, String> {
        let is_elsewhere = |claim: &&Value| {
            claim
                .pointer("/status/allocation/nodeSelector")
                .is_some_and(|selector| !selects(selector, node))
        };
        if self.has_failed || self.allocated.iter().any(is_elsewhere) {
            return Err("resourceclaim not available on the node".to_owned());
        }
        self.search
            .as_ref()
            .map_or(Ok(Vec::new()), |(allocator, wanted)| {
                allocator.allocate(wanted, &self.pending, node)
            })
    }

    /// The writes after which the pod can be bound to this node.
    pub fn reserve(&self, pod: &PodInfo, node: &NodeInfo) -> Result<Vec<ClaimWrite>, String> {
        let now = jiff::Timestamp::from_second(self.now).unwrap_or_default();
        let allocated = self
            .pending
            .iter()
            .zip(self.fit(node)?)
            .map(|(claim, mut allocation)| {
                let mut claim = (*claim).clone();
                allocation.set("allocationTimestamp", now.to_string());
                claim.set(["status", "allocation"], allocation);
                claim
            });
        let all = allocated
            .chain(self.allocated.iter().map(|claim| (*claim).clone()))
            .filter(|claim| !is_reserved_for(claim, pod));
        Ok(all
            .map(|claim| {
                ClaimWrite::reserve(
                    &claim,
                    [list(&claim, "/status/reservedFor"), &[consumer(pod)]].concat(),
                    Vec::new(),
                )
            })
            .collect())
    }

    /// For a pod that fits nowhere: gives back the devices that only it holds, so that it may get others.
    pub fn release(&self, pod: &PodInfo) -> Vec<ClaimWrite> {
        let own = self
            .allocated
            .iter()
            .filter(|claim| list(claim, "/status/reservedFor") == [consumer(pod)]);
        own.map(|claim| ClaimWrite::reserve(claim, Vec::new(), Vec::new()))
            .collect()
    }
}
