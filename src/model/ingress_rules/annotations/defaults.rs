//! The annotations of an IngressClass are defaults for its Ingresses, like the global settings of other controllers.

use super::reader::{NGINX, Reader};
use super::unsupported::{Meaning, meaning};
use super::values::boolean;
use coracle_object::json_fields::{map, text};
use serde_json::Value;

pub const ALLOW_LISTS: [&str; 2] = ["allowlist-source-range", "whitelist-source-range"];
const PASSWORD: [&str; 4] = ["auth-type", "auth-secret", "auth-secret-type", "auth-realm"];

/// Adds the defaults that the Ingress or an earlier class does not replace. An allow list, a password and a sign-in are
/// replaced as a whole.
///
/// # Annotations: Sign-in by a service
/// - `enable-global-auth`: `false` exempts an Ingress from its class's sign-in, as the sign-in page itself needs.
pub fn inherit_all<'a>(reader: &mut Reader<'a>, classes: &'a [Value]) {
    let mut declines_sign_in = false;
    for class in classes {
        let defaults = Reader::new(class);
        declines_sign_in |= defaults.has(NGINX, "auth-url")
            && reader.nginx("enable-global-auth", boolean) == Some(false);
        inherit(reader, defaults, declines_sign_in);
    }
}

fn inherit<'a>(reader: &mut Reader<'a>, defaults: Reader<'a>, declines_sign_in: bool) {
    let replaces_sign_in = declines_sign_in || reader.has(NGINX, "auth-url");
    let replaces_password = reader.has(NGINX, "auth-secret");
    let replaces_list = ALLOW_LISTS.iter().any(|name| reader.has(NGINX, name));

    reader.add_missing(defaults, |key| match key.strip_prefix(NGINX) {
        Some(name) if ALLOW_LISTS.contains(&name) => !replaces_list,
        Some(name) if PASSWORD.contains(&name) => !replaces_password,
        Some(name) if name.starts_with("auth-") && !name.starts_with("auth-tls-") => {
            !replaces_sign_in
        }
        _ => true,
    });
}

/// The keys of the protections that a class gives its Ingresses.
pub fn protections(class: &Value) -> Vec<&str> {
    map(class, "/metadata/annotations")
        .iter()
        .filter(|(key, value)| {
            matches!(
                meaning(key, text(value, "")),
                Some(Meaning::Protection | Meaning::HostProtection)
            )
        })
        .map(|(key, _)| key.as_str())
        .collect()
}
