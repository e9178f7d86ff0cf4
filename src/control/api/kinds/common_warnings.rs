//! Warnings shared by several kinds, in upstream's wording.

use coracle_object::json_fields::{map, text};
use coracle_object::names;
use coracle_object::quantity::Quantity;
use serde_json::Value;
use std::net::{IpAddr, Ipv6Addr};

/// Warns about a fraction of a byte: `128m` is an eighth of a byte and nearly always a typo for `128M`.
pub fn fractional_bytes(amount: &Value, at: impl FnOnce() -> String) -> Option<String> {
    const ONE: i128 = 1_000_000_000;
    let quantity = Quantity::parse(amount.as_str()?).ok()?;
    (quantity.nano % ONE != 0).then(|| {
        let at = at();
        format!("{at}: fractional byte value \"{quantity}\" is invalid, must be an integer")
    })
}

/// Warnings about the storage request of a claim, whose spec is at `at`.
pub fn claim_storage(spec: &Value, at: &str) -> Vec<String> {
    let of = |group: &str| {
        let amount = map(spec, &format!("/resources/{group}")).get("storage")?;
        fractional_bytes(amount, || format!("{at}.resources.{group}[storage]"))
    };
    ["requests", "limits"].into_iter().filter_map(of).collect()
}

/// Warns if a workload's name is not a valid hostname: it becomes the prefix of pod names and hostnames.
pub fn invalid_hostname_prefix(object: &Value) -> Option<String> {
    let rule = names::check_label(text(object, "/metadata/name")).err()?;
    Some(format!(
        "metadata.name: this is used in Pod names and hostnames, which can result in surprising behavior; a DNS label is recommended: [{rule}]"
    ))
}

/// Warns about an IP address that is not in canonical form (upstream's `GetWarningsForIP`).
pub fn non_canonical_address(address: &str, at: &str) -> Option<String> {
    let parsed: Ipv6Addr = address.parse().ok()?;
    if let IpAddr::V4(inner) = IpAddr::V6(parsed).to_canonical() {
        return Some(format!(
            "{at}: non-standard IP address \"{address}\" will be considered invalid in a future Kubernetes release: use \"{inner}\""
        ));
    }
    let canonical = parsed.to_string();
    (canonical != address).then(|| {
        format!("{at}: IPv6 address \"{address}\" should be in RFC 5952 canonical format (\"{canonical}\")")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses() {
        for (address, expected) in [
            ("10.0.0.1", ""),
            ("2001:db8::1", ""),
            ("nonsense", ""),
            ("2001:DB8::1", "canonical format (\"2001:db8::1\")"),
            ("::ffff:10.0.0.1", "use \"10.0.0.1\""),
        ] {
            let found = non_canonical_address(address, "a").unwrap_or_default();
            assert!(
                found.contains(expected) && found.is_empty() == expected.is_empty(),
                "{address}: {found}"
            );
        }
    }

    #[test]
    fn names_and_amounts() {
        use serde_json::json;
        let named = |name: &str| invalid_hostname_prefix(&json!({"metadata": {"name": name}}));
        assert_eq!(named("web"), None);
        assert!(named("web.v1").is_some_and(|text| text.ends_with("[must not contain dots]")));
        let spec =
            json!({"resources": {"requests": {"storage": "1500m"}, "limits": {"storage": "1Gi"}}});
        assert_eq!(
            claim_storage(&spec, "spec"),
            [
                "spec.resources.requests[storage]: fractional byte value \"1500m\" is invalid, must be an integer"
            ]
        );
    }
}
