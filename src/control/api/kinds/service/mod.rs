//! Services: defaults and validation. The API handlers allocate cluster IPs and node ports.

mod type_fields;
mod update;

use super::errors::{Errors, IMMUTABLE};
use super::fields::{keep_status, set_default, set_default_text, set_or_remove};
use super::pod::check_port_name;
use super::{FieldError, Strategy, addresses, common_warnings, load_balancer, metadata};
use coracle_object::json_fields::{Fields, FieldsMut, list, map, present, text};
use coracle_object::names;
use serde_json::{Value, json};
use std::collections::HashSet;

/// Default timeout of session affinity in seconds: three hours.
const AFFINITY_TIMEOUT_SECONDS: i64 = 10800;
/// Maximum timeout of session affinity in seconds: one day.
const AFFINITY_TIMEOUT_SECONDS_MAX: i64 = 86400;

pub struct Service;

/// Selects IP families, as the allocation of addresses does upstream.
fn default_families(spec: &mut Value) {
    if text(spec, "/type") == "ExternalName" {
        return;
    }
    // Its endpoints come from its user, and may be of any family.
    if text(spec, "/clusterIP") == "None" && map(spec, "/selector").is_empty() {
        set_default(spec, "ipFamilyPolicy", "RequireDualStack");
        if spec["ipFamilyPolicy"] != "SingleStack" && list(spec, "/ipFamilies").len() < 2 {
            match text(spec, "/ipFamilies/0") {
                "" | "IPv4" => spec.set("ipFamilies", json!(["IPv4", "IPv6"])),
                "IPv6" => spec.set("ipFamilies", json!(["IPv6", "IPv4"])),
                _ => {}
            }
        }
    }
    set_default(spec, "ipFamilies", json!(["IPv4"]));
    let policy = match list(spec, "/ipFamilies").len() {
        2.. => "RequireDualStack",
        _ => "SingleStack",
    };
    set_default(spec, "ipFamilyPolicy", policy);
}

impl Strategy for Service {
    fn default(&self, object: &mut Value) {
        set_default(object, "spec", json!({}));
        let spec = object.field_mut("spec");
        set_default_text(spec, "type", "ClusterIP");
        set_default_text(spec, "sessionAffinity", "None");
        let kind = text(spec, "/type").to_owned();
        if text(spec, "/sessionAffinity") == "ClientIP" {
            set_default(spec, "sessionAffinityConfig", json!({}));
            let config = spec.field_mut("sessionAffinityConfig");
            set_default(config, "clientIP", json!({}));
            set_default(
                config.field_mut("clientIP"),
                "timeoutSeconds",
                AFFINITY_TIMEOUT_SECONDS,
            );
        } else {
            set_or_remove(spec, "sessionAffinityConfig", Value::Null);
        }
        if kind == "ExternalName" {
            if matches!(text(spec, "/internalTrafficPolicy"), "Cluster" | "Local") {
                set_or_remove(spec, "internalTrafficPolicy", Value::Null);
            }
        } else {
            set_default(spec, "internalTrafficPolicy", "Cluster");
        }
        if update::is_externally_reachable(spec) {
            set_default_text(spec, "externalTrafficPolicy", "Cluster");
        } else if spec["externalTrafficPolicy"] == "" {
            set_or_remove(spec, "externalTrafficPolicy", Value::Null);
        }
        if text(spec, "/clusterIP") == "None" && list(spec, "/clusterIPs").is_empty() {
            set_or_remove(spec, "clusterIPs", json!(["None"]));
        }
        if kind == "LoadBalancer" {
            set_default(spec, "allocateLoadBalancerNodePorts", true);
        }
        if let Some(Value::Array(ports)) = spec.get_mut("ports") {
            for port in ports {
                set_default_text(port, "protocol", "TCP");
                // Go's JSON always writes this field, so zero means that it is not set (upstream's defaulting).
                if port["targetPort"] == 0 || port["targetPort"] == "" {
                    set_or_remove(port, "targetPort", Value::Null);
                }
                let number = port["port"].clone();
                if !number.is_null() {
                    set_default(port, "targetPort", number);
                }
            }
        }
        let balancers = object
            .pointer_mut("/status/loadBalancer/ingress")
            .and_then(Value::as_array_mut);
        for balancer in balancers
            .into_iter()
            .flatten()
            .filter(|balancer| present(balancer, "/ip"))
        {
            set_default(balancer, "ipMode", "VIP");
        }
    }

    fn prepare_create(&self, object: &mut Value) {
        set_or_remove(object, "status", json!({"loadBalancer": {}}));
        object
            .get_mut("spec")
            .into_iter()
            .for_each(default_families);
    }

    fn prepare_update(&self, old: &Value, object: &mut Value) {
        keep_status(old, object);
        if text(old, "/spec/type") == "LoadBalancer" && text(object, "/spec/type") != "LoadBalancer"
        {
            object.set(["status", "loadBalancer"], json!({}));
        }
        if let Some(spec) = object.get_mut("spec") {
            update::complete_update(&old["spec"], spec);
            default_families(spec);
        }
    }

    fn validate_status(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = load_balancer::validate(object);
        if present(object, "/status/loadBalancer/ingress/0")
            && text(object, "/spec/type") != "LoadBalancer"
        {
            errors.push(FieldError::forbidden(
                "status.loadBalancer.ingress",
                "may only be used when `spec.type` is 'LoadBalancer'",
            ));
        }
        errors
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = Errors {
            list: metadata::validate(object, names::check_label),
        };
        let kind = text(object, "/spec/type");
        errors.check_supported(
            "spec.type",
            kind,
            &["ClusterIP", "ExternalName", "LoadBalancer", "NodePort"],
        );
        errors.check_supported(
            "spec.sessionAffinity",
            text(object, "/spec/sessionAffinity"),
            &["ClientIP", "None"],
        );
        for field in ["internalTrafficPolicy", "externalTrafficPolicy"] {
            let pointer = format!("/spec/{field}");
            if present(object, &pointer) {
                errors.check_supported(
                    format!("spec.{field}"),
                    text(object, &pointer),
                    &["Cluster", "Local"],
                );
            }
        }
        if present(object, "/spec/trafficDistribution") {
            errors.check_supported(
                "spec.trafficDistribution",
                text(object, "/spec/trafficDistribution"),
                &["PreferClose", "PreferSameZone", "PreferSameNode"],
            );
        }
        for (key, value) in map(object, "/spec/selector") {
            errors.check_rule("spec.selector", key, names::check_qualified);
            errors.check_rule(
                "spec.selector",
                value.as_str().unwrap_or_default(),
                names::check_label_value,
            );
        }
        type_fields::validate(object, &mut errors);
        validate_cluster_ip(object, kind, &mut errors);
        validate_external_access(object, &mut errors);
        validate_ports(object, kind, &mut errors);
        errors.list
    }

    fn validate_update(&self, old: &Value, object: &Value) -> Vec<FieldError> {
        let mut errors = metadata::validate_update(old, object);
        let class = |service| coracle_object::json_fields::at(service, "/spec/loadBalancerClass");
        if [old, object]
            .iter()
            .all(|service| text(service, "/spec/type") == "LoadBalancer")
            && class(old) != class(object)
        {
            errors.push(FieldError::invalid(
                "spec.loadBalancerClass",
                object.field(["spec", "loadBalancerClass"]),
                "may not change once set",
            ));
        }
        let addressed = |s: &Value| text(s, "/spec/type") != "ExternalName";
        let before = text(old, "/spec/clusterIP");
        if addressed(old)
            && addressed(object)
            && !before.is_empty()
            && before != text(object, "/spec/clusterIP")
        {
            errors.push(FieldError::invalid(
                "spec.clusterIPs[0]",
                object.field(["spec", "clusterIP"]),
                IMMUTABLE,
            ));
        }
        errors
    }

    /// Upstream's `GetWarningsForService`.
    fn warnings(&self, _old: Option<&Value>, object: &Value) -> Vec<String> {
        const HINTS: &str = "service.kubernetes.io/topology-aware-hints";
        const MODE: &str = "service.kubernetes.io/topology-mode";
        let mut warnings = Vec::new();
        if map(object, "/metadata/annotations").contains_key(HINTS) {
            warnings.push(format!(
                "annotation {HINTS} is deprecated, please use {MODE} instead"
            ));
        }
        let spec = &object["spec"];
        let (kind, outside) = (text(spec, "/type"), !list(spec, "/externalIPs").is_empty());
        let is_headless = text(spec, "/clusterIP") == "None";
        if is_headless {
            for (is_set, field) in [
                (!text(spec, "/loadBalancerIP").is_empty(), "loadBalancerIP"),
                (outside, "externalIPs"),
                (
                    text(spec, "/sessionAffinity") == "ClientIP",
                    "SessionAffinity",
                ),
            ] {
                if is_set {
                    warnings.push(format!("spec.{field} is ignored for headless services"));
                }
            }
        }
        for field in ["clusterIPs", "externalIPs"] {
            for (index, address) in list(spec, &format!("/{field}")).iter().enumerate() {
                let address = address.as_str().unwrap_or_default();
                let at = format!("spec.{field}[{index}]");
                warnings.extend(common_warnings::non_canonical_address(address, &at));
            }
        }
        let address = text(spec, "/loadBalancerIP");
        warnings.extend(common_warnings::non_canonical_address(
            address,
            "spec.loadBalancerIP",
        ));
        let is_external = kind == "ExternalName";
        let has_name = !text(spec, "/externalName").is_empty();
        for (applies, warning) in [
            (
                outside && !is_headless && !is_external,
                "spec.externalIPs is deprecated and may no longer be implemented in some clusters",
            ),
            (
                outside && is_external,
                "spec.externalIPs is ignored when spec.type is \"ExternalName\"",
            ),
            (
                has_name && !is_external,
                "spec.externalName is ignored when spec.type is not \"ExternalName\"",
            ),
            (
                text(spec, "/trafficDistribution") == "PreferClose",
                "spec.trafficDistribution: \"PreferClose\" is deprecated; use \"PreferSameZone\"",
            ),
        ] {
            if applies {
                warnings.push(warning.to_owned());
            }
        }
        warnings
    }
}

fn validate_cluster_ip(object: &Value, kind: &str, errors: &mut Errors) {
    let address = text(object, "/spec/clusterIP");
    match kind {
        "ExternalName" => match text(object, "/spec/externalName").trim_end_matches('.') {
            "" => errors.push(FieldError::required("spec.externalName", "")),
            name => errors.check_rule("spec.externalName", name, names::check_subdomain),
        },
        "NodePort" | "LoadBalancer" if address == "None" => {
            let detail = format!("may not be set to 'None' for {kind} services");
            errors.push(FieldError::invalid(
                "spec.clusterIPs[0]",
                &address.into(),
                detail,
            ));
        }
        _ if address.is_empty() || address == "None" => {}
        _ => errors.check_rule("spec.clusterIPs[0]", address, addresses::check_ip),
    }
}

/// Validates external addresses and allowed source ranges.
fn validate_external_access(object: &Value, errors: &mut Errors) {
    for (n, address) in list(object, "/spec/externalIPs").iter().enumerate() {
        for rule in [addresses::check_ip, addresses::check_not_special] {
            errors.check_optional(format!("spec.externalIPs[{n}]"), address, rule);
        }
    }
    for (n, range) in list(object, "/spec/loadBalancerSourceRanges")
        .iter()
        .enumerate()
    {
        errors.check_rule(
            format!("spec.loadBalancerSourceRanges[{n}]"),
            text(range, "").trim(),
            addresses::check_cidr,
        );
    }
    let annotation = "service.beta.kubernetes.io/load-balancer-source-ranges";
    let ranges = text(object.field(["metadata", "annotations", annotation]), "").trim();
    if !ranges.is_empty() && list(object, "/spec/loadBalancerSourceRanges").is_empty() {
        for range in ranges.split(',') {
            let field = format!("metadata.annotations[{annotation}]");
            errors.check_rule(field, range.trim(), addresses::check_cidr);
        }
    }
    let timeout = "/spec/sessionAffinityConfig/clientIP/timeoutSeconds";
    if let Some(seconds) = object.pointer(timeout) {
        let field = "spec.sessionAffinityConfig.clientIP.timeoutSeconds";
        errors.check_range(field, seconds, 1..=AFFINITY_TIMEOUT_SECONDS_MAX);
    }
}

fn validate_ports(object: &Value, kind: &str, errors: &mut Errors) {
    let ports = list(object, "/spec/ports");
    let headless = text(object, "/spec/clusterIP") == "None";
    if ports.is_empty() && !headless && kind != "ExternalName" {
        errors.push(FieldError::required("spec.ports", ""));
    }
    let (mut port_names, mut numbers) = (HashSet::new(), HashSet::new());
    for (index, port) in ports.iter().enumerate() {
        let at = format!("spec.ports[{index}]");
        let name = text(port, "/name");
        if name.is_empty() {
            if ports.len() > 1 {
                errors.push(FieldError::required(format!("{at}.name"), ""));
            }
        } else {
            errors.check_rule(format!("{at}.name"), name, names::check_label);
            if !port_names.insert(name) {
                errors.push(FieldError::duplicate(format!("{at}.name"), &name.into()));
            }
        }
        errors.check_range(format!("{at}.port"), &port["port"], 1..=65535);
        errors.check_supported(
            format!("{at}.protocol"),
            text(port, "/protocol"),
            &["SCTP", "TCP", "UDP"],
        );
        errors.check_optional(
            format!("{at}.appProtocol"),
            &port["appProtocol"],
            names::check_qualified,
        );
        match &port["targetPort"] {
            Value::String(name) => {
                if let Err(detail) = check_port_name(name) {
                    let field = format!("{at}.targetPort");
                    errors.push(FieldError::invalid(field, &port["targetPort"], detail));
                }
            }
            Value::Null => {}
            number => errors.check_range(format!("{at}.targetPort"), number, 1..=65535),
        }
        if port["nodePort"].as_i64().unwrap_or_default() != 0 {
            if kind == "ClusterIP" || kind == "ExternalName" {
                errors.push(FieldError::forbidden(
                    format!("{at}.nodePort"),
                    format!("may not be used when `type` is '{kind}'"),
                ));
            } else {
                errors.check_range(format!("{at}.nodePort"), &port["nodePort"], 1..=65535);
            }
        }
        if !numbers.insert((port["port"].to_string(), text(port, "/protocol"))) {
            errors.push(FieldError::duplicate(at, port));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn service(spec: Value) -> Value {
        let mut service = json!({"metadata": {"name": "web"}, "spec": spec});
        Service.default(&mut service);
        service
    }
    fn fields(spec: Value) -> Vec<String> {
        Service
            .validate(&service(spec))
            .into_iter()
            .map(|e| e.field)
            .collect()
    }

    #[test]
    fn defaults() {
        let mut new = service(json!({"ports": [{"port": 80}]}));
        Service.prepare_create(&mut new);
        let spec = new["spec"].take();
        assert_eq!(
            spec["ports"][0],
            json!({"port": 80, "protocol": "TCP", "targetPort": 80})
        );
        assert_eq!(
            (&spec["type"], &spec["ipFamilies"]),
            (&json!("ClusterIP"), &json!(["IPv4"]))
        );
        let affinity = json!({"clientIP": {"timeoutSeconds": 5}});
        for (kind, expected) in [("ClientIP", &affinity), ("None", &Value::Null)] {
            let spec = json!({"sessionAffinity": kind, "sessionAffinityConfig": affinity});
            assert_eq!(service(spec)["spec"]["sessionAffinityConfig"], *expected);
        }
    }

    #[test]
    fn validation() {
        assert!(fields(json!({"ports": [{"port": 80, "targetPort": "http"}]})).is_empty());
        assert!(fields(json!({"clusterIP": "None"})).is_empty());
        assert_eq!(fields(json!({})), ["spec.ports"]);
        assert_eq!(
            fields(json!({"ports": [{"port": 0, "targetPort": 1}]})),
            ["spec.ports[0].port"]
        );
        assert_eq!(
            fields(json!({"ports": [{"port": 1, "nodePort": 30000}]})),
            ["spec.ports[0].nodePort"]
        );
        assert_eq!(
            fields(json!({"ports": [{"port": 1}, {"port": 2, "name": "a"}]})),
            ["spec.ports[0].name"]
        );
        assert_eq!(
            fields(json!({"type": "ExternalName"})),
            ["spec.externalName"]
        );
        assert_eq!(
            fields(json!({"type": "x", "ports": [{"port": 1}]})),
            ["spec.type"]
        );
        let spread =
            |value: &str| fields(json!({"clusterIP": "None", "trafficDistribution": value}));
        assert!(spread("PreferSameNode").is_empty());
        assert_eq!(spread("PreferFar"), ["spec.trafficDistribution"]);
    }

    #[test]
    fn cluster_ip_is_immutable() {
        let old = service(
            json!({"clusterIP": "10.43.0.9", "clusterIPs": ["10.43.0.9"], "ports": [{"port": 1}]}),
        );
        let mut update = service(json!({"ports": [{"port": 2}]}));
        Service.prepare_update(&old, &mut update);
        assert_eq!(update["spec"]["clusterIP"], "10.43.0.9");
        assert_eq!(Service.validate_update(&old, &update), []);
        let moved = service(json!({"clusterIP": "10.43.0.8", "ports": [{"port": 2}]}));
        assert_eq!(
            Service.validate_update(&old, &moved)[0].field,
            "spec.clusterIPs[0]"
        );
    }
}
