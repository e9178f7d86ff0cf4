//! Requests and limits of containers and of the pod itself: defaults and validation.
//! <https://kubernetes.io/docs/concepts/configuration/manage-resources-containers/>

use crate::kinds::FieldError;
use crate::kinds::errors::Errors;
use crate::kinds::fields::set_default;
use coracle_object::json_fields::{Fields, FieldsMut, list, map, text};
use coracle_object::names;
use coracle_object::pod::containers_resources;
use coracle_object::quantity::Quantity;
use serde_json::{Map, Value, json};

const HUGE_PAGES: &str = "hugepages-";

/// Whether the resource can be set at pod level (upstream's `supportedPodLevelResources`).
fn is_pod_level_resource(name: &str) -> bool {
    matches!(name, "cpu" | "memory") || name.starts_with(HUGE_PAGES)
}

fn parse(amount: &Value) -> Option<Quantity> {
    Quantity::parse(amount.as_str()?).ok()
}

/// Sets requests of a pod with pod-level limits: the total of its containers' requests, or else the limit (upstream's
/// `defaultPodRequests`).
pub fn default_pod_requests(spec: &mut Value) {
    if map(spec, "/resources/limits").is_empty() {
        return;
    }
    for (name, amount) in containers_resources(spec, "limits") {
        if name.starts_with(HUGE_PAGES) {
            set_default(
                spec.field_mut(["resources", "limits"]),
                &name,
                amount.to_string(),
            );
        }
    }
    let limits = map(spec, "/resources/limits").clone();
    let together = containers_resources(spec, "requests");
    set_default(spec.field_mut("resources"), "requests", json!({}));
    let requests = spec.field_mut(["resources", "requests"]);
    for (name, amount) in together {
        if matches!(name.as_str(), "cpu" | "memory") {
            set_default(requests, &name, amount.to_string());
        }
    }
    for (name, limit) in limits
        .into_iter()
        .filter(|(name, _)| is_pod_level_resource(name))
    {
        set_default(requests, &name, limit);
    }
}

/// Validates the resources of a container.
pub fn validate(container: &Value, at: &str, errors: &mut Errors) {
    let at = format!("{at}.resources");
    validate_amounts(
        &container["resources"],
        &at,
        errors,
        validate_container_resource,
    );
}

/// A resource of a device plugin or of the user, which is counted in whole units and cannot be overcommitted.
pub fn is_extended_resource(name: &str) -> bool {
    name.contains('/') && !name.contains("kubernetes.io/")
}

pub fn validate_resource(name: &str, field: &str, errors: &mut Errors) {
    errors.check_rule(field, name, names::check_qualified);
    if !name.contains('/') && !name.starts_with(HUGE_PAGES) && !is_standard(name) {
        errors.push(FieldError::invalid(
            field,
            &name.into(),
            "must be a standard resource type or fully qualified",
        ));
    }
}

pub fn validate_container_resource(name: &str, field: &str, errors: &mut Errors) {
    validate_resource(name, field, errors);
    if !name.contains('/') && !is_pod_level_resource(name) && name != "ephemeral-storage" {
        errors.push(FieldError::invalid(
            field,
            &name.into(),
            "must be a standard resource for containers",
        ));
    }
}

/// Validates the pod's overhead (upstream's `validateOverhead`, with its path).
pub fn validate_overhead(overhead: &Value, at: &str, errors: &mut Errors) {
    validate_amounts(
        &json!({"limits": overhead}),
        at,
        errors,
        validate_container_resource,
    );
}

/// Validates pod-level resources, and that the containers' resources fit in them.
pub fn validate_pod_level(pod: &Value, errors: &mut Errors) {
    let own = pod.field(["spec", "resources"]);
    if own.is_null() {
        return;
    }
    if own["claims"].as_array().is_some_and(|c| !c.is_empty()) {
        let detail = "claims may not be set for Resources at pod-level";
        errors.push(FieldError::forbidden("spec.resources.claims", detail));
    }
    if *pod.field(["spec", "os", "name"]) == "windows" {
        let detail = "may not be set for a windows pod";
        errors.push(FieldError::forbidden("spec.resources", detail));
    }
    validate_amounts(own, "spec.resources", errors, |name, field, errors| {
        validate_resource(name, field, errors);
        if !is_pod_level_resource(name) {
            errors.push(FieldError::invalid(
                field,
                &name.into(),
                "not supported at pod level: use cpu, memory or hugepages-<size>",
            ));
        }
    });
    let together = containers_resources(&pod["spec"], "requests");
    for (name, amount) in map(own, "/requests") {
        let (Some(own), Some(all)) = (parse(amount), together.get(name)) else {
            continue;
        };
        if own < all.quantity {
            let detail = "must be greater than or equal to aggregate container requests";
            errors.push(FieldError::invalid(
                format!("spec.resources.requests[{name}]"),
                amount,
                detail,
            ));
        }
    }
    for group in ["initContainers", "containers"] {
        for (index, container) in list(pod, &format!("/spec/{group}")).iter().enumerate() {
            for (name, limit) in map(container, "/resources/limits") {
                let of_pod = map(own, "/limits").get(name);
                let (Some(of_pod), Some(own)) = (of_pod, parse(limit)) else {
                    continue;
                };
                if parse(of_pod).is_some_and(|most| own > most) {
                    let detail = format!(
                        "must be less than or equal to pod limits of {}",
                        of_pod.as_str().unwrap_or_default()
                    );
                    errors.push(FieldError::invalid(
                        format!("spec.{group}[{index}].resources.limits[{name}]"),
                        limit,
                        detail,
                    ));
                }
            }
        }
    }
}

/// Validates names and amounts, and that requests do not exceed limits. `wrong` returns what is wrong with a name.
fn validate_amounts(
    resources: &Value,
    at: &str,
    errors: &mut Errors,
    validate_name: fn(&str, &str, &mut Errors),
) {
    let set = |group: &str| map(resources, &format!("/{group}"));
    for group in ["limits", "requests"] {
        for (name, amount) in set(group) {
            let field = format!("{at}.{group}[{name}]");
            validate_name(name, &field, errors);
            match Quantity::parse(amount.as_str().unwrap_or_default()) {
                Err(problem) => errors.push(FieldError::invalid(field, amount, problem)),
                Ok(quantity) if quantity.nano < 0 => {
                    let detail = "must be greater than or equal to 0";
                    errors.push(FieldError::invalid(field, amount, detail));
                }
                Ok(quantity) => validate_whole_units(name, quantity, amount, field, errors),
            }
        }
    }
    validate_requests_within_limits(set("limits"), set("requests"), at, errors);
    let named = |name: &str| {
        ["limits", "requests"]
            .iter()
            .any(|g| set(g).contains_key(name))
    };
    let huge = |name: &String| name.starts_with(HUGE_PAGES);
    let uses_huge_pages = set("limits").keys().any(huge) || set("requests").keys().any(huge);
    if uses_huge_pages && !named("cpu") && !named("memory") {
        errors.push(FieldError::forbidden(at, "HugePages require cpu or memory"));
    }
}

/// Whether some object of Kubernetes has a resource of this name (upstream's `IsStandardResourceName`).
fn is_standard(name: &str) -> bool {
    const NAMES: &[&str] = &[
        "cpu",
        "memory",
        "ephemeral-storage",
        "storage",
        "pods",
        "services",
        "replicationcontrollers",
        "resourcequotas",
        "secrets",
        "configmaps",
        "persistentvolumeclaims",
        "services.nodeports",
        "services.loadbalancers",
    ];
    let group = name
        .strip_prefix("requests.")
        .or(name.strip_prefix("limits."));
    NAMES.contains(&name) || group.is_some_and(|name| !name.contains('.'))
}

/// Huge pages and devices need whole numbers.
fn validate_whole_units(
    name: &str,
    quantity: Quantity,
    amount: &Value,
    field: String,
    errors: &mut Errors,
) {
    const ONE: i128 = 1_000_000_000;
    let unit = if let Some(size) = name.strip_prefix(HUGE_PAGES) {
        match Quantity::parse(size) {
            Ok(size) if size.nano >= ONE => size.nano,
            _ => {
                let detail = "the page size must be a quantity, as in hugepages-2Mi";
                return errors.push(FieldError::invalid(field, &name.into(), detail));
            }
        }
    } else if is_extended_resource(name) {
        ONE
    } else {
        return;
    };
    if quantity.nano % unit != 0 {
        let detail = if unit == ONE {
            "must be an integer"
        } else {
            "must be an integer multiple of the page size"
        };
        errors.push(FieldError::invalid(field, amount, detail));
    }
}

fn validate_requests_within_limits(
    limits: &Map<String, Value>,
    requests: &Map<String, Value>,
    at: &str,
    errors: &mut Errors,
) {
    for (name, request) in requests {
        // Devices and huge pages cannot be overcommitted: request and limit must be equal.
        let exact = is_extended_resource(name) || name.starts_with(HUGE_PAGES);
        let field = format!("{at}.requests");
        let Some(limit) = limits.get(name) else {
            if exact {
                let detail = "Limit must be set for non overcommitable resources";
                errors.push(FieldError::required(format!("{at}.limits"), detail));
            }
            continue;
        };
        let (Some(requested), Some(most)) = (parse(request), parse(limit)) else {
            continue;
        };
        let limit_text = limit.as_str().unwrap_or_default();
        if exact && requested != most {
            let detail = format!("must be equal to {name} limit of {limit_text}");
            errors.push(FieldError::invalid(field, request, detail));
        } else if requested > most {
            let detail = format!("must be less than or equal to {name} limit of {limit_text}");
            errors.push(FieldError::invalid(field, request, detail));
        }
    }
}

/// Validates the resize policies of a container.
pub fn validate_resize_policies(
    container: &Value,
    at: &str,
    restart_policy: &str,
    errors: &mut Errors,
) {
    let mut seen: Vec<&str> = Vec::new();
    for (index, policy) in list(container, "/resizePolicy").iter().enumerate() {
        let at = format!("{at}.resizePolicy[{index}]");
        let (name, value) = (
            text(policy, "/resourceName"),
            text(policy, "/restartPolicy"),
        );
        if seen.contains(&name) {
            errors.push(FieldError::duplicate(&at, &name.into()));
        }
        seen.push(name);
        errors.check_supported(format!("{at}.resourceName"), name, &["cpu", "memory"]);
        let all = ["NotRequired", "RestartContainer"];
        errors.check_supported(format!("{at}.restartPolicy"), value, &all);
        if restart_policy == "Never" && value == "RestartContainer" {
            let detail = "must be 'NotRequired' when `restartPolicy` is 'Never'";
            errors.push(FieldError::invalid(
                format!("{at}.restartPolicy"),
                &value.into(),
                detail,
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wrong(spec: &Value) -> String {
        let pod = json!({"spec": spec});
        let mut errors = Errors::default();
        validate_pod_level(&pod, &mut errors);
        for container in list(&pod, "/spec/containers") {
            validate(container, "c", &mut errors);
            validate_resize_policies(
                container,
                "c",
                text(&pod, "/spec/restartPolicy"),
                &mut errors,
            );
        }
        let fields: Vec<String> = errors.list.into_iter().map(|e| e.field).collect();
        fields.join(" ")
    }

    #[test]
    fn containers() {
        for (resources, want) in [
            (
                json!({"limits": {"cpu": "1", "hugepages-2Mi": "4Mi"}, "requests": {"hugepages-2Mi": "4Mi"}}),
                "",
            ),
            (json!({"limits": {"hugepages-2Mi": "4Mi"}}), "c.resources"),
            (
                json!({"limits": {"cpu": "1", "hugepages-2Mi": "3Mi"}}),
                "c.resources.limits[hugepages-2Mi]",
            ),
            (
                json!({"limits": {"cpu": "1", "hugepages-x": "3Mi"}}),
                "c.resources.limits[hugepages-x]",
            ),
            (
                json!({"limits": {"cpu": "1", "hugepages-2Mi": "4Mi"}, "requests": {"hugepages-2Mi": "2Mi"}}),
                "c.resources.requests",
            ),
            (
                json!({"limits": {"example.com/gpu": "1"}, "requests": {"example.com/gpu": "1"}}),
                "",
            ),
            (
                json!({"requests": {"example.com/gpu": "1"}}),
                "c.resources.limits",
            ),
            (
                json!({"limits": {"example.com/gpu": "500m"}}),
                "c.resources.limits[example.com/gpu]",
            ),
            (
                json!({"limits": {"a/b/c": "1"}}),
                "c.resources.limits[a/b/c]",
            ),
            (
                json!({"limits": {"ephemeral-storage": "1Gi"}, "requests": {"ephemeral-storage": "2Gi"}}),
                "c.resources.requests",
            ),
        ] {
            assert_eq!(
                wrong(&json!({"containers": [{"resources": resources}]})),
                want,
                "{resources}"
            );
        }
        for (policy, restart, want) in [
            (
                json!([{"resourceName": "cpu", "restartPolicy": "NotRequired"}]),
                "Never",
                "",
            ),
            (
                json!([{"resourceName": "cpu", "restartPolicy": "RestartContainer"}]),
                "Always",
                "",
            ),
            (
                json!([{"resourceName": "cpu", "restartPolicy": "RestartContainer"}]),
                "Never",
                "c.resizePolicy[0].restartPolicy",
            ),
            (
                json!([{"resourceName": "disk", "restartPolicy": "NotRequired"}]),
                "",
                "c.resizePolicy[0].resourceName",
            ),
        ] {
            let spec = json!({"restartPolicy": restart, "containers": [{"resizePolicy": policy}]});
            assert_eq!(wrong(&spec), want, "{policy}");
        }
    }

    #[test]
    fn pods() {
        let mut spec = json!({
            "resources": {"limits": {"cpu": "2", "memory": "1Gi"}},
            "containers": [{"resources": {"requests": {"cpu": "300m"}}}, {"resources": {"requests": {"cpu": "200m"}}}]});
        default_pod_requests(&mut spec);
        assert_eq!(
            spec["resources"]["requests"],
            json!({"cpu": "500m", "memory": "1Gi"})
        );
        assert_eq!(wrong(&spec), "");
        spec["containers"][0]["resources"]["limits"] = json!({"cpu": "3"});
        spec["resources"]["requests"]["cpu"] = "100m".into();
        spec["resources"]["limits"]["ephemeral-storage"] = "1".into();
        assert_eq!(
            wrong(&spec),
            "spec.resources.limits[ephemeral-storage] spec.resources.requests[cpu] spec.containers[0].resources.limits[cpu]"
        );
    }
}
