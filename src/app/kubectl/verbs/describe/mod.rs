//! Formats one object and its events like `kubectl describe`. Sends no requests.

mod allocated;
mod config;
mod containers;
mod generic;
mod ingress;
mod jobs;
mod namespace;
mod node;
mod page;
mod pod;
mod probes;
mod service;
mod storage;
mod volumes;
mod workloads;

pub use ingress::{SERVICE_NAME, backend_services};

use page::Page;
use serde_json::Value;

/// Other objects that the description of one refers to.
#[derive(Debug, Default)]
pub struct RelatedObjects {
    /// Events about the object, in any order; `None`: do not show them.
    pub events: Option<Vec<Value>>,
    /// Pods that the object controls, that use it, or that run on it and have not ended.
    pub pods: Vec<Value>,
    /// ReplicaSets of a Deployment.
    pub replica_sets: Vec<Value>,
    /// EndpointSlices of a Service, or of an Ingress's Services.
    pub endpoint_slices: Vec<Value>,
    /// Services that an Ingress routes to.
    pub services: Vec<Value>,
    /// Lease of a node.
    pub lease: Option<Value>,
}

/// The description of one object. `now`: Unix seconds.
pub fn describe(kind: &str, object: &Value, related: &RelatedObjects, now: i64) -> String {
    let mut page = Page::default();
    match kind {
        "Pod" => pod::write(&mut page, object, now),
        "Node" => {
            node::write(&mut page, object, related);
            allocated::write(&mut page, object, &related.pods, now);
        }
        "Deployment" => workloads::deployment(&mut page, object, related),
        "ReplicaSet" => workloads::replica_set(&mut page, object, related),
        "ReplicationController" => workloads::replication_controller(&mut page, object, related),
        "StatefulSet" => workloads::stateful_set(&mut page, object, related),
        "DaemonSet" => workloads::daemon_set(&mut page, object, related),
        "Job" => jobs::job(&mut page, object),
        "CronJob" => jobs::cron_job(&mut page, object),
        "PersistentVolumeClaim" => storage::claim(&mut page, object, related, now),
        "PersistentVolume" => storage::volume(&mut page, object, now),
        "Ingress" => ingress::write(&mut page, object, related),
        "Namespace" => namespace::write(&mut page, object),
        "Service" => service::write(&mut page, object, related),
        "ConfigMap" => config::config_map(&mut page, object),
        "Secret" => config::secret(&mut page, object),
        "ServiceAccount" => config::service_account(&mut page, object),
        _ => generic::write(&mut page, object),
    }
    // kubectl shows no events for Secrets, and quotas instead of events for namespaces.
    if let Some(events) = &related.events
        && !matches!(kind, "Secret" | "Namespace")
    {
        page::events(&mut page, events, now);
    }
    page.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn pages() {
        let pod = json!({
            "metadata": {"name": "web", "namespace": "default", "labels": {"app": "web", "tier": "a"}},
            "spec": {"nodeName": "n", "serviceAccountName": "default",
                "containers": [{"name": "a", "image": "busybox", "command": ["sleep", "1"], "ports": [{"containerPort": 80, "protocol": "TCP"}],
                    "env": [{"name": "X", "value": "1"}], "resources": {"limits": {"cpu": "1"}}, "volumeMounts": [{"name": "v", "mountPath": "/v", "readOnly": true}]}],
                "volumes": [{"name": "v", "emptyDir": {}}]},
            "status": {"phase": "Running", "podIP": "10.42.0.2", "qosClass": "Burstable",
                "conditions": [{"type": "Ready", "status": "True"}],
                "containerStatuses": [{"name": "a", "ready": true, "restartCount": 2, "state": {"running": {"startedAt": "1970-01-01T00:00:00Z"}},
                    "lastState": {"terminated": {"reason": "Error", "exitCode": 3}}}]},
        });
        let events = vec![
            json!({"type": "Normal", "reason": "Pulled", "message": "m", "source": {"component": "kubelet", "host": "n"},
            "count": 3, "firstTimestamp": "1970-01-01T00:00:00Z", "lastTimestamp": "1970-01-01T00:00:50Z"}),
        ];
        let related = RelatedObjects {
            events: Some(events),
            ..RelatedObjects::default()
        };
        let text = describe("Pod", &pod, &related, 60);
        for line in [
            "Name:             web",
            "Labels:           app=web",
            "                  tier=a",
            "Status:           Running",
            "  a:",
            "    Port:       80/TCP",
            "    State:          Running",
            "    Last State:     Terminated",
            "      Exit Code:    3",
            "    Restart Count:  2",
            "      /v from v (ro)",
            "  Ready  True ",
            "QoS Class:        Burstable",
            "  Normal  Pulled  10s (x3 over 60s)  kubelet  m",
        ] {
            let words = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
            assert!(
                text.lines().any(|l| words(l) == words(line)),
                "{line}\n{text}"
            );
        }
        assert!(text.ends_with('\n'));
    }

    #[test]
    fn probes_gates_and_volumes_are_described() {
        let pod = json!({
            "spec": {"readinessGates": [{"conditionType": "g"}],
                "initContainers": [{"name": "s", "restartPolicy": "Always"}],
                "containers": [{"name": "a", "volumeMounts": [{"name": "v", "mountPath": "/v", "subPath": "x"}],
                    "livenessProbe": {"exec": {"command": ["a", "b"]}, "timeoutSeconds": 1, "periodSeconds": 10, "successThreshold": 1, "failureThreshold": 3},
                    "readinessProbe": {"httpGet": {"scheme": "HTTP", "port": 80, "path": "/p"}}, "startupProbe": {"tcpSocket": {"port": "web"}}}],
                "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "c"}},
                    {"name": "t", "projected": {"sources": [{"serviceAccountToken": {"expirationSeconds": 3607}}, {"configMap": {"name": "m"}}]}},
                    {"name": "d", "downwardAPI": {"items": [{"path": "l", "fieldRef": {"fieldPath": "metadata.labels"}}]}},
                    {"name": "i", "image": {"reference": "r"}}]}});
        let text = describe("Pod", &pod, &RelatedObjects::default(), 0);
        let lines: Vec<String> = text
            .lines()
            .map(|l| l.split_whitespace().collect::<Vec<_>>().join(" "))
            .collect();
        for line in [
            "Restart Policy: Always",
            "Liveness: exec [a b] delay=0s timeout=1s period=10s #success=1 #failure=3",
            "Readiness: http-get http://:80/p delay=0s timeout=0s period=0s #success=0 #failure=0",
            "Startup: tcp-socket :web delay=0s timeout=0s period=0s #success=0 #failure=0",
            "/v from v (rw,path=\"x\")",
            "g <none>",
            "ClaimName: c",
            "TokenExpirationSeconds: 3607",
            "ConfigMapName: m",
            "metadata.labels -> l",
            "Reference: r",
        ] {
            assert!(lines.iter().any(|have| have == line), "{line}\n{text}");
        }
    }

    #[test]
    fn node_shows_allocated_resources() {
        let node = json!({"status": {"allocatable": {"cpu": "2", "memory": "1Gi"}}});
        let pod = json!({"metadata": {"name": "p", "namespace": "x"}, "spec": {
            "initContainers": [{"resources": {"requests": {"cpu": "200m"}}}],
            "containers": [{"resources": {"requests": {"cpu": "100m", "memory": "256Mi"}, "limits": {"memory": "1"}}}]}});
        let related = RelatedObjects {
            pods: vec![pod, json!(null)],
            ..RelatedObjects::default()
        };
        let text = describe("Node", &node, &related, 0);
        for expected in [
            "(2 in total)",
            "200m (10%)",
            "256Mi (25%)",
            "1 (0%)",
            "0 (0%)",
        ] {
            assert!(text.contains(expected), "{expected}\n{text}");
        }
    }

    #[test]
    fn secret_values_are_hidden() {
        let text = describe(
            "Secret",
            &json!({"metadata": {"name": "a"}, "type": "Opaque", "data": {"k": "aGVsbG8="}}),
            &RelatedObjects::default(),
            0,
        );
        assert!(text.contains("k:  5 bytes"), "{text}");
        assert!(!text.contains("hello") && !text.contains("aGVsbG8="));
    }

    #[test]
    fn unexpected_objects_do_not_panic() {
        for kind in [
            "Pod",
            "Node",
            "Namespace",
            "Service",
            "ConfigMap",
            "Secret",
            "ServiceAccount",
            "Deployment",
            "ReplicaSet",
            "ReplicationController",
            "StatefulSet",
            "DaemonSet",
            "Job",
            "CronJob",
            "PersistentVolumeClaim",
            "PersistentVolume",
            "Ingress",
            "Widget",
        ] {
            for object in [
                json!({}),
                json!(null),
                json!({"metadata": 1, "spec": {"containers": [1, {}], "volumes": [1], "ports": [1], "rules": [1, {"http": 1}],
                    "volumeClaimTemplates": [1], "template": 1, "tls": [1]}, "status": {"conditions": [1], "containerStatuses": {}}}),
            ] {
                let related = || vec![json!(1), object.clone()];
                let related = RelatedObjects {
                    events: Some(related()),
                    pods: related(),
                    replica_sets: related(),
                    endpoint_slices: related(),
                    services: related(),
                    lease: Some(json!(1)),
                };
                assert!(describe(kind, &object, &related, 0).ends_with('\n'));
            }
        }
    }
}
