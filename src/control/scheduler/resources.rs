//! Resource requests of pods and resources of nodes, as integers.
//! <https://kubernetes.io/docs/concepts/configuration/manage-resources-containers/>

use coracle_object::pod::{Amounts, containers_total};
use coracle_object::quantity::Quantity;
use k8s_openapi::api::core::v1::{Container, Pod, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as Text;
use std::collections::BTreeMap;

pub const CPU: &str = "cpu";
pub const MEMORY: &str = "memory";
pub const PODS: &str = "pods";

/// Upstream's `DefaultMilliCPURequest` and `DefaultMemoryRequest`: assumed in scores for containers without requests,
/// so that a hundred of them do not all go to one node.
const DEFAULT_CPU_MILLI: i128 = 100;
const DEFAULT_MEMORY_BYTES: i128 = 200 << 20;

/// Amounts by resource: thousandths for `cpu`, whole units for all others.
///
/// Each quantity is at most 2⁶³, so with 128 bits no number of pods can overflow a sum.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Resources {
    pub cpu: i128,
    pub memory: i128,
    pub pods: i128,
    /// Other resources by name, without zero amounts.
    others: BTreeMap<String, i128>,
}

impl Resources {
    /// Parses quantities. The API has validated them; an invalid one counts as 0.
    pub fn read(quantities: Option<&BTreeMap<String, Text>>) -> Resources {
        let mut all = Resources::default();
        all.replace(quantities);
        all
    }

    /// Overwrites all amounts that are given.
    fn replace(&mut self, quantities: Option<&BTreeMap<String, Text>>) {
        for (name, text) in quantities.into_iter().flatten() {
            let quantity = Quantity::parse(&text.0).unwrap_or_default();
            let amount = if name == CPU {
                quantity.milli()
            } else {
                quantity.value()
            };
            self.set(name, i128::from(amount));
        }
    }

    pub fn get(&self, name: &str) -> i128 {
        match name {
            CPU => self.cpu,
            MEMORY => self.memory,
            PODS => self.pods,
            other => self.others.get(other).copied().unwrap_or(0),
        }
    }

    pub fn set(&mut self, name: &str, amount: i128) {
        match name {
            CPU => self.cpu = amount,
            MEMORY => self.memory = amount,
            PODS => self.pods = amount,
            other if amount == 0 => {
                self.others.remove(other);
            }
            other => {
                self.others.insert(other.to_owned(), amount);
            }
        }
    }

    pub fn subtract(&mut self, other: &Resources) {
        self.cpu -= other.cpu;
        self.memory -= other.memory;
        self.pods -= other.pods;
        for (name, amount) in &other.others {
            self.set(name, self.get(name) - amount);
        }
    }

    /// Whether nothing but a pod slot is requested.
    pub fn is_best_effort(&self) -> bool {
        self.cpu == 0 && self.memory == 0 && self.others.is_empty()
    }

    /// Whether these requests fit into `has` minus `used`. Resources that are not requested may be over-committed.
    pub fn fits(&self, has: &Resources, used: &Resources) -> bool {
        let fits = |amount: i128, has: i128, used: i128| amount <= 0 || amount <= has - used;
        fits(self.pods, has.pods, used.pods)
            && fits(self.cpu, has.cpu, used.cpu)
            && fits(self.memory, has.memory, used.memory)
            && self
                .others
                .iter()
                .all(|(name, amount)| fits(*amount, has.get(name), used.get(name)))
    }

    /// The names of insufficient resources, in upstream's order.
    pub fn insufficient(&self, has: &Resources, used: &Resources) -> Vec<&str> {
        let others = self.others.keys().map(String::as_str);
        [PODS, CPU, MEMORY]
            .into_iter()
            .chain(others)
            .filter(|name| {
                let amount = self.get(name);
                amount > 0 && amount > has.get(name) - used.get(name)
            })
            .collect()
    }
}

impl Amounts for Resources {
    fn add(&mut self, other: &Resources) {
        self.cpu += other.cpu;
        self.memory += other.memory;
        self.pods += other.pods;
        for (name, amount) in &other.others {
            self.set(name, self.get(name) + amount);
        }
    }

    fn raise_to(&mut self, other: &Resources) {
        self.cpu = self.cpu.max(other.cpu);
        self.memory = self.memory.max(other.memory);
        self.pods = self.pods.max(other.pods);
        for (name, amount) in &other.others {
            self.set(name, self.get(name).max(*amount));
        }
    }
}

/// The requests, with limits for missing ones, like the API's defaults.
fn requests(resources: Option<&ResourceRequirements>) -> Resources {
    let mut all = Resources::read(resources.and_then(|r| r.limits.as_ref()));
    all.replace(resources.and_then(|r| r.requests.as_ref()));
    all
}

/// How to sum requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestKind {
    /// The actual requests.
    Actual,
    /// With defaults for containers without requests, for scoring.
    ForScoring,
}

/// The resources of a container: the larger of requested and allocated ones. If a pending resize is infeasible on the
/// node, only the allocated ones (upstream's `determineContainerReqs`).
fn container_resources(pod: &Pod, container: &Container, sum: RequestKind) -> Resources {
    let mut requested = requests(container.resources.as_ref());
    if sum == RequestKind::ForScoring {
        let resources = container.resources.as_ref();
        let lists = resources.map(|r| [r.limits.as_ref(), r.requests.as_ref()]);
        let is_named = |name| {
            let mut lists = lists.into_iter().flatten().flatten();
            lists.any(|list| list.contains_key(name))
        };
        // A missing request differs from a request of 0.
        if !is_named(CPU) {
            requested.cpu = DEFAULT_CPU_MILLI;
        }
        if !is_named(MEMORY) {
            requested.memory = DEFAULT_MEMORY_BYTES;
        }
    }
    let Some(status) = &pod.status else {
        return requested;
    };
    let reported = status.init_container_statuses.iter().flatten();
    let granted = reported
        .chain(status.container_statuses.iter().flatten())
        .find(|s| s.name == container.name)
        .and_then(|s| s.allocated_resources.as_ref());
    let Some(granted) = granted.map(|set| Resources::read(Some(set))) else {
        return requested;
    };
    let conditions = status.conditions.iter().flatten();
    let infeasible = conditions
        .into_iter()
        .any(|c| c.type_ == "PodResizePending" && c.reason.as_deref() == Some("Infeasible"));
    let mut all = if infeasible {
        Resources::default()
    } else {
        requested
    };
    all.raise_to(&granted);
    all
}

/// The resources a pod uses on its node, including one of `pods`.
pub fn pod_requests(pod: &Pod, sum: RequestKind) -> Resources {
    let mut total = Resources::default();
    if let Some(spec) = &pod.spec {
        let init = spec.init_containers.as_deref().unwrap_or_default();
        total = containers_total(init, &spec.containers, |container| {
            container_resources(pod, container, sum)
        });
        // Pod-level requests replace the sum of the containers'.
        if let Some(resources) = &spec.resources {
            total.replace(resources.limits.as_ref());
            total.replace(resources.requests.as_ref());
        }
        total.add(&Resources::read(spec.overhead.as_ref()));
    }
    total.pods = 1;
    total
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn asks(spec: serde_json::Value) -> (i128, i128, i128) {
        let pod: Pod = serde_json::from_value(json!({"spec": spec})).unwrap();
        let all = pod_requests(&pod, RequestKind::Actual);
        (all.get(CPU), all.get(MEMORY), all.get(PODS))
    }

    fn container(cpu: &str, memory: &str) -> serde_json::Value {
        json!({"name": "c", "resources": {"requests": {"cpu": cpu, "memory": memory}}})
    }

    #[test]
    fn containers_add_up_and_init_containers_peak() {
        let two = json!([container("100m", "1Mi"), container("200m", "2Mi")]);
        assert_eq!(asks(json!({"containers": two})), (300, 3 << 20, 1));
        let init = json!([container("1", "1Mi"), container("10m", "8Mi")]);
        let spec = json!({"containers": two, "initContainers": init});
        assert_eq!(asks(spec), (1000, 8 << 20, 1));
        let mut sidecar = container("50m", "1Mi");
        sidecar["restartPolicy"] = json!("Always");
        let init = json!([sidecar, container("1", "1Mi")]);
        let spec = json!({"containers": two, "initContainers": init});
        assert_eq!(asks(spec), (1050, 4 << 20, 1));
    }

    #[test]
    fn pending_resizes_count_and_infeasible_ones_do_not() {
        let counted_cpu = |requested: &str, reason: &str| {
            let pod: Pod = serde_json::from_value(json!({
                "spec": {"containers": [container(requested, "1Mi")]},
                "status": {
                    "conditions": [{"type": "PodResizePending", "status": "True", "reason": reason}],
                    "containerStatuses": [{"name": "c", "image": "", "imageID": "", "ready": true, "restartCount": 0,
                        "allocatedResources": {"cpu": "1", "memory": "1Mi"}}]}}))
            .unwrap();
            pod_requests(&pod, RequestKind::Actual).get(CPU)
        };
        assert_eq!(counted_cpu("2", "Deferred"), 2000);
        assert_eq!(counted_cpu("500m", "Deferred"), 1000);
        assert_eq!(counted_cpu("500", "Infeasible"), 1000);
    }

    #[test]
    fn limits_stand_in_for_requests() {
        let only_limit = json!({"name": "c", "resources": {"limits": {"cpu": "2"}}});
        assert_eq!(asks(json!({"containers": [only_limit]})), (2000, 0, 1));
        assert_eq!(asks(json!({"containers": [{"name": "c"}]})), (0, 0, 1));
    }

    #[test]
    fn only_requested_resources_can_be_insufficient() {
        let read = |value| Resources::read(Some(&serde_json::from_value(value).unwrap()));
        let has = read(json!({"cpu": "1", "memory": "1Gi", "pods": "1"}));
        let used = read(json!({"cpu": "2", "pods": "1"}));
        let requested = read(json!({"memory": "2Gi", "pods": "1", "example.com/gpu": "1"}));
        let want = [PODS, MEMORY, "example.com/gpu"];
        assert_eq!(requested.insufficient(&has, &used), want);
        assert!(!requested.fits(&has, &used) && Resources::default().fits(&has, &used));
        let mut sum = requested.clone();
        sum.subtract(&requested);
        assert_eq!(sum, Resources::default());
    }

    #[test]
    fn containers_without_requests_count_in_scores() {
        let pod = json!({"spec": {"containers": [{"name": "a"}, container("1", "1Mi")]}});
        let pod: Pod = serde_json::from_value(pod).unwrap();
        let scored = pod_requests(&pod, RequestKind::ForScoring);
        assert_eq!((scored.cpu, scored.memory), (1100, 201 << 20));
    }
}
