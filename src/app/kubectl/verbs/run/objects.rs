//! Builds the Pod and the Service for `run`.

use crate::verbs::new_object::new_object;
use anyhow::Context;
use coracle_object::json_fields::FieldsMut;
use serde_json::{Map, Value, json};

/// Settings of the pod.
#[derive(Debug)]
pub struct PodOptions<'a> {
    pub name: &'a str,
    pub image: &'a str,
    pub labels: &'a Value,
    pub annotations: Map<String, Value>,
    pub env: Vec<Value>,
    pub port: Option<u16>,
    pub words: &'a [&'a String],
    pub words_are_command: bool,
    pub restart: String,
    pub pull: Option<String>,
    pub stdin: bool,
    pub stdin_once: bool,
    pub tty: bool,
    pub privileged: bool,
}

pub fn pod(plan: PodOptions) -> Value {
    let mut container = json!({"name": plan.name, "image": plan.image, "resources": {}});
    if !plan.env.is_empty() {
        container.set("env", plan.env);
    }
    if let Some(port) = plan.port {
        container.set("ports", json!([{"containerPort": port}]));
    }
    if !plan.words.is_empty() {
        let field = if plan.words_are_command {
            "command"
        } else {
            "args"
        };
        container.set(field, json!(plan.words));
    }
    if let Some(pull) = plan.pull {
        container.set("imagePullPolicy", json!(pull));
    }
    for (field, set) in [
        ("stdin", plan.stdin),
        ("stdinOnce", plan.stdin_once),
        ("tty", plan.tty),
    ] {
        if set {
            container.set(field, true);
        }
    }
    if plan.privileged {
        container.set("securityContext", json!({"privileged": true}));
    }
    let mut pod = new_object("v1", "Pod", plan.name);
    pod.set(["metadata", "labels"], plan.labels.clone());
    if !plan.annotations.is_empty() {
        pod.set(["metadata", "annotations"], plan.annotations);
    }
    pod.set(
        "spec",
        json!({
            "containers": [container], "dnsPolicy": "ClusterFirst", "restartPolicy": plan.restart,
        }),
    );
    pod.set("status", json!({}));
    pod
}

/// A Service with the user's own labels, whose selector is the pod's labels.
pub fn service(name: &str, own_labels: Option<&Value>, labels: &Value, port: u16) -> Value {
    let mut service = new_object("v1", "Service", name);
    if let Some(own) = own_labels {
        service.set(["metadata", "labels"], own.clone());
    }
    service.set(
        "spec",
        json!({
            "ports": [{"port": port, "protocol": "TCP", "targetPort": port}], "selector": labels,
        }),
    );
    service.set("status", json!({"loadBalancer": {}}));
    service
}

/// `KEY=value`
pub fn env(pair: &str) -> Result<Value, anyhow::Error> {
    let (name, value) = pair
        .split_once('=')
        .filter(|(name, _)| !name.is_empty() && !name.contains(char::is_whitespace))
        .with_context(|| format!("invalid env: {pair}"))?;
    Ok(if value.is_empty() {
        json!({"name": name})
    } else {
        json!({"name": name, "value": value})
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables() {
        assert_eq!(env("A=b=c").unwrap(), json!({"name": "A", "value": "b=c"}));
        assert_eq!(env("A=").unwrap(), json!({"name": "A"}));
        assert!(env("A").is_err());
        assert!(env("=b").is_err());
    }
}
