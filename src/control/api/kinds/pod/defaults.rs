//! Default values of pods.

use super::GRACE_PERIOD_SECONDS;
use crate::kinds::SYSTEM_CLASSES;
use crate::kinds::fields::{set_default, set_default_text, set_or_remove};
use coracle_object::json_fields::{FieldsMut, boolean, map, present, text};
use serde_json::{Value, json};

/// How long pods tolerate a node that is not ready, and one that is unreachable, as upstream.
pub const TOLERATION_SECONDS: [i64; 2] = [300; 2];

pub fn apply(pod: &mut Value) {
    // Static pods cannot use API objects such as service accounts (upstream's ServiceAccount admission skips mirror
    // pods).
    let mirror = pod
        .pointer("/metadata/annotations")
        .is_some_and(|annotations| annotations.get(super::MIRROR_ANNOTATION).is_some());
    set_default(pod, "spec", json!({}));
    let Some(spec) = pod.get_mut("spec").filter(|spec| spec.is_object()) else {
        return;
    };
    set_default(spec, "enableServiceLinks", true);
    if mirror {
        default_priority(spec);
    } else {
        default_service_account(spec);
    }
    default_tolerations(spec, TOLERATION_SECONDS);
    apply_to_spec(spec);
    apply_to_containers(spec);
    super::resources::default_pod_requests(spec);
    if spec["terminationGracePeriodSeconds"]
        .as_i64()
        .is_some_and(|seconds| seconds < 0)
    {
        spec.set("terminationGracePeriodSeconds", 1);
    }
}

const CONTAINERS: [&str; 3] = ["initContainers", "containers", "ephemeralContainers"];

fn each_container(spec: &mut Value, complete: impl Fn(&mut Value)) {
    for group in CONTAINERS {
        let containers = spec.get_mut(group).and_then(Value::as_array_mut);
        let containers = containers.into_iter().flatten();
        containers
            .filter(|item| item.is_object())
            .for_each(&complete);
    }
}

/// Defaults for containers of pods but not of templates: host ports with `hostNetwork`, and requests equal to the
/// limits.
pub fn apply_to_containers(spec: &mut Value) {
    let host_network = boolean(spec, "/hostNetwork");
    each_container(spec, |container| {
        let ports = container.get_mut("ports").and_then(Value::as_array_mut);
        for port in ports.into_iter().flatten().filter(|_| host_network) {
            let number = port["containerPort"].clone();
            if port["hostPort"] == 0 {
                set_or_remove(port, "hostPort", Value::Null);
            }
            if !number.is_null() {
                set_default(port, "hostPort", number);
            }
        }
        let limits = map(container, "/resources/limits").clone();
        if !limits.is_empty() {
            let resources = container.field_mut("resources");
            set_default(resources, "requests", json!({}));
            for (name, amount) in limits {
                set_default(resources.field_mut("requests"), &name, amount);
            }
        }
    });
}

/// Defaults for pods and templates. Others are only applied when the pod is created.
pub fn apply_to_spec(spec: &mut Value) {
    copy_service_account(spec);
    set_default_text(spec, "restartPolicy", "Always");
    set_default_text(spec, "dnsPolicy", "ClusterFirst");
    set_default(spec, "terminationGracePeriodSeconds", GRACE_PERIOD_SECONDS);
    set_default_text(spec, "schedulerName", "default-scheduler");
    set_default(spec, "securityContext", json!({}));
    each_container(spec, default_container);
    if let Some(Value::Array(volumes)) = spec.get_mut("volumes") {
        volumes.iter_mut().for_each(default_volume);
    }
}

fn default_service_account(spec: &mut Value) {
    copy_service_account(spec);
    set_default_text(spec, "serviceAccountName", "default");
    copy_service_account(spec);
}

/// Keeps `serviceAccountName` and its deprecated alias `serviceAccount` equal.
fn copy_service_account(spec: &mut Value) {
    let old_name = text(spec, "/serviceAccount");
    let name = text(spec, "/serviceAccountName");
    let name = if name.is_empty() { old_name } else { name }.to_owned();
    if !name.is_empty() {
        spec.set("serviceAccountName", name.as_str());
        spec.set("serviceAccount", name);
    }
}

/// Sets the priority of a static pod, which can only use the two built-in classes. Admission sets it for other pods.
fn default_priority(spec: &mut Value) {
    let class = text(spec, "/priorityClassName");
    let system_class = SYSTEM_CLASSES.iter().find(|(name, ..)| *name == class);
    let priority = system_class.map_or(0, |(_, priority, _)| *priority);
    set_default(spec, "priority", priority);
    set_default(spec, "preemptionPolicy", "PreemptLowerPriority");
}

pub fn default_tolerations(spec: &mut Value, seconds: [i64; 2]) {
    set_default(spec, "tolerations", json!([]));
    let Some(Value::Array(tolerations)) = spec.get_mut("tolerations") else {
        return;
    };
    for (key, seconds) in [
        "node.kubernetes.io/not-ready",
        "node.kubernetes.io/unreachable",
    ]
    .into_iter()
    .zip(seconds)
    {
        let tolerated = tolerations.iter().any(|t| {
            let (own, effect) = (text(t, "/key"), text(t, "/effect"));
            (own == key || own.is_empty()) && (effect == "NoExecute" || effect.is_empty())
        });
        if !tolerated {
            tolerations.push(json!({
                "key": key, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds,
            }));
        }
    }
}

fn default_container(container: &mut Value) {
    let policy = pull_policy(text(container, "/image"));
    set_default_text(container, "imagePullPolicy", policy);
    set_default_text(container, "terminationMessagePath", "/dev/termination-log");
    set_default_text(container, "terminationMessagePolicy", "File");
    set_default(container, "resources", json!({}));
    super::probes::defaults(container);
    if let Some(Value::Array(ports)) = container.get_mut("ports") {
        for port in ports {
            set_default_text(port, "protocol", "TCP");
        }
    }
    for stage in ["postStart", "preStop"] {
        if let Some(get) = container.pointer_mut(&format!("/lifecycle/{stage}/httpGet")) {
            for (field, value) in [("path", "/"), ("scheme", "HTTP")] {
                if get[field] == "" {
                    set_or_remove(get, field, Value::Null);
                }
                set_default(get, field, value);
            }
        }
    }
    if let Some(Value::Array(variables)) = container.get_mut("env") {
        for variable in variables {
            if let Some(reference) = variable.pointer_mut("/valueFrom/fieldRef") {
                set_default(reference, "apiVersion", "v1");
            }
        }
    }
}

/// `Always` for the tag `:latest` and for images with neither tag nor digest.
pub fn pull_policy(image: &str) -> &'static str {
    if !is_reference(image) || image.contains('@') && !image.contains(":latest@") {
        return "IfNotPresent";
    }
    let name = image.rsplit('/').next().unwrap_or_default();
    match name.split_once(':') {
        None | Some((_, "latest")) => "Always",
        Some(_) => "IfNotPresent",
    }
}

/// Whether the part before the tag follows the grammar of image names.
fn is_reference(image: &str) -> bool {
    const NAME_BYTES_MAX: usize = 255 - "library/".len();
    let (host, path) = match image.split_once('/') {
        Some((host, path)) if host.contains(['.', ':']) || host.contains(char::is_uppercase) => {
            (host, path)
        }
        _ => ("docker.io", image),
    };
    let path = path.split([':', '@']).next().unwrap_or_default();
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let is_component = |part: &str| {
        part.starts_with(is_plain)
            && part.ends_with(is_plain)
            && part.chars().all(|c| is_plain(c) || "._-".contains(c))
    };
    // Those are image IDs.
    let is_hash = image.len() == 64 && image.chars().all(|c| c.is_ascii_hexdigit());
    host.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '[')
        && path.split('/').all(is_component)
        && path.len() <= NAME_BYTES_MAX
        && !is_hash
}

fn default_volume(volume: &mut Value) {
    /// Default file mode, 0644 (upstream's `ConfigMapVolumeSourceDefaultMode`).
    const MODE: i64 = 0o644;
    /// Default validity of a projected token (upstream).
    const TOKEN_SECONDS: i64 = 3600;
    let sourceless = volume
        .as_object()
        .is_some_and(|fields| fields.keys().all(|key| key == "name"));
    if sourceless {
        set_default(volume, "emptyDir", json!({}));
    }
    for source in ["configMap", "secret", "downwardAPI", "projected"] {
        if present(volume, &format!("/{source}")) {
            set_default(volume.field_mut(source), "defaultMode", MODE);
        }
    }
    if let Some(Value::Array(items)) = volume.pointer_mut("/downwardAPI/items") {
        items.iter_mut().for_each(default_field_version);
    }
    if let Some(Value::Array(parts)) = volume.pointer_mut("/projected/sources") {
        for part in parts {
            if let Some(token) = part.get_mut("serviceAccountToken") {
                set_default(token, "expirationSeconds", TOKEN_SECONDS);
            }
            if let Some(Value::Array(items)) = part.pointer_mut("/downwardAPI/items") {
                items.iter_mut().for_each(default_field_version);
            }
        }
    }
    if present(volume, "/image") {
        let policy = pull_policy(text(volume, "/image/reference"));
        set_default(volume.field_mut("image"), "pullPolicy", policy);
    }
    if let Some(claim) = volume.pointer_mut("/ephemeral/volumeClaimTemplate/spec") {
        set_default(claim, "volumeMode", "Filesystem");
    }
    if present(volume, "/hostPath") {
        set_default(volume.field_mut("hostPath"), "type", "");
    }
}

fn default_field_version(item: &mut Value) {
    if let Some(reference) = item.get_mut("fieldRef") {
        set_default(reference, "apiVersion", "v1");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pull_policies() {
        for (image, want) in [
            ("busybox", "Always"),
            ("busybox:latest", "Always"),
            ("busybox:1.36", "IfNotPresent"),
            ("registry:5000/busybox", "Always"),
            ("registry:5000/a/busybox:1", "IfNotPresent"),
            ("busybox@sha256:00", "IfNotPresent"),
            ("busybox:latest@sha256:00", "IfNotPresent"),
        ] {
            assert_eq!(pull_policy(image), want, "{image}");
        }
    }

    /// Upstream applies `SetDefaults_Container` to templates, but not `SetDefaults_Pod`.
    #[test]
    fn a_template_is_not_a_pod() {
        let container = json!({"name": "a", "image": "x:1", "terminationMessagePolicy": "",
            "ports": [{"containerPort": 80}], "resources": {"limits": {"cpu": "1"}}});
        let mut spec = json!({"hostNetwork": true, "restartPolicy": "", "containers": [container]});
        apply_to_spec(&mut spec);
        let template = &spec["containers"][0];
        assert_eq!(template["resources"], json!({"limits": {"cpu": "1"}}));
        assert_eq!(
            template["ports"],
            json!([{"containerPort": 80, "protocol": "TCP"}])
        );
        assert_eq!(template["terminationMessagePolicy"], "File");
        assert_eq!(spec["restartPolicy"], "Always");
        apply_to_containers(&mut spec);
        let own = &spec["containers"][0];
        assert_eq!(own["resources"]["requests"], json!({"cpu": "1"}));
        assert_eq!(own["ports"][0]["hostPort"], 80);
    }

    #[test]
    fn fills_a_pod() {
        let mut pod = json!({"spec": {
            "tolerations": [{"key": "node.kubernetes.io/not-ready", "operator": "Exists"}],
            "containers": [{"name": "a", "image": "x:1", "ports": [{"containerPort": 80}], "resources": {"limits": {"cpu": "1"}, "requests": {"memory": "1Gi"}}}],
            "volumes": [{"name": "v"}, {"name": "c", "configMap": {"name": "c"}}],
        }});
        apply(&mut pod);
        let spec = &pod["spec"];
        assert_eq!(
            spec["containers"][0]["resources"]["requests"],
            json!({"memory": "1Gi", "cpu": "1"})
        );
        assert_eq!(spec["containers"][0]["ports"][0]["protocol"], "TCP");
        assert_eq!(spec["containers"][0]["imagePullPolicy"], "IfNotPresent");
        assert_eq!(
            spec["volumes"],
            json!([{"name": "v", "emptyDir": {}}, {"name": "c", "configMap": {"name": "c", "defaultMode": 420}}])
        );
        let tolerated = spec["tolerations"].as_array().unwrap();
        assert_eq!(tolerated.len(), 2);
        assert_eq!(tolerated[1]["key"], "node.kubernetes.io/unreachable");
        assert_eq!(spec["serviceAccountName"], "default");
        let once = pod.clone();
        apply(&mut pod);
        assert_eq!(once, pod);
        apply(
            &mut json!({"spec": {"containers": ["x", 1, {"ports": [1]}], "volumes": [3], "initContainers": {}, "hostNetwork": true}}),
        );
        apply(&mut json!({"spec": 1}));
    }
}
