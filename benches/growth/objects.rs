//! Manifests of ordinary size, and a summary of the stored objects.

use super::fleet::LABEL;
use futures::StreamExt;
use kube::api::{Api, DynamicObject, PostParams};
use kube::core::{ApiResource, GroupVersionKind};
use serde_json::{Value, json};

/// The pod template of a typical application with configuration, secret, probes and limits. A stored Pod has 3 KiB.
pub fn template(app: &str, image: &str) -> Value {
    json!({
        "metadata": {"labels": {"app": app, "tier": "backend"}, "annotations": {"prometheus.io/scrape": "true"}},
        "spec": {
            "nodeSelector": {LABEL: "true"},
            "terminationGracePeriodSeconds": 1,
            "containers": [{
                "name": "main", "image": image,
                "ports": [{"name": "http", "containerPort": 8080}],
                "env": [
                    {"name": "LISTEN", "value": "0.0.0.0:8080"},
                    {"name": "POD", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}],
                "envFrom": [{"configMapRef": {"name": "settings", "optional": true}}],
                "resources": {"requests": {"cpu": "10m", "memory": "16Mi"}, "limits": {"memory": "64Mi"}},
                "readinessProbe": {"httpGet": {"path": "/ready", "port": "http"}},
                "livenessProbe": {"httpGet": {"path": "/live", "port": "http"}},
                "volumeMounts": [{"name": "settings", "mountPath": "/etc/settings"}],
            }],
            "volumes": [{"name": "settings", "configMap": {"name": "settings", "optional": true}}],
        },
    })
}

pub fn deployment(namespace: &str, name: &str, replicas: usize) -> Value {
    workload("Deployment", namespace, name, replicas)
}

pub fn workload(kind: &str, namespace: &str, name: &str, replicas: usize) -> Value {
    let mut object = json!({
        "apiVersion": "apps/v1", "kind": kind,
        "metadata": {"name": name, "namespace": namespace, "labels": {"app": name}},
        "spec": {"replicas": replicas, "selector": {"matchLabels": {"app": name}},
            "template": template(name, "registry.example/app:1")},
    });
    match kind {
        "StatefulSet" => object["spec"]["serviceName"] = name.into(),
        "DaemonSet" => {
            object["spec"]
                .as_object_mut()
                .expect("spec")
                .remove("replicas");
        }
        _ => {}
    }
    object
}

pub fn service(namespace: &str, app: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": app, "namespace": namespace, "labels": {"app": app}},
        "spec": {"selector": {"app": app}, "ports": [{"name": "http", "port": 80, "targetPort": "http"}]},
    })
}

pub fn namespace(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}})
}

/// Has a KiB of settings.
pub fn config_map(namespace: &str, name: &str) -> Value {
    let lines: String = (0..16)
        .map(|line| format!("setting.{line:02}.of.{name:.20} = a value of some words and {line}\n"))
        .collect();
    json!({
        "apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "namespace": namespace},
        "data": {"app.properties": lines, "level": "info"},
    })
}

/// Creates the objects, several at once, so only objects far apart are created in order.
pub async fn create(client: &kube::Client, objects: impl IntoIterator<Item = Value>) {
    futures::stream::iter(objects)
        .for_each_concurrent(8, |object| async move {
            let parameters = PostParams::default();
            let parsed: DynamicObject = serde_json::from_value(object).expect("object");
            let api = api_of(client, &parsed);
            if let Err(error) = api.create(&parameters, &parsed).await {
                panic!("{:?} is not created: {error}", parsed.metadata.name);
            }
        })
        .await;
}

pub fn api_of(client: &kube::Client, object: &DynamicObject) -> Api<DynamicObject> {
    let types = object.types.as_ref().expect("kind");
    let kind = GroupVersionKind::try_from(types).expect("kind");
    let resource = ApiResource::from_gvk(&kind);
    match object.metadata.namespace.as_deref() {
        Some(namespace) => Api::namespaced_with(client.clone(), namespace, &resource),
        None => Api::all_with(client.clone(), &resource),
    }
}
