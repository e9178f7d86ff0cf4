//! Validates a pod's DNS policy and configuration (upstream's `validatePodDNSConfig`).

use crate::kinds::FieldError;
use crate::kinds::errors::Errors;
use coracle_object::json_fields::{list, present, text};
use coracle_object::names;
use serde_json::Value;
use std::net::IpAddr;

/// Upstream's `MaxDNSNameservers`: glibc uses at most three.
const NAMESERVERS_MAX: usize = 3;
/// Upstream's `MaxDNSSearchPaths`.
const SEARCHES_MAX: usize = 32;
/// Upstream's `MaxDNSSearchListChars`, including the spaces between them.
const SEARCHES_BYTES_MAX: usize = 2048;

const SEARCH_RULE: &str = "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '_', '-' or '.', and must start and end with an alphanumeric character (e.g. 'example.com', regex used for validation is '_?[a-z0-9]([-_a-z0-9]*[a-z0-9])?(\\._?[a-z0-9]([-_a-z0-9]*[a-z0-9])?)*')";

pub fn validate(pod: &Value, errors: &mut Errors) {
    let policy = text(pod, "/spec/dnsPolicy");
    let policies = ["ClusterFirstWithHostNet", "ClusterFirst", "Default", "None"];
    errors.check_supported("spec.dnsPolicy", policy, &policies);
    let servers = list(pod, "/spec/dnsConfig/nameservers");
    if policy == "None" && !present(pod, "/spec/dnsConfig") {
        let detail = "must provide `dnsConfig` when `dnsPolicy` is None";
        errors.push(FieldError::required("spec.dnsConfig", detail));
    } else if policy == "None" && servers.is_empty() {
        let detail = "must provide at least one DNS nameserver when `dnsPolicy` is None";
        errors.push(FieldError::required("spec.dnsConfig.nameservers", detail));
    }
    if servers.len() > NAMESERVERS_MAX {
        let detail = format!("must not have more than {NAMESERVERS_MAX} nameservers");
        let field = "spec.dnsConfig.nameservers";
        errors.push(FieldError::invalid(field, &servers.into(), detail));
    }
    for (index, server) in servers.iter().enumerate() {
        let address = server.as_str().unwrap_or_default();
        if address.parse::<IpAddr>().is_err() {
            let detail = "must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)";
            let field = format!("spec.dnsConfig.nameservers[{index}]");
            errors.push(FieldError::invalid(field, server, detail));
        }
    }
    validate_searches(list(pod, "/spec/dnsConfig/searches"), errors);
    let options = list(pod, "/spec/dnsConfig/options");
    for (index, option) in options.iter().enumerate() {
        if text(option, "/name").is_empty() {
            let field = format!("spec.dnsConfig.options[{index}]");
            errors.push(FieldError::required(field, "must not be empty"));
        }
    }
}

fn validate_searches(searches: &[Value], errors: &mut Errors) {
    let at = "spec.dnsConfig.searches";
    if searches.len() > SEARCHES_MAX {
        let detail = format!("must not have more than {SEARCHES_MAX} search paths");
        errors.push(FieldError::invalid(at, &searches.into(), detail));
    }
    let bytes = searches
        .iter()
        .map(|search| search.as_str().unwrap_or_default().len() + 1);
    if bytes.sum::<usize>() > SEARCHES_BYTES_MAX + 1 {
        let detail = format!(
            "must not have more than {SEARCHES_BYTES_MAX} characters (including spaces) in the search list"
        );
        errors.push(FieldError::invalid(at, &searches.into(), detail));
    }
    for (index, search) in searches.iter().enumerate() {
        let search = search.as_str().unwrap_or_default();
        // `.` is the root domain: names are not expanded.
        if search != "." {
            let name = search.strip_suffix('.').unwrap_or(search);
            errors.check_rule(format!("{at}[{index}]"), name, check_search);
        }
    }
}

/// Validates a subdomain whose labels may contain underscores, as in service names (`_tcp.example.com`).
fn check_search(name: &str) -> Result<(), String> {
    let plain = |byte: Option<&u8>| {
        byte.is_some_and(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit())
    };
    let is_label = |label: &str| {
        let label = label.strip_prefix('_').unwrap_or(label).as_bytes();
        plain(label.first())
            && plain(label.last())
            && label
                .iter()
                .all(|byte| plain(Some(byte)) || b"-_".contains(byte))
    };
    // The length limit is that of any subdomain.
    if name.split('.').all(is_label) {
        names::check_subdomain(&name.replace('_', "a"))
    } else {
        Err(SEARCH_RULE.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn configurations() {
        let searches = |names: &[&str]| json!({"dnsConfig": {"searches": names}});
        let long = "a".repeat(60);
        for (spec, want) in [
            (json!({}), ""),
            (json!({"dnsPolicy": "None"}), "spec.dnsConfig"),
            (
                json!({"dnsPolicy": "None", "dnsConfig": {}}),
                "spec.dnsConfig.nameservers",
            ),
            (
                json!({"dnsConfig": {"nameservers": ["x"], "options": [{}]}}),
                "spec.dnsConfig.nameservers[0] spec.dnsConfig.options[0]",
            ),
            (
                searches(&["_sip._tcp.example.com", "a_b.c.", ".", "example.com"]),
                "",
            ),
            (
                searches(&["a..b", "-a", "A"]),
                "spec.dnsConfig.searches[0] spec.dnsConfig.searches[1] spec.dnsConfig.searches[2]",
            ),
            (searches(&[long.as_str(); 33]), "spec.dnsConfig.searches"),
        ] {
            let mut pod = json!({"spec": {"dnsPolicy": "ClusterFirst"}});
            json_patch::merge(&mut pod["spec"], &spec);
            let mut errors = Errors::default();
            validate(&pod, &mut errors);
            let found: Vec<String> = errors.list.into_iter().map(|e| e.field).collect();
            assert_eq!(found.join(" "), want, "{spec}");
        }
    }
}
