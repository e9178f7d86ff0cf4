//! Validates the fields that only some types of Services may have.

use super::update::{
    has_cluster_ip, has_health_check_port, is_externally_reachable, is_load_balancer,
};
use crate::kinds::errors::Errors;
use crate::kinds::{FieldError, addresses};
use coracle_object::json_fields::{list, text};
use coracle_object::names;
use serde_json::Value;

pub fn validate(service: &Value, errors: &mut Errors) {
    let spec = &service["spec"];
    let mut forbid = |fields: &[&str], detail: &str| {
        for field in fields.iter().filter(|field| !spec[**field].is_null()) {
            errors.push(FieldError::forbidden(format!("spec.{field}"), detail));
        }
    };
    if !has_cluster_ip(spec) {
        let address = if spec["clusterIPs"].is_null() {
            "clusterIP"
        } else {
            "clusterIPs"
        };
        forbid(
            &[address, "ipFamilies", "ipFamilyPolicy"],
            "may not be set for ExternalName services",
        );
    }
    if !is_load_balancer(spec) {
        forbid(
            &[
                "loadBalancerSourceRanges",
                "allocateLoadBalancerNodePorts",
                "loadBalancerClass",
            ],
            "may only be used when `type` is 'LoadBalancer'",
        );
    }
    for (field, is_allowed, detail) in [
        (
            "externalTrafficPolicy",
            is_externally_reachable(spec),
            "may only be set for externally-accessible services",
        ),
        (
            "healthCheckNodePort",
            has_health_check_port(spec),
            "may only be set when `type` is 'LoadBalancer' and `externalTrafficPolicy` is 'Local'",
        ),
    ] {
        if !is_allowed && !spec[field].is_null() {
            errors.push(FieldError::invalid(
                format!("spec.{field}"),
                &spec[field],
                detail,
            ));
        }
    }
    if spec["healthCheckNodePort"]
        .as_i64()
        .is_some_and(|port| port != 0)
    {
        errors.check_range(
            "spec.healthCheckNodePort",
            &spec["healthCheckNodePort"],
            1..=65535,
        );
    }
    errors.check_optional(
        "spec.loadBalancerClass",
        &spec["loadBalancerClass"],
        names::check_qualified,
    );
    if has_cluster_ip(spec) {
        validate_families(spec, errors);
    }
}

fn validate_families(spec: &Value, errors: &mut Errors) {
    let families = list(spec, "/ipFamilies");
    errors.check_unique("spec.ipFamilies", families, "");
    for (index, family) in families.iter().enumerate() {
        errors.check_supported(
            format!("spec.ipFamilies[{index}]"),
            text(family, ""),
            &["IPv4", "IPv6"],
        );
    }
    if let Some(policy) = spec["ipFamilyPolicy"].as_str() {
        errors.check_supported(
            "spec.ipFamilyPolicy",
            policy,
            &["PreferDualStack", "RequireDualStack", "SingleStack"],
        );
    }
    let all = list(spec, "/clusterIPs");
    for (index, address) in all.iter().enumerate() {
        if (address != "None" || all.len() > 1) && *address != spec["clusterIP"] {
            errors.check_optional(
                format!("spec.clusterIPs[{index}]"),
                address,
                addresses::check_ip,
            );
        }
    }
}
