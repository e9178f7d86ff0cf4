//! Computes what objects use of a ResourceQuota. Shared by admission and the quota controller.
//! <https://kubernetes.io/docs/concepts/policy/resource-quotas/>

use super::formatted_quantity::FormattedQuantity;
use super::json_fields::{Fields, integer, list, map, present, text};
use super::pod::{self, ResourceAmounts, pod_resources};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Core resources that have a quota under their plain name, besides `count/…`.
const COUNTED_RESOURCES: [&str; 7] = [
    "configmaps",
    "persistentvolumeclaims",
    "pods",
    "replicationcontrollers",
    "resourcequotas",
    "secrets",
    "services",
];
const COMPUTE_RESOURCES: [&str; 6] = [
    "cpu",
    "memory",
    "requests.cpu",
    "requests.memory",
    "limits.cpu",
    "limits.memory",
];
const STORAGE_RESOURCES: [&str; 4] = [
    "ephemeral-storage",
    "requests.ephemeral-storage",
    "limits.ephemeral-storage",
    "requests.storage",
];
const SERVICE_RESOURCES: [&str; 2] = ["services.nodeports", "services.loadbalancers"];
/// The only scope that selects claims. The others select pods.
pub const CLAIM_SCOPE: &str = "VolumeAttributesClass";
const HUGE_PAGES: &str = "hugepages-";
const CLASS_SUFFIX: &str = ".storageclass.storage.k8s.io/";

/// Whether a quota may use this resource name, which has no domain prefix.
pub fn is_standard(name: &str) -> bool {
    COUNTED_RESOURCES.contains(&name)
        || COMPUTE_RESOURCES.contains(&name)
        || STORAGE_RESOURCES.contains(&name)
        || SERVICE_RESOURCES.contains(&name)
        || name.starts_with(HUGE_PAGES)
        || name.starts_with("requests.hugepages-")
}

/// Whether the resource only has whole numbers.
pub fn is_integer(name: &str) -> bool {
    COUNTED_RESOURCES.contains(&name) || SERVICE_RESOURCES.contains(&name) || name.contains('/')
}

/// Whether a quota with this scope can limit the resource.
pub fn scope_allows(scope: &str, name: &str) -> bool {
    if scope == CLAIM_SCOPE {
        return matches!(name, "persistentvolumeclaims" | "requests.storage");
    }
    name == "pods" || (scope != "BestEffort" && COMPUTE_RESOURCES.contains(&name))
}

/// `count/deployments.apps`
fn count_name(group: &str, plural: &str) -> String {
    if group.is_empty() {
        format!("count/{plural}")
    } else {
        format!("count/{plural}.{group}")
    }
}

/// Whether objects of this kind can use the resource `name`.
pub fn tracks(group: &str, plural: &str, name: &str) -> bool {
    if name == count_name(group, plural) {
        return true;
    }
    if !group.is_empty() {
        return false;
    }
    if COUNTED_RESOURCES.contains(&name) {
        return name == plural;
    }
    match plural {
        "pods" => {
            let extended = name
                .strip_prefix("requests.")
                .is_some_and(|rest| rest.contains('/') || rest.starts_with(HUGE_PAGES));
            COMPUTE_RESOURCES.contains(&name)
                || name.ends_with("ephemeral-storage")
                || name.starts_with(HUGE_PAGES)
                || extended
        }
        "persistentvolumeclaims" => name == "requests.storage" || name.contains(CLASS_SUFFIX),
        "services" => SERVICE_RESOURCES.contains(&name),
        _ => false,
    }
}

/// The usage of `object` at `now` (Unix seconds).
pub fn usage(group: &str, plural: &str, object: &Value, now: i64) -> ResourceAmounts {
    let one = FormattedQuantity::count(1);
    let mut amounts = ResourceAmounts::from([(count_name(group, plural), one)]);
    if !group.is_empty() {
        return amounts;
    }
    if COUNTED_RESOURCES.contains(&plural) && plural != "pods" {
        amounts.insert(plural.to_owned(), one);
    }
    match plural {
        "pods" if !is_finished(object, now) => add_pod_usage(object, &mut amounts),
        "persistentvolumeclaims" => {
            let request = amount(object.field(["spec", "resources", "requests", "storage"]));
            let class = text(object, "/spec/storageClassName");
            if let Some(request) = request {
                amounts.insert("requests.storage".into(), request);
            }
            if !class.is_empty() {
                amounts.insert(format!("{class}{CLASS_SUFFIX}persistentvolumeclaims"), one);
                if let Some(request) = request {
                    amounts.insert(format!("{class}{CLASS_SUFFIX}requests.storage"), request);
                }
            }
        }
        "services" => {
            let ports = list(object, "/spec/ports");
            let named = || {
                ports
                    .iter()
                    .filter(|port| integer(port, "/nodePort") != 0)
                    .count()
            };
            let kind = text(object, "/spec/type");
            let unallocated = *object.field(["spec", "allocateLoadBalancerNodePorts"]) == false;
            let node_ports = match kind {
                "LoadBalancer" if unallocated => named(),
                "NodePort" | "LoadBalancer" => ports.len(),
                _ => 0,
            };
            amounts.insert(
                "services.nodeports".into(),
                FormattedQuantity::count(node_ports),
            );
            let balanced = usize::from(kind == "LoadBalancer");
            amounts.insert(
                "services.loadbalancers".into(),
                FormattedQuantity::count(balanced),
            );
        }
        _ => {}
    }
    amounts
}

fn amount(value: &Value) -> Option<FormattedQuantity> {
    FormattedQuantity::parse(value.as_str()?)
}

/// Whether the pod uses nothing any more: it has finished, or its deletion grace period is over.
fn is_finished(pod: &Value, now: i64) -> bool {
    if pod::is_finished(text(pod, "/status/phase")) {
        return true;
    }
    let deleted = super::time::unix_seconds(text(pod, "/metadata/deletionTimestamp"));
    let grace = pod
        .field(["metadata", "deletionGracePeriodSeconds"])
        .as_i64();
    match (deleted, grace) {
        (Some(deleted), Some(grace)) => now > deleted.saturating_add(grace),
        _ => false,
    }
}

fn add_pod_usage(pod: &Value, amounts: &mut ResourceAmounts) {
    amounts.insert("pods".into(), FormattedQuantity::count(1));
    for (name, request) in pod_resources(pod, "requests") {
        match name.as_str() {
            "cpu" | "memory" | "ephemeral-storage" => {
                amounts.insert(format!("requests.{name}"), request);
                amounts.insert(name, request);
            }
            _ if name.starts_with(HUGE_PAGES) => {
                amounts.insert(format!("requests.{name}"), request);
                amounts.insert(name, request);
            }
            _ => {
                amounts.insert(format!("requests.{name}"), request);
            }
        }
    }
    for (name, limit) in pod_resources(pod, "limits") {
        if matches!(name.as_str(), "cpu" | "memory" | "ephemeral-storage") {
            amounts.insert(format!("limits.{name}"), limit);
        }
    }
}

/// Whether `quota` applies to this object: it limits a resource that the object uses, and its scopes match.
pub fn matches(quota: &Value, group: &str, plural: &str, object: &Value) -> bool {
    let names = map(quota, "/spec/hard");
    names.keys().any(|name| tracks(group, plural, name)) && in_scope(quota, group, plural, object)
}

fn in_scope(quota: &Value, group: &str, plural: &str, object: &Value) -> bool {
    let scopes = list(quota, "/spec/scopes")
        .iter()
        .map(|scope| json!({"scopeName": scope, "operator": "Exists"}));
    let selected = list(quota, "/spec/scopeSelector/matchExpressions")
        .iter()
        .cloned();
    scopes
        .chain(selected)
        .all(|requirement| match (group, plural) {
            ("", "pods") => scope_matches(&requirement, object),
            ("", "persistentvolumeclaims") => claim_scope_matches(&requirement, object),
            _ => false,
        })
}

/// While a claim changes its class, it counts for both.
fn claim_scope_matches(requirement: &Value, claim: &Value) -> bool {
    if text(requirement, "/scopeName") != CLAIM_SCOPE {
        return false;
    }

    let mut classes = vec![
        text(claim, "/spec/volumeAttributesClassName"),
        text(claim, "/status/currentVolumeAttributesClassName"),
        text(
            claim,
            "/status/modifyVolumeStatus/targetVolumeAttributesClassName",
        ),
    ];
    classes.retain(|class| !class.is_empty());
    if classes.is_empty() {
        return class_matches(requirement, "");
    }
    classes
        .iter()
        .any(|class| class_matches(requirement, class))
}

/// An empty `class` stands for none.
fn class_matches(requirement: &Value, class: &str) -> bool {
    let is_listed = list(requirement, "/values")
        .iter()
        .any(|value| value == class);
    match text(requirement, "/operator") {
        "Exists" => !class.is_empty(),
        "DoesNotExist" => class.is_empty(),
        "In" => !class.is_empty() && is_listed,
        "NotIn" => class.is_empty() || !is_listed,
        _ => false,
    }
}

fn scope_matches(requirement: &Value, pod: &Value) -> bool {
    let ends = pod
        .field(["spec", "activeDeadlineSeconds"])
        .as_i64()
        .is_some_and(|n| n >= 0);
    let best_effort = text(pod, "/status/qosClass") == "BestEffort";
    match text(requirement, "/scopeName") {
        "Terminating" => ends,
        "NotTerminating" => !ends,
        "BestEffort" => best_effort,
        "NotBestEffort" => !best_effort,
        "PriorityClass" => class_matches(requirement, text(pod, "/spec/priorityClassName")),
        "CrossNamespacePodAffinity" => selects_other_namespaces(pod.field(["spec", "affinity"])),
        _ => false,
    }
}

/// Whether a term of the pod's affinity selects pods in other namespaces.
pub fn selects_other_namespaces(affinity: &Value) -> bool {
    let of =
        |term: &Value| present(term, "/namespaceSelector") || !list(term, "/namespaces").is_empty();
    let all = affinity;
    ["podAffinity", "podAntiAffinity"].iter().any(|affinity| {
        let affinity = &all[*affinity];
        list(affinity, "/requiredDuringSchedulingIgnoredDuringExecution")
            .iter()
            .any(of)
            || list(affinity, "/preferredDuringSchedulingIgnoredDuringExecution")
                .iter()
                .any(|preference| of(&preference["podAffinityTerm"]))
    })
}

/// Containers that lack a request or limit which a quota makes mandatory: `limits.cpu for: a,b; …`.
pub fn missing_resources<'a>(
    pod: &Value,
    names: impl Iterator<Item = &'a String>,
) -> Option<String> {
    let own =
        |side: &str, resource: &str| !pod.field(["spec", "resources", side, resource]).is_null();
    let mut missing: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for name in names.filter(|name| COMPUTE_RESOURCES.contains(&name.as_str())) {
        let (side, resource) = name.split_once('.').unwrap_or(("requests", name));
        if own(side, resource) {
            continue;
        }
        for group in ["/spec/containers", "/spec/initContainers"] {
            for container in list(pod, group) {
                if container.field(["resources", side, resource]).is_null() {
                    missing
                        .entry(name)
                        .or_default()
                        .push(text(container, "/name"));
                }
            }
        }
    }
    let parts: Vec<String> = missing
        .into_iter()
        .map(|(resource, mut containers)| {
            containers.sort_unstable();
            format!("{resource} for: {}", containers.join(","))
        })
        .collect();
    (!parts.is_empty()).then(|| parts.join("; "))
}

/// Formats amounts for a quota's status.
pub fn to_json(amounts: &ResourceAmounts) -> Value {
    amounts
        .iter()
        .map(|(name, amount)| (name.clone(), Value::from(amount.to_string())))
        .collect::<serde_json::Map<_, _>>()
        .into()
}

/// `cpu=1,pods=2`
pub fn describe(amounts: &ResourceAmounts) -> String {
    let parts: Vec<String> = amounts
        .iter()
        .map(|(name, amount)| format!("{name}={amount}"))
        .collect();
    parts.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod() -> Value {
        json!({"spec": {
            "initContainers": [
                {"name": "side", "restartPolicy": "Always", "resources": {"requests": {"cpu": "100m"}}},
                {"name": "init", "resources": {"requests": {"cpu": "2", "memory": "1Gi"}}},
            ],
            "containers": [
                {"name": "a", "resources": {"requests": {"cpu": "500m", "memory": "512Mi", "example.com/gpu": "1"}, "limits": {"cpu": "1"}}},
                {"name": "b", "resources": {"requests": {"cpu": "500m", "memory": "256Mi"}}},
            ],
        }, "status": {"phase": "Pending", "qosClass": "Burstable"}})
    }

    #[test]
    fn usage_of_objects() {
        let shown = |group: &str, plural: &str, object: &Value| {
            describe(&usage(group, plural, object, 100))
        };
        assert_eq!(
            shown("", "pods", &pod()),
            "count/pods=1,cpu=2100m,limits.cpu=1,memory=1Gi,pods=1,requests.cpu=2100m,requests.example.com/gpu=1,requests.memory=1Gi"
        );
        let mut over = pod();
        over["status"]["phase"] = "Succeeded".into();
        assert_eq!(shown("", "pods", &over), "count/pods=1");
        let mut late = pod();
        late["metadata"] =
            json!({"deletionTimestamp": "1970-01-01T00:00:10Z", "deletionGracePeriodSeconds": 30});
        assert_eq!(shown("", "pods", &late), "count/pods=1");
        assert_eq!(
            shown("apps", "deployments", &json!({})),
            "count/deployments.apps=1"
        );
        assert_eq!(
            shown("", "secrets", &json!({})),
            "count/secrets=1,secrets=1"
        );
        assert_eq!(
            shown(
                "",
                "persistentvolumeclaims",
                &json!({"spec": {"storageClassName": "gold", "resources": {"requests": {"storage": "1Gi"}}}})
            ),
            "count/persistentvolumeclaims=1,gold.storageclass.storage.k8s.io/persistentvolumeclaims=1,gold.storageclass.storage.k8s.io/requests.storage=1Gi,persistentvolumeclaims=1,requests.storage=1Gi"
        );
        let service =
            json!({"spec": {"type": "LoadBalancer", "ports": [{"port": 1}, {"port": 2}]}});
        assert_eq!(
            shown("", "services", &service),
            "count/services=1,services=1,services.loadbalancers=1,services.nodeports=2"
        );
    }

    #[test]
    fn every_amount_is_tracked_by_its_kind() {
        for (group, plural, object) in [
            ("", "pods", pod()),
            ("", "services", json!({"spec": {"type": "NodePort"}})),
            ("apps", "deployments", json!({})),
            ("", "configmaps", json!({})),
        ] {
            for name in usage(group, plural, &object, 0).keys() {
                assert!(tracks(group, plural, name), "{plural} {name}");
                assert!(!tracks("batch", "jobs", name), "{name}");
            }
        }
        assert!(!tracks("", "pods", "requests.storage"));
    }

    #[test]
    fn scopes_match_pods() {
        let quota = |spec: Value| json!({"spec": spec});
        let mut class = pod();
        class["spec"]["priorityClassName"] = "high".into();
        let selector = |operator: &str, values: Value| {
            quota(
                json!({"hard": {"pods": "1"}, "scopeSelector": {"matchExpressions": [
                {"scopeName": "PriorityClass", "operator": operator, "values": values}]}}),
            )
        };
        for (quota, object, want) in [
            (quota(json!({"hard": {"pods": "1"}})), pod(), true),
            (quota(json!({"hard": {"secrets": "1"}})), pod(), false),
            (
                quota(json!({"hard": {"pods": "1"}, "scopes": ["Terminating"]})),
                pod(),
                false,
            ),
            (
                quota(
                    json!({"hard": {"pods": "1"}, "scopes": ["NotTerminating", "NotBestEffort"]}),
                ),
                pod(),
                true,
            ),
            (
                quota(json!({"hard": {"pods": "1"}, "scopes": ["BestEffort"]})),
                pod(),
                false,
            ),
            (selector("In", json!(["high"])), class.clone(), true),
            (selector("In", json!(["low"])), class.clone(), false),
            (selector("In", json!(["high"])), pod(), false),
            (selector("NotIn", json!(["high"])), pod(), true),
            (selector("Exists", json!([])), class.clone(), true),
            (selector("DoesNotExist", json!([])), class, false),
            (
                quota(json!({"hard": {"pods": "1"}, "scopes": ["CrossNamespacePodAffinity"]})),
                pod(),
                false,
            ),
        ] {
            assert_eq!(matches(&quota, "", "pods", &object), want, "{quota}");
        }
        let scoped = quota(json!({"hard": {"count/secrets": "1"}, "scopes": ["Terminating"]}));
        assert!(!matches(&scoped, "", "secrets", &json!({})));
    }

    #[test]
    fn missing_requests_and_limits() {
        let names = [
            "limits.cpu".to_owned(),
            "requests.memory".to_owned(),
            "pods".to_owned(),
        ];
        assert_eq!(
            missing_resources(&pod(), names.iter()).as_deref(),
            Some("limits.cpu for: b,init,side; requests.memory for: side")
        );
        assert_eq!(missing_resources(&pod(), ["pods".to_owned()].iter()), None);
    }
}
