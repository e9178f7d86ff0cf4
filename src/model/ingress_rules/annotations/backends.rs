//! The annotations for the connection to a backend, on Ingresses and on Services.

use super::reader::{NGINX, Reader, TRAEFIK};
use super::values::ValueError::Expected;
use super::values::{Parsed, boolean, bytes, duration, token};
use crate::upstream::{BackendProtocol, BackendTls, Dialect, StickyCookie, UpstreamOptions};
use coracle_object::json_fields::text;
use rustls::pki_types::ServerName;
use serde_json::Value;

/// A sticky cookie's path is empty if each route is to use its own.
///
/// # Annotations: Backends
/// - `backend-protocol`: `HTTP`, `HTTPS`, `GRPC`, `GRPCS`. Without it, other controllers' `secure-backends`, `server-ssl`
///   and `protocol: https` mean `HTTPS`
/// - `proxy-connect-timeout`, `proxy-send-timeout`, `proxy-read-timeout`: Seconds; 0 for the default
/// - `proxy-body-size`: A size such as `8m`; 0 for no limit, which is the default
/// - `proxy-request-buffering`: `on` gives a length to a request's body that has none. It is the default in the class
///   `nginx`
pub fn upstream(reader: &mut Reader, dialect: Dialect) -> UpstreamOptions {
    UpstreamOptions {
        dialect,
        buffers_requests: reader
            .take_or_warn(NGINX, "proxy-request-buffering", boolean)
            .unwrap_or(dialect == Dialect::Nginx),
        protocol: reader
            .nginx("backend-protocol", protocol)
            .or_else(|| reader.foreign_protocol()),
        connect_timeout: reader.nginx("proxy-connect-timeout", duration).flatten(),
        send_timeout: reader.nginx("proxy-send-timeout", duration).flatten(),
        read_timeout: reader.nginx("proxy-read-timeout", duration).flatten(),
        body_bytes_max: reader
            .nginx("proxy-body-size", bytes)
            .filter(|bytes| *bytes > 0),
        sticky: affinity(reader),
        ..UpstreamOptions::default()
    }
}

/// # Annotations: Backends
/// - `proxy-ssl-verify`: `on` verifies the certificate of a backend that speaks TLS. It is the default in the class
///   `traefik`
/// - `proxy-ssl-secret`: A Secret in the Ingress's own namespace. Its `ca.crt` replaces the server's authorities, and its
///   `tls.crt` and `tls.key`, if any, are the ingress's client certificate
/// - `proxy-ssl-name`: The name to verify, without variables. The default is the external name, or `SERVICE.NAMESPACE.svc`
/// - `proxy-ssl-server-name`: `on` sends `proxy-ssl-name` in the handshake. A name that is verified is always sent
pub fn tls(reader: &mut Reader, namespace: &str, dialect: Dialect) -> Option<BackendTls> {
    let verifies_by_default = dialect == Dialect::Traefik;
    let verifies = reader.nginx("proxy-ssl-verify", boolean);
    let secret = reader.secret_name("proxy-ssl-secret", namespace);
    let sends_name = reader.take_or_warn(NGINX, "proxy-ssl-server-name", boolean);
    let server_name = match (verifies.unwrap_or(verifies_by_default), sends_name) {
        (true, _) => reader.nginx("proxy-ssl-name", server_name),
        (_, Some(true)) => reader.take_or_warn(NGINX, "proxy-ssl-name", server_name),
        _ => None,
    };

    if secret.is_some() && verifies.is_none() && !verifies_by_default {
        reader.warn(format!(
            "the backend's certificate is not verified without {NGINX}proxy-ssl-verify=on"
        ));
    }
    let is_set = verifies.is_some() || secret.is_some() || server_name.is_some();
    (is_set || verifies_by_default).then(|| BackendTls::Annotations {
        verifies,
        verifies_by_default,
        secret: secret.map(Into::into),
        server_name,
    })
}

fn server_name(value: &str) -> Parsed<Box<str>> {
    ServerName::try_from(value)
        .map(|_| value.into())
        .map_err(|_| Expected("a host name or an address"))
}

fn protocol(value: &str) -> Parsed<BackendProtocol> {
    match value.to_ascii_lowercase().as_str() {
        "http" => Ok(BackendProtocol::Http),
        "https" => Ok(BackendProtocol::Https),
        "grpc" | "h2c" => Ok(BackendProtocol::Grpc),
        "grpcs" => Ok(BackendProtocol::Grpcs),
        _ => Err(Expected("HTTP, HTTPS, GRPC, GRPCS or h2c")),
    }
}

/// # Annotations: Backends
/// - `affinity`: `cookie`
/// - `session-cookie-name`, `session-cookie-path`, `session-cookie-domain`, `session-cookie-max-age`,
///   `session-cookie-expires`, `session-cookie-samesite`, `session-cookie-secure`: By default, `INGRESSCOOKIE` for the
///   rule's path
fn affinity(reader: &mut Reader) -> Option<StickyCookie> {
    reader.nginx("affinity", |value| {
        (value == "cookie").then_some(()).ok_or(Expected("cookie"))
    })?;

    let expires = reader.nginx("session-cookie-expires", duration);
    Some(StickyCookie {
        name: reader
            .nginx("session-cookie-name", token)
            .unwrap_or_else(|| "INGRESSCOOKIE".into()),
        path: reader
            .nginx("session-cookie-path", cookie_attribute)
            .unwrap_or_default(),
        domain: reader.nginx("session-cookie-domain", cookie_attribute),
        max_age: reader
            .nginx("session-cookie-max-age", duration)
            .or(expires)
            .flatten(),
        same_site: reader.nginx("session-cookie-samesite", same_site),
        is_secure: reader.nginx("session-cookie-secure", boolean) == Some(true),
        is_http_only: true,
    })
}

pub fn cookie_attribute(value: &str) -> Parsed<Box<str>> {
    let is_valid = value
        .bytes()
        .all(|byte| byte.is_ascii_graphic() && byte != b';');
    is_valid
        .then(|| value.into())
        .ok_or(Expected("ASCII text without spaces or semicolons"))
}

fn same_site(value: &str) -> Parsed<&'static str> {
    ["Strict", "Lax", "None"]
        .into_iter()
        .find(|known| known.eq_ignore_ascii_case(value))
        .ok_or(Expected("Strict, Lax or None"))
}

/// Traefik's annotations on a Service. They override the settings of its routes.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ServiceOptions {
    pub protocol: Option<BackendProtocol>,
    pub sticky: Option<StickyCookie>,
    pub transport: Option<Box<str>>,
    /// Why the routes to the Service are closed.
    pub refusal: Option<String>,
    pub warnings: Vec<String>,
}

impl ServiceOptions {
    /// # Annotations: Traefik
    /// - `service.serversscheme`: `http`, `https` or `h2c`. In the class `traefik`, it is `https` by default if the
    ///   Ingress names port 443 or a port whose name begins with `https`.
    /// - `service.serverstransport`: The backend's certificate is verified as this ServersTransport says, unless the
    ///   Ingress has `proxy-ssl-verify`.
    pub fn of(service: &Value) -> ServiceOptions {
        let mut reader = Reader::of_service(service);
        let protocol = reader
            .traefik("service.serversscheme", protocol)
            .or_else(|| reader.foreign_protocol());
        let transport = reader.traefik("service.serverstransport", |name| {
            Ok(Box::<str>::from(name))
        });
        let sticky = service_cookie(&mut reader, text(service, "/metadata/name"));

        let findings = reader.finish(protocol);
        ServiceOptions {
            protocol,
            sticky,
            transport: transport.filter(|name| &**name != "default@internal"),
            refusal: findings.refusal(),
            warnings: findings.warnings,
        }
    }
}

/// # Annotations: Traefik
/// - `service.sticky.cookie`, `service.sticky.cookie.name`, `service.sticky.cookie.path`,
///   `service.sticky.cookie.domain`, `service.sticky.cookie.maxage`, `service.sticky.cookie.samesite`,
///   `service.sticky.cookie.secure`, `service.sticky.cookie.httponly`: A sticky cookie.
fn service_cookie(reader: &mut Reader, service: &str) -> Option<StickyCookie> {
    let has_name = reader.has(TRAEFIK, "service.sticky.cookie.name");
    let is_sticky = reader
        .traefik("service.sticky.cookie", boolean)
        .unwrap_or(has_name);

    is_sticky.then(|| StickyCookie {
        name: reader
            .traefik("service.sticky.cookie.name", token)
            .unwrap_or_else(|| format!("_{service}").into()),
        path: reader
            .traefik("service.sticky.cookie.path", cookie_attribute)
            .unwrap_or_else(|| "/".into()),
        domain: reader.traefik("service.sticky.cookie.domain", cookie_attribute),
        max_age: reader
            .traefik("service.sticky.cookie.maxage", duration)
            .flatten(),
        same_site: reader.traefik("service.sticky.cookie.samesite", same_site),
        is_secure: reader.traefik("service.sticky.cookie.secure", boolean) == Some(true),
        is_http_only: reader.traefik("service.sticky.cookie.httponly", boolean) == Some(true),
    })
}
