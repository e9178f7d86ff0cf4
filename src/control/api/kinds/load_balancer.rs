//! Validates `status.loadBalancer` of Services and Ingresses: their external addresses.

use super::FieldError;
use coracle_object::json_fields::{list, text};
use coracle_object::names;
use std::net::IpAddr;

pub fn validate(object: &serde_json::Value) -> Vec<FieldError> {
    let mut errors = Vec::new();
    for (index, ingress) in list(object, "/status/loadBalancer/ingress")
        .iter()
        .enumerate()
    {
        let at = format!("status.loadBalancer.ingress[{index}]");
        let (ip, name) = (text(ingress, "/ip"), text(ingress, "/hostname"));
        if !ip.is_empty() && ip.parse::<IpAddr>().is_err() {
            let detail = "must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)";
            errors.push(FieldError::invalid(format!("{at}.ip"), &ip.into(), detail));
        }
        match ingress["ipMode"].as_str() {
            Some(_) if ip.is_empty() => errors.push(FieldError::forbidden(
                format!("{at}.ipMode"),
                "may not be specified when `ip` is not set",
            )),
            None | Some("VIP" | "Proxy") => {}
            Some(other) => errors.push(FieldError::not_supported(
                format!("{at}.ipMode"),
                other,
                &["Proxy", "VIP"],
            )),
        }
        let at = format!("{at}.hostname");
        if name.parse::<IpAddr>().is_ok() {
            let detail = "must be a DNS name, not an IP address";
            errors.push(FieldError::invalid(at, &name.into(), detail));
        } else if !name.is_empty()
            && let Err(rule) = names::check_subdomain(name)
        {
            errors.push(FieldError::invalid(at, &name.into(), rule));
        }
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn addresses_and_names() {
        let object = json!({"status": {"loadBalancer": {"ingress": [
            {"ip": "10.0.0.1"}, {"hostname": "lb.example.com"}, {"ip": "here"}, {"hostname": "10.0.0.1"}, {"hostname": "a_b"},
        ]}}});
        let fields: Vec<String> = validate(&object).into_iter().map(|e| e.field).collect();
        let want = [
            "ingress[2].ip",
            "ingress[3].hostname",
            "ingress[4].hostname",
        ];
        assert_eq!(fields, want.map(|end| format!("status.loadBalancer.{end}")));
        assert!(validate(&json!({"status": 1})).is_empty());
    }
}
