//! The scheduler without I/O, for benchmarks and fuzzing.

use super::cache::Cache;
use super::schedule_pod::Decision;
use coracle_client::informer::Event;
use k8s_openapi::api::core::v1::{Node, Pod};
use serde::de::DeserializeOwned;
use serde_json::Value;

/// A scheduler that writes nothing.
#[derive(Debug, Default)]
pub struct Bench {
    cache: Cache,
}

impl Bench {
    /// A scheduler for these nodes.
    pub fn new(nodes: Vec<Node>) -> Bench {
        let mut bench = Bench::default();
        bench.cache.on_node(Event::Restarted(nodes));
        bench
    }

    /// Adds a pod, as a watch event does.
    pub fn add(&mut self, pod: Pod) {
        self.cache.on_pod(Event::Applied(pod));
    }

    /// Adds or replaces an object, as a watch event does. Ignores kinds that the scheduler does not watch.
    pub fn apply(&mut self, object: &Value) -> serde_json::Result<()> {
        fn applied<K: DeserializeOwned>(object: &Value) -> serde_json::Result<Event<K>> {
            coracle_client::codecs::from_value(object).map(Event::Applied)
        }
        let cache = &mut self.cache;
        match object["kind"].as_str().unwrap_or_default() {
            "Node" => cache.on_node(applied(object)?),
            "Pod" => cache.on_pod(applied::<Pod>(object)?),
            "Namespace" => cache.on_namespace(applied(object)?),
            "PodDisruptionBudget" => cache.on_budget(applied(object)?),
            "PersistentVolumeClaim" => {
                let event = applied(object)?;
                cache.on_storage(|storage| storage.on_claim(event));
            }
            "PersistentVolume" => {
                let event = applied(object)?;
                cache.on_storage(|storage| storage.on_volume(event));
            }
            "StorageClass" => {
                let event = applied(object)?;
                cache.on_storage(|storage| storage.on_class(event));
            }
            "CSINode" => {
                let event = applied(object)?;
                cache.on_storage(|storage| storage.on_csi_node(event));
            }
            "CSIDriver" => {
                let event = applied(object)?;
                cache.on_storage(|storage| storage.provisioning.on_driver(event));
            }
            "CSIStorageCapacity" => {
                let event = applied(object)?;
                cache.on_storage(|storage| storage.provisioning.on_capacity(event));
            }
            _ => {}
        }
        Ok(())
    }

    /// Schedules all waiting pods. Returns how many were bound.
    pub fn decide_all(&mut self) -> usize {
        let decisions = std::iter::from_fn(|| self.cache.schedule_next());
        decisions
            .filter(|(_, decision)| matches!(decision, Decision::Bind(_)))
            .count()
    }
}
