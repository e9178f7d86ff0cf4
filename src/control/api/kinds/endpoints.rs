//! Endpoints, and their successor EndpointSlices.
//! Rules and messages: upstream's `ValidateEndpointsCreate` and `ValidateEndpointSlice`.

use super::errors::{Errors, IMMUTABLE};
use super::fields::{set_default, set_or_remove};
use super::{FieldError, Strategy, addresses, metadata};
use coracle_object::json_fields::{Fields, FieldsMut, integer, list, text};
use coracle_object::names;
use serde_json::Value;
use std::net::{Ipv4Addr, Ipv6Addr};

const PROTOCOLS: &[&str] = &["SCTP", "TCP", "UDP"];

/// Upstream's `maxEndpoints`, `maxPorts` and `maxAddresses` of a slice.
const SLICE_ENDPOINTS_MAX: usize = 1000;
const SLICE_PORTS_MAX: usize = 20_000;
const SLICE_ADDRESSES_MAX: usize = 100;
const HINTS_MAX: usize = 8;

pub struct Endpoints;

impl Strategy for Endpoints {
    fn default(&self, object: &mut Value) {
        let subsets = object.get_mut("subsets").and_then(Value::as_array_mut);
        for subset in subsets.into_iter().flatten() {
            default_protocols(subset);
        }
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = Errors {
            list: metadata::validate(object, names::check_subdomain),
        };
        for (index, subset) in list(object, "/subsets").iter().enumerate() {
            let at = format!("subsets[{index}]");
            let (ready, waiting) = (
                list(subset, "/addresses"),
                list(subset, "/notReadyAddresses"),
            );
            if ready.is_empty() && waiting.is_empty() {
                let detail = "must specify `addresses` or `notReadyAddresses`";
                errors.push(FieldError::required(at.clone(), detail));
            }
            for (field, all) in [("addresses", ready), ("notReadyAddresses", waiting)] {
                for (number, address) in all.iter().enumerate() {
                    let at = format!("{at}.{field}[{number}]");
                    errors.check_rule(
                        format!("{at}.ip"),
                        text(address, "/ip"),
                        addresses::check_ip,
                    );
                    validate_names(address, &at, &mut errors);
                }
            }
            validate_ports(subset, &format!("{at}.ports"), true, &mut errors);
        }
        errors.list
    }

    /// A node that serves only its own host has a loopback address, and so have its pods on the host's network.
    fn validate_from_client(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = Errors::default();
        for (index, subset) in list(object, "/subsets").iter().enumerate() {
            for field in ["addresses", "notReadyAddresses"] {
                for (number, address) in list(&subset[field], "").iter().enumerate() {
                    errors.check_rule(
                        format!("subsets[{index}].{field}[{number}].ip"),
                        text(address, "/ip"),
                        addresses::check_not_special,
                    );
                }
            }
        }
        errors.list
    }

    fn validate_update(&self, old: &Value, object: &Value) -> Vec<FieldError> {
        metadata::validate_update(old, object)
    }
}

pub struct EndpointSlice;

impl Strategy for EndpointSlice {
    fn default(&self, object: &mut Value) {
        default_protocols(object);
        let ports = object.get_mut("ports").and_then(Value::as_array_mut);
        for port in ports.into_iter().flatten() {
            set_default(port, "name", "");
        }
        let endpoints = object.get_mut("endpoints").and_then(Value::as_array_mut);
        for endpoint in endpoints.into_iter().flatten() {
            set_or_remove(endpoint, "deprecatedTopology", Value::Null);
        }
    }

    fn prepare_update(&self, old: &Value, object: &mut Value) {
        let is_changed = ["endpoints", "ports"]
            .iter()
            .any(|field| old[field] != object[field])
            || old.field(["metadata", "labels"]) != object.field(["metadata", "labels"]);
        if is_changed {
            object.set(
                ["metadata", "generation"],
                integer(old, "/metadata/generation") + 1,
            );
        }
    }

    fn validate_from_client(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = Errors::default();
        for (index, endpoint) in list(object, "/endpoints").iter().enumerate() {
            for (number, address) in list(endpoint, "/addresses").iter().enumerate() {
                errors.check_optional(
                    format!("endpoints[{index}].addresses[{number}]"),
                    address,
                    addresses::check_not_special,
                );
            }
        }
        errors.list
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = Errors {
            list: metadata::validate(object, names::check_subdomain),
        };
        let family = text(object, "/addressType");
        if family.is_empty() {
            errors.push(FieldError::required("addressType", ""));
        } else {
            errors.check_supported("addressType", family, &["FQDN", "IPv4", "IPv6"]);
        }
        let endpoints = list(object, "/endpoints");
        errors.check_count("endpoints", endpoints.len(), SLICE_ENDPOINTS_MAX);
        errors.check_count("ports", list(object, "/ports").len(), SLICE_PORTS_MAX);
        errors.check_unique("ports", list(object, "/ports"), "name");
        for (index, endpoint) in endpoints.iter().enumerate() {
            validate_names(endpoint, &format!("endpoints[{index}]"), &mut errors);
            for (field, rule) in [
                ("forZones", names::check_label_value as fn(&str) -> _),
                ("forNodes", names::check_subdomain),
            ] {
                let (at, hints) = (
                    format!("endpoints[{index}].hints.{field}"),
                    list(endpoint.field(["hints", field]), ""),
                );
                errors.check_count(&at, hints.len(), HINTS_MAX);
                errors.check_unique(&at, hints, "name");
                for (number, hint) in hints.iter().enumerate() {
                    errors.check_rule(format!("{at}[{number}].name"), text(hint, "/name"), rule);
                }
            }
            let at = format!("endpoints[{index}].addresses");
            let addresses = list(endpoint, "/addresses");
            if addresses.is_empty() {
                let detail = "must contain at least 1 address";
                errors.push(FieldError::required(at.clone(), detail));
            }
            errors.check_count(&at, addresses.len(), SLICE_ADDRESSES_MAX);
            for (number, address) in addresses.iter().enumerate() {
                let ip = address.as_str().unwrap_or_default();
                let problem = match family {
                    "IPv4" if ip.parse::<Ipv4Addr>().is_err() => "must be an IPv4 address",
                    "IPv6" if ip.parse::<Ipv6Addr>().is_err() => "must be an IPv6 address",
                    "FQDN" if names::check_subdomain(ip).is_err() => "must be a DNS name",
                    _ => continue,
                };
                let at = format!("{at}[{number}]");
                errors.push(FieldError::invalid(at, address, problem));
            }
        }
        validate_ports(object, "ports", false, &mut errors);
        errors.list
    }

    fn validate_update(&self, old: &Value, object: &Value) -> Vec<FieldError> {
        let mut errors = metadata::validate_update(old, object);
        if old["addressType"] != object["addressType"] {
            let family = &object["addressType"];
            errors.push(FieldError::invalid("addressType", family, IMMUTABLE));
        }
        errors
    }
}

fn default_protocols(object: &mut Value) {
    let ports = object.get_mut("ports").and_then(Value::as_array_mut);
    for port in ports.into_iter().flatten() {
        set_default(port, "protocol", "TCP");
    }
}

fn validate_ports(object: &Value, at: &str, number_needed: bool, errors: &mut Errors) {
    for (index, port) in list(object, "/ports").iter().enumerate() {
        let at = format!("{at}[{index}]");
        // Upstream does not check the number in a slice. Nodes skip one that is no port.
        if number_needed {
            errors.check_range(format!("{at}.port"), &port["port"], 1..=65_535);
        }
        let protocol = text(port, "/protocol");
        errors.check_supported(format!("{at}.protocol"), protocol, PROTOCOLS);
        let name = text(port, "/name");
        if !name.is_empty() {
            errors.check_rule(format!("{at}.name"), name, names::check_label);
        } else if number_needed && list(object, "/ports").len() > 1 {
            errors.push(FieldError::required(format!("{at}.name"), ""));
        }
        errors.check_optional(
            format!("{at}.appProtocol"),
            &port["appProtocol"],
            names::check_qualified,
        );
    }
}

fn validate_names(endpoint: &Value, at: &str, errors: &mut Errors) {
    errors.check_optional(
        format!("{at}.hostname"),
        &endpoint["hostname"],
        names::check_label,
    );
    errors.check_optional(
        format!("{at}.nodeName"),
        &endpoint["nodeName"],
        names::check_subdomain,
    );
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn fields(strategy: &dyn Strategy, mut object: Value) -> String {
        json_patch::merge(&mut object, &json!({"metadata": {"name": "a"}}));
        strategy.default(&mut object);
        let errors = strategy.validate(&object);
        let fields: Vec<String> = errors.into_iter().map(|error| error.field).collect();
        fields.join(" ")
    }

    #[test]
    fn endpoints() {
        for (subset, field) in [
            (
                json!({"addresses": [{"ip": "10.0.0.1"}], "ports": [{"port": 80}]}),
                "",
            ),
            (json!({"ports": [{"port": 80}]}), "subsets[0]"),
            (
                json!({"addresses": [{"ip": "x"}]}),
                "subsets[0].addresses[0].ip",
            ),
            (
                json!({"notReadyAddresses": [{"ip": "::1"}], "ports": [{"port": 0}]}),
                "subsets[0].ports[0].port",
            ),
        ] {
            assert_eq!(
                fields(&Endpoints, json!({"subsets": [subset]})),
                field,
                "{subset}"
            );
        }
        assert_eq!(fields(&Endpoints, json!({})), "");
    }

    #[test]
    fn slices() {
        for (slice, field) in [
            (
                json!({"addressType": "IPv4", "endpoints": [{"addresses": ["10.0.0.1"]}], "ports": [{"name": "https", "port": 6443}]}),
                "",
            ),
            (
                json!({"addressType": "IPv4", "endpoints": [], "ports": [{}]}),
                "",
            ),
            (json!({"endpoints": []}), "addressType"),
            (
                json!({"addressType": "IPv5", "endpoints": []}),
                "addressType",
            ),
            (
                json!({"addressType": "IPv6", "endpoints": [{"addresses": ["10.0.0.1"]}]}),
                "endpoints[0].addresses[0]",
            ),
            (
                json!({"addressType": "IPv4", "endpoints": [{"addresses": []}]}),
                "endpoints[0].addresses",
            ),
            (
                json!({"addressType": "IPv4", "endpoints": [], "ports": [{"protocol": "ICMP"}]}),
                "ports[0].protocol",
            ),
        ] {
            assert_eq!(fields(&EndpointSlice, slice.clone()), field, "{slice}");
        }
    }
}
