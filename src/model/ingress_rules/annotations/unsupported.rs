//! Sorts the annotations that are not implemented into possible protections and settings without effect.

/// Those of ingress-nginx, NGINX, Traefik and the controllers for HAProxy.
const PREFIXES: &[&str] = &[
    "nginx.ingress.kubernetes.io/",
    "nginx.org/",
    "nginx.com/",
    "appprotect.f5.com/",
    "traefik.ingress.kubernetes.io/",
    "traefik.frontend.auth.",
    "traefik.http.",
    "haproxy.org/",
    "haproxy.com/",
    "haproxy-ingress.github.io/",
    "haproxy.router.openshift.io/",
    "ingress.kubernetes.io/",
];

const HARMLESS: &str = include_str!("../harmless.txt");

/// They ask for nothing if they are `false` or `off`.
const SWITCHES: &[&str] = &[
    "auth-tls-pass-certificate-to-upstream",
    "auth-tls-verify-client",
    "enable-global-auth",
    "enable-modsecurity",
    "enable-owasp-core-rules",
    "force-ssl-redirect",
    "hsts",
    "proxy-ssl-verify",
    "redirect-to-https",
    "router.tls",
    "ssl-passthrough",
    "ssl-redirect",
];

/// With these, other controllers encrypt the connection to the backend.
pub const BACKEND_TLS: &[&str] = &[
    "backend-protocol",
    "protocol",
    "secure-backends",
    "server-ssl",
    "ssl-services",
];
const PLAIN_PROTOCOLS: &[&str] = &["grpc", "h1", "h2", "h2c", "http"];

/// Protections that decide nothing about who gets in, besides [`BACKEND_TLS`]. A `*` stands for any ending.
const WITHOUT_ACCESS_CONTROL: &[&str] = &[
    "custom-headers",
    "custom-response-headers",
    "hsts*",
    "limit-connections",
    "limit-req-*",
    "limit-rpm",
    "limit-rps",
    "path-rewrite",
    "rate-limit*",
    "response-set-header",
    "rewrites",
    "router.pathmatcher",
];

const ALLOW_LISTS: &[&str] = &[
    "allow-list",
    "allowlist-source-range",
    "whitelist",
    "whitelist-source-range",
];

/// The starts of those that their controllers apply to all paths of a host.
const HOST_WIDE: &[&str] = &[
    "auth-tls-",
    "client-ca",
    "router.tls.options",
    "server-snippet",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Meaning {
    /// It asks for what happens anyway.
    Off,
    Harmless,
    /// The backend must not get requests in plain text.
    BackendTls,
    Protection,
    HostProtection,
}

/// Whether its controller also obeys the annotation on a Service.
pub fn is_read_on_services(key: &str) -> bool {
    let key = key.to_ascii_lowercase();
    key.starts_with("traefik.ingress.kubernetes.io/service.")
        || ["haproxy.org/", "haproxy.com/", "haproxy-ingress.github.io/"]
            .iter()
            .any(|prefix| key.starts_with(prefix))
}

/// `None`: it is not for an ingress controller.
pub fn meaning(key: &str, value: &str) -> Option<Meaning> {
    let value = value.trim().to_ascii_lowercase();
    let is_false = matches!(value.as_str(), "false" | "off" | "0");
    let has = |item: &str| value.split(',').any(|listed| listed.trim() == item);

    let key = key.to_ascii_lowercase();
    if key == "kubernetes.io/ingress.allow-http" {
        return is_false.then_some(Meaning::Protection);
    }
    let name = PREFIXES
        .iter()
        .find_map(|prefix| key.strip_prefix(prefix))?;

    let is_off = value.is_empty()
        || SWITCHES.contains(&name) && is_false
        || BACKEND_TLS.contains(&name) && (is_false || PLAIN_PROTOCOLS.contains(&value.as_str()))
        || name == "router.pathmatcher" && value == "pathprefix"
        // As on the Ingresses of cert-manager's challenges.
        || ALLOW_LISTS.contains(&name) && has("0.0.0.0/0")
        // Any other entry point is for HTTPS, or may be on a private port.
        || matches!(name, "router.entrypoints" | "frontend-entry-points") && (has("web") || has("http"));
    Some(if is_off {
        Meaning::Off
    } else if BACKEND_TLS.contains(&name) {
        Meaning::BackendTls
    } else if is_harmless(name) {
        Meaning::Harmless
    } else if HOST_WIDE.iter().any(|start| name.starts_with(start)) {
        Meaning::HostProtection
    } else {
        Meaning::Protection
    })
}

/// For the key of a protection. An unknown one may be access control.
pub fn is_access_control(key: &str) -> bool {
    let key = key.to_ascii_lowercase();
    let name = key.split_once('/').map_or("", |(_, name)| name);
    let mut others = WITHOUT_ACCESS_CONTROL.iter().chain(BACKEND_TLS);
    !others.any(|pattern| matches(pattern, name))
}

fn is_harmless(name: &str) -> bool {
    let lines = HARMLESS.lines().filter(|line| !line.starts_with('#'));
    lines
        .flat_map(str::split_whitespace)
        .any(|pattern| matches(pattern, name))
}

fn matches(pattern: &str, name: &str) -> bool {
    match pattern.strip_suffix('*') {
        Some(start) => name.starts_with(start),
        None => name == pattern,
    }
}

#[cfg(test)]
mod tests {
    use super::Meaning::{Harmless, HostProtection, Off, Protection};
    use super::*;

    #[test]
    fn only_known_settings_are_harmless() {
        for (annotation, expected) in [
            ("NGINX/auth-type=basic", Some(Protection)),
            ("NGINX/auth-url=http://sign-in", Some(Protection)),
            ("NGINX/auth-url=", Some(Off)),
            ("NGINX/auth-tls-secret=a/b", Some(HostProtection)),
            ("NGINX/server-snippet=deny all;", Some(HostProtection)),
            ("NGINX/configuration-snippet=deny all;", Some(Protection)),
            ("NGINX/denylist-source-range=0.0.0.0/0", Some(Protection)),
            ("NGINX/whitelist-source-range=10.0.0.0/08", Some(Protection)),
            ("NGINX/whitelist-source-range=0.0.0.0/0,::/0", Some(Off)),
            ("NGINX/ssl-redirect=True", Some(Protection)),
            ("NGINX/ssl-redirect=False", Some(Off)),
            ("NGINX/of-next-year=false", Some(Protection)),
            ("NGINX/proxy-body-size=0", Some(Harmless)),
            ("NGINX/cors-allow-origin=*", Some(Harmless)),
            ("TRAEFIK/router.middlewares=a@file", Some(Protection)),
            ("TRAEFIK/router.entryPoints=websecure", Some(Protection)),
            ("TRAEFIK/router.entrypoints=websecure, web", Some(Off)),
            ("TRAEFIK/router.tls=true", Some(Protection)),
            ("haproxy.org/allow-list=192.0.2.1", Some(Protection)),
            ("haproxy.org/timeout-server=1m", Some(Harmless)),
            (
                "haproxy-ingress.github.io/oauth=oauth2_proxy",
                Some(Protection),
            ),
            ("ingress.kubernetes.io/auth-secret=users", Some(Protection)),
            ("kubernetes.io/ingress.allow-http=false", Some(Protection)),
            ("cert-manager.io/cluster-issuer=a", None),
        ] {
            let annotation = annotation
                .replace("NGINX", "nginx.ingress.kubernetes.io")
                .replace("TRAEFIK", "traefik.ingress.kubernetes.io");
            let (key, value) = annotation.split_once('=').unwrap();
            assert_eq!(meaning(key, value), expected, "{annotation}");
        }
    }
}
