//! A Deployment as JSON text, a third of its decoded size: each of its maps takes half a KiB, and each absent field its
//! full space. It is only decoded to be reconciled or scaled.

use super::packed_replica_set::{pack, unpack};
use super::stand_in::stands_in_for;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(from = "Deployment")]
pub struct PackedDeployment {
    /// Only what a table needs: namespace, name, uid, versions and owners.
    pub identity: ObjectMeta,
    pub replicas: Option<i32>,
    /// The claim for whose replacement it was scaled to zero.
    pub stopped_for: Option<Box<str>>,
    selector: Box<str>,
    pods: Option<Box<str>>,
    /// The Deployment without its `PodSpec`.
    rest: Box<str>,
}

/// The API's types can always be serialized.
pub fn text(value: &impl Serialize) -> Box<str> {
    // A copy of the exact size: shrinking a buffer leaves gaps in the heap.
    Box::from(serde_json::to_string(value).unwrap_or_default().as_str())
}

impl From<Deployment> for PackedDeployment {
    fn from(mut deployment: Deployment) -> PackedDeployment {
        let pods = deployment.spec.template.spec.take();
        let annotations = deployment.metadata.annotations.as_ref();
        let stopped_for =
            annotations.and_then(|all| all.get(coracle_records::replacement::STOPPED_FOR));
        PackedDeployment {
            stopped_for: stopped_for.map(|claim| claim.as_str().into()),
            replicas: deployment.spec.replicas,
            selector: text(&deployment.spec.selector),
            pods: pods.as_ref().map(pack),
            rest: text(&deployment),
            identity: ObjectMeta {
                namespace: deployment.metadata.namespace,
                name: deployment.metadata.name,
                uid: deployment.metadata.uid,
                resource_version: deployment.metadata.resource_version,
                generation: deployment.metadata.generation,
                owner_references: deployment.metadata.owner_references,
                ..ObjectMeta::default()
            },
        }
    }
}

impl PackedDeployment {
    /// The complete object.
    pub fn unpack(&self) -> serde_json::Result<Deployment> {
        let mut deployment: Deployment = serde_json::from_slice(self.rest.as_bytes())?;
        deployment.spec.template.spec = unpack(self.pods.as_deref())?;
        Ok(deployment)
    }

    pub fn selector(&self) -> serde_json::Result<LabelSelector> {
        serde_json::from_slice(self.selector.as_bytes())
    }
}

stands_in_for!(PackedDeployment, Deployment, identity);

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn unpacking_restores_the_object() {
        let deployment: Deployment = serde_json::from_value(json!({
            "metadata": {"name": "d", "generation": 3, "creationTimestamp": "2026-01-02T03:04:05Z", "annotations": {"a": "\"b"}},
            "spec": {"replicas": 2, "selector": {"matchLabels": {"a": "b"}}, "strategy": {"rollingUpdate": {"maxSurge": "25%"}},
                "template": {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "resources": {}}]}}},
            "status": {"replicas": 1, "conditions": [{"type": "Available", "status": "True"}]}}))
        .unwrap();
        let packed = PackedDeployment::from(deployment.clone());
        assert_eq!(packed.unpack().unwrap(), deployment);
        assert_eq!(packed.selector().unwrap(), deployment.spec.selector);
        assert_eq!(packed.replicas, Some(2));
        let damaged = PackedDeployment {
            pods: Some("1".into()),
            selector: "1".into(),
            ..packed
        };
        assert!(damaged.unpack().is_err() && damaged.selector().is_err());
    }
}
