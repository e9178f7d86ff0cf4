//! ServiceCIDRs: the networks of the Services' cluster IPs.
//! <https://kubernetes.io/docs/reference/networking/virtual-ips/#ip-address-objects>

use super::errors::{Errors, IMMUTABLE};
use super::fields::set_or_remove;
use super::{FieldError, Strategy, metadata};
use coracle_object::json_fields::{Fields, FieldsMut, list, text};
use coracle_object::names;
use ipnet::IpNet;
use serde_json::{Value, json};

/// The cluster's own network, which always exists.
pub const DEFAULT_NAME: &str = "kubernetes";
/// Keeps a deleted ServiceCIDR as long as Services have its addresses.
pub const FINALIZER: &str = "networking.k8s.io/service-cidr-finalizer";

pub struct ServiceCidr;

impl Strategy for ServiceCidr {
    /// The API server allocates from a new network at once, so it is ready from the start.
    fn prepare_create(&self, object: &mut Value) {
        let is_default = text(object, "/metadata/name") == DEFAULT_NAME;
        let which = if is_default { "default " } else { "" };
        let message = format!("Kubernetes {which}Service CIDR is ready");
        let status = json!({"conditions": [ready_condition(
            true, "", &message, text(object, "/metadata/creationTimestamp"),
        )]});
        set_or_remove(object, "status", status);
        let mut finalizers = list(object, "/metadata/finalizers").to_vec();
        if !finalizers.iter().any(|finalizer| finalizer == FINALIZER) {
            finalizers.push(FINALIZER.into());
        }
        set_or_remove(
            object.field_mut("metadata"),
            "finalizers",
            finalizers.into(),
        );
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = Errors {
            list: metadata::validate(object, names::check_subdomain),
        };
        let (at, cidrs) = ("spec.cidrs", list(object, "/spec/cidrs"));
        match cidrs.len() {
            0 => errors.push(FieldError::required(at, "at least one CIDR required")),
            1 | 2 => {
                for (n, cidr) in cidrs.iter().enumerate() {
                    let cidr = cidr.as_str().unwrap_or_default();
                    errors.check_rule(format!("{at}[{n}]"), cidr, check_cidr);
                }
                if let [Some(one), Some(other)] = *networks(object)
                    && one.addr().is_ipv4() == other.addr().is_ipv4()
                {
                    let detail = "may specify no more than one IP for each IP family, i.e 192.168.0.0/24 and 2001:db8::/64";
                    errors.push(FieldError::invalid(
                        at,
                        object.field(["spec", "cidrs"]),
                        detail,
                    ));
                }
            }
            _ => {
                let detail = "may only hold up to 2 values";
                errors.push(FieldError::invalid(at, &object["spec"], detail));
            }
        }
        errors.list
    }

    /// A network of the other family may be added, but none changed.
    fn validate_update(&self, old: &Value, object: &Value) -> Vec<FieldError> {
        let mut errors = metadata::validate_update(old, object);
        let [before, after] = [old, object].map(|cidr| list(cidr, "/spec/cidrs"));
        if before.len() != after.len() && (before.len(), after.len()) != (1, 2) {
            let value = object.field(["spec", "cidrs"]);
            errors.push(FieldError::invalid("spec.cidrs", value, IMMUTABLE));
            return errors;
        }
        for (n, (one, other)) in before.iter().zip(after).enumerate() {
            if one != other {
                errors.push(FieldError::invalid(
                    format!("spec.cidrs[{n}]"),
                    other,
                    IMMUTABLE,
                ));
            }
        }
        errors
    }
}

pub fn ready_condition(is_ready: bool, reason: &str, message: &str, since: &str) -> Value {
    json!({
        "type": "Ready", "status": if is_ready { "True" } else { "False" },
        "lastTransitionTime": since, "reason": reason, "message": message,
    })
}

/// The networks of a ServiceCIDR; `None` for an invalid one.
pub fn networks(object: &Value) -> Vec<Option<IpNet>> {
    let cidrs = list(object, "/spec/cidrs").iter();
    cidrs.map(|cidr| cidr.as_str()?.parse().ok()).collect()
}

/// A network in its canonical form.
fn check_cidr(text: &str) -> Result<(), String> {
    let Ok(network) = text.parse::<IpNet>() else {
        return Err("must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)".to_owned());
    };
    if network.trunc() != network {
        return Err("must not have bits set beyond the prefix length".to_owned());
    }
    if network.to_string() != text {
        return Err(format!("must be in canonical form (\"{network}\")"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(errors: Vec<FieldError>) -> String {
        let fields = errors.into_iter().map(|error| error.field);
        fields.collect::<Vec<_>>().join(" ")
    }

    fn with(cidrs: Value) -> Value {
        json!({"metadata": {"name": "a"}, "spec": {"cidrs": cidrs}})
    }

    #[test]
    fn networks_are_checked() {
        for (cidrs, expected) in [
            (json!(["10.96.0.0/24"]), ""),
            (json!(["10.96.0.0/24", "2001:db8::/64"]), ""),
            (json!([]), "spec.cidrs"),
            (json!(["10.96.0.0/24", "10.97.0.0/24"]), "spec.cidrs"),
            (json!(["10.96.0.1/24"]), "spec.cidrs[0]"),
            (json!(["2001:DB8::/64"]), "spec.cidrs[0]"),
            (json!(["a", "b", "c"]), "spec.cidrs"),
        ] {
            assert_eq!(
                found(ServiceCidr.validate(&with(cidrs.clone()))),
                expected,
                "{cidrs}"
            );
        }
    }

    #[test]
    fn a_second_family_can_be_added() {
        let (one, two) = ("10.96.0.0/24", "2001:db8::/64");
        for (before, after, expected) in [
            (json!([one]), json!([one]), ""),
            (json!([one]), json!([one, two]), ""),
            (json!([one]), json!([two, one]), "spec.cidrs[0]"),
            (json!([one, two]), json!([one]), "spec.cidrs"),
        ] {
            let errors = ServiceCidr.validate_update(&with(before), &with(after.clone()));
            assert_eq!(found(errors), expected, "{after}");
        }
    }

    #[test]
    fn new_networks_are_ready() {
        let mut object = with(json!(["10.96.0.0/24"]));
        object["status"] = json!({"conditions": []});
        ServiceCidr.prepare_create(&mut object);
        assert_eq!(object["status"]["conditions"][0]["status"], "True");
        assert_eq!(object["metadata"]["finalizers"], json!([FINALIZER]));
    }
}
