//! The annotations that keep clients out: address lists, passwords, sign-in and HTTPS only.

use super::defaults::ALLOW_LISTS;
use super::reader::{NGINX, Reader, TRAEFIK};
use super::values::ValueError::Expected;
use super::values::{Parsed, boolean, header_name, header_value, items, location, template, token};
use crate::guards::{
    Alternatives, BasicAuth, Guards, PasswordSecret, SecretLayout, SignIn, SignInUrl,
};
use crate::route::{HttpsRedirect, Listener, SetHeader};
use crate::template::Template;
use http::uri::Authority;
use http::{HeaderName, HeaderValue, Method};
use ipnet::IpNet;
use serde_json::Value;
use std::net::IpAddr;

/// The prefix of early versions of ingress-nginx and Traefik.
const LEGACY: &str = "ingress.kubernetes.io/";

/// # Annotations: Address lists
/// - `allowlist-source-range`, `whitelist-source-range`: Addresses and networks, separated by commas. Other clients get
///   403.
/// - `denylist-source-range`: These clients get 403, even if the allow list has them or they have valid credentials.
pub fn guards(reader: &mut Reader, namespace: &str, class: &Value) -> Guards {
    let alternatives = alternatives(reader, class);
    let allowed = reader.nginx("allowlist-source-range", networks);
    let former = reader.nginx("whitelist-source-range", networks);
    if allowed.is_some() && former.is_some() && allowed != former {
        reader.reject(
            &format!("{NGINX}whitelist-source-range"),
            &"it differs from allowlist-source-range",
        );
    }

    let allowed = allowed.or(former).unwrap_or_default();
    if alternatives.allow_list && allowed.iter().any(|network| network.prefix_len() == 0) {
        reader.warn(format!("{NGINX}satisfy=any admits everybody without credentials, because the allow list has all addresses"));
    }

    Guards {
        denied: reader
            .nginx("denylist-source-range", networks)
            .unwrap_or_default(),
        allowed,
        password: password(reader, namespace),
        sign_in: sign_in(reader).map(Box::new),
        alternatives,
    }
}

/// # Annotations: Address lists
/// - `satisfy`: `all` (default): a client must pass the allow list, the password and the sign-in. `any`: one of them is
///   enough. It applies to the guards on the same object, so an Ingress does not weaken those of its class.
fn alternatives(reader: &mut Reader, class: &Value) -> Alternatives {
    let says_any = |reader: &mut Reader| {
        let is_any = reader.nginx("satisfy", |value| match value {
            "any" | "all" => Ok(value == "any"),
            _ => Err(Expected("any or all")),
        });
        is_any == Some(true)
    };
    let covers_own = reader.is_inherited("satisfy") == Some(false);
    if !says_any(reader) {
        return Alternatives::default();
    }

    let covers_inherited = says_any(&mut Reader::new(class));
    let mut covers = |name: &str| {
        let (is_covered, owner) = match reader.is_inherited(name) {
            None => return false,
            Some(true) => (covers_inherited, "IngressClass"),
            Some(false) => (covers_own, "Ingress"),
        };
        if !is_covered {
            reader.warn(format!("every client must pass {NGINX}{name} of the {owner}, which does not itself have satisfy=any"));
        }
        is_covered
    };
    let alternatives = Alternatives {
        allow_list: ALLOW_LISTS.into_iter().any(&mut covers),
        password: covers("auth-secret"),
        sign_in: covers("auth-url"),
    };

    // A single check has no alternative.
    if alternatives.count() < 2 {
        return Alternatives::default();
    }
    alternatives
}

pub fn networks(value: &str) -> Parsed<Vec<IpNet>> {
    let network = |item: &str| {
        let (address, length) = item.split_once('/').unzip();
        let address: IpAddr = address.unwrap_or(item).parse().ok()?;
        // Clients' addresses are canonical, so an IPv4-mapped network would never match.
        let address = address.to_canonical();
        match length {
            Some(length) => IpNet::new(address, length.parse().ok()?).ok(),
            None => Some(address.into()),
        }
    };
    let networks: Option<Vec<_>> = items(value).map(network).collect();
    networks
        .filter(|networks| !networks.is_empty())
        .ok_or(Expected(
            "addresses or networks such as 192.0.2.0/24, separated by commas",
        ))
}

/// # Annotations: Passwords
/// - `auth-type`: Must be `basic`.
/// - `auth-secret`: A Secret in the Ingress's own namespace.
/// - `auth-secret-type`: `auth-file` (default): the key `auth` holds an htpasswd file; rename Traefik's key `users`.
///   `auth-map`: each key is a user, and holds a hash.
/// - `auth-realm`: The realm of the browser's prompt.
fn password(reader: &mut Reader, namespace: &str) -> Option<BasicAuth> {
    let has_type = reader.has(NGINX, "auth-type");
    if has_type != reader.has(NGINX, "auth-secret") {
        reader.reject(
            &format!("{NGINX}auth-type"),
            &"a password needs both auth-type and auth-secret",
        );
    } else if !has_type {
        return None;
    }

    reader.nginx("auth-type", |value| {
        (value == "basic").then_some(()).ok_or(Expected("basic"))
    });
    let layout = reader.nginx("auth-secret-type", |value| match value {
        "auth-file" => Ok(SecretLayout::File),
        "auth-map" => Ok(SecretLayout::Map),
        _ => Err(Expected("auth-file or auth-map")),
    });
    let challenge = reader.nginx("auth-realm", |realm| {
        let realm = realm.replace('\\', "\\\\").replace('"', "\\\"");
        header_value(&format!("Basic realm=\"{realm}\""))
    });

    Some(BasicAuth {
        secret: PasswordSecret {
            namespace: namespace.to_owned(),
            name: reader.secret_name("auth-secret", namespace)?,
            layout: layout.unwrap_or(SecretLayout::File),
        },
        challenge: challenge.unwrap_or(HeaderValue::from_static("Basic realm=\"\"")),
    })
}

/// # Annotations: Sign-in by a service
/// - `auth-url`, `auth-method`: The service's URL, and `GET` (default), `HEAD`, `POST` or `PUT`.
/// - `auth-signin`, `auth-signin-redirect-param`: After a 401, the client is redirected to this page, with its URL in
///   this parameter (default `rd`).
/// - `auth-response-headers`: Headers of the service's answer for the backend. The client's own copies are removed,
///   also with underscores.
/// - `auth-always-set-cookie`: The service's cookies reach the client with error responses too.
/// - `auth-request-redirect`: The value of `X-Auth-Request-Redirect`, by default the path and query.
/// - `auth-snippet`: Only lines of the form `proxy_set_header NAME VALUE;`.
fn sign_in(reader: &mut Reader) -> Option<SignIn> {
    if !reader.has(NGINX, "auth-url") {
        return None;
    }

    let method = reader.nginx("auth-method", |value| match value {
        "GET" => Ok(Method::GET),
        "HEAD" => Ok(Method::HEAD),
        "POST" => Ok(Method::POST),
        "PUT" => Ok(Method::PUT),
        _ => Err(Expected("GET, HEAD, POST or PUT")),
    });
    let mut request_headers = reader
        .nginx("auth-snippet", header_directives)
        .unwrap_or_default();
    if let Some(value) = reader.nginx("auth-request-redirect", template) {
        let name = HeaderName::from_static("x-auth-request-redirect");
        request_headers.push(SetHeader { name, value });
    }

    Some(SignIn {
        method: method.unwrap_or_default(),
        request_headers,
        response_headers: reader
            .nginx("auth-response-headers", |list| {
                items(list).map(header_name).collect()
            })
            .unwrap_or_default(),
        page: sign_in_page(reader),
        always_sets_cookies: reader.nginx("auth-always-set-cookie", boolean) == Some(true),
        url: reader.nginx("auth-url", sign_in_url)?,
    })
}

fn sign_in_url(value: &str) -> Parsed<SignInUrl> {
    let invalid = || Expected("an http or https URL whose host is a name, an address or $host");
    let Some((scheme @ ("http" | "https"), rest)) = value.split_once("://") else {
        return Err(invalid());
    };

    let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    let authority: Authority = authority.parse().map_err(|_| invalid())?;
    let has_bad_port = authority.port().is_none() && authority.as_str() != authority.host();
    if has_bad_port || authority.as_str().contains('@') || path.contains(' ') {
        return Err(invalid());
    }

    let host = match authority.host() {
        "$host" | "$http_host" | "$best_http_host" | "$server_name" => None,
        host if host.is_empty() || host.contains('$') => return Err(invalid()),
        host => Some(host.trim_end_matches('.').to_ascii_lowercase()),
    };
    Ok(SignInUrl {
        is_https: scheme == "https",
        host,
        port: authority.port_u16(),
        path_and_query: template(&format!("/{}", path.trim_start_matches('/')))?,
    })
}

/// The page gets the request's URL in a parameter, unless the annotation sets that parameter itself.
fn sign_in_page(reader: &mut Reader) -> Option<Template> {
    let parameter = reader.nginx("auth-signin-redirect-param", token);
    let parameter = format!("{}=", parameter.as_deref().unwrap_or("rd"));
    let mut page = reader.nginx("auth-signin", |value| Ok(value.to_owned()))?;

    if !page
        .split(['?', '&'])
        .any(|pair| pair.starts_with(&parameter))
    {
        let separator = if page.contains('?') { "&" } else { "?" };
        page.extend([
            separator,
            &parameter,
            "$scheme://$http_host$escaped_request_uri",
        ]);
    }
    location(&page)
        .map_err(|error| reader.reject(&format!("{NGINX}auth-signin"), &error))
        .ok()
}

/// The setups of authentik and Authelia have a snippet that only sets headers.
fn header_directives(snippet: &str) -> Parsed<Vec<SetHeader>> {
    let lines = snippet
        .lines()
        .filter(|line| !line.trim_start().starts_with('#'));
    let mut headers = Vec::new();
    for directive in lines.flat_map(|line| line.split(';')) {
        match *directive.split_whitespace().collect::<Vec<_>>() {
            [] => {}
            ["proxy_set_header", name, value] => headers.push(SetHeader {
                name: header_name(name.trim_matches(['"', '\'']))?,
                value: template(value.trim_matches(['"', '\'']))?,
            }),
            _ => {
                return Err(Expected(
                    "only lines of the form `proxy_set_header NAME VALUE;`",
                ));
            }
        }
    }
    Ok(headers)
}

/// The listener to which Traefik's annotations confine the routes.
///
/// # Annotations: Traefik
/// - `router.entrypoints`: With only `websecure` or `https`, HTTP is redirected. With `web` or `http`, both ports serve
///   the Ingress. If a path has one Ingress for each entry point, each serves its own port. Other names alone close the
///   Ingress.
/// - `router.tls`: HTTP is redirected.
/// - `router.tls.certresolver`, `router.tls.domains.0.main`: They imply `router.tls`, but order no certificate.
pub fn listener(reader: &mut Reader) -> Option<Listener> {
    let named = reader.traefik("router.entrypoints", |list| {
        let has =
            |names: [&str; 2]| items(&list.to_ascii_lowercase()).any(|item| names.contains(&item));
        match (has(["web", "http"]), has(["websecure", "https"])) {
            (true, true) => Ok(None),
            (true, false) => Ok(Some(Listener::Http)),
            (false, true) => Ok(Some(Listener::Https)),
            (false, false) => Err(Expected(
                "web or websecure; another entry point may be a private port",
            )),
        }
    });

    let implies_tls = ["router.tls.certresolver", "router.tls.domains.0.main"]
        .iter()
        .any(|name| reader.has(TRAEFIK, name));
    if reader.traefik("router.tls", boolean).unwrap_or(implies_tls) {
        return Some(Listener::Https);
    }
    named.flatten()
}

/// `by_default` is the value of `ssl-redirect` if the Ingress does not set it.
///
/// # Annotations: Redirects
/// - `ssl-redirect`: Redirects HTTP to HTTPS with 308, if an Ingress of the host has `tls`. It is on by default if the
///   class's name contains `nginx`, if it contains `traefik` and the Ingress names no entry point, or if the Ingress
///   has a password or sign-in.
/// - `force-ssl-redirect`: Redirects even without `tls`. With the older prefix `ingress.kubernetes.io/`, both
///   annotations do this.
pub fn https_redirect(reader: &mut Reader, has_tls: bool, by_default: bool) -> HttpsRedirect {
    let requested = reader.nginx("ssl-redirect", boolean);
    let forced = [
        reader.nginx("force-ssl-redirect", boolean),
        reader.take(LEGACY, "force-ssl-redirect", boolean),
        reader.take(LEGACY, "ssl-redirect", boolean),
    ];

    if forced.contains(&Some(true)) {
        return HttpsRedirect::Always;
    }
    if requested == Some(true) && !has_tls {
        reader.warn(format!("{NGINX}ssl-redirect has no effect until an Ingress of this host has `tls`; force-ssl-redirect always redirects"));
    }
    match (requested.unwrap_or(by_default), has_tls) {
        (false, _) => HttpsRedirect::Never,
        (true, false) => HttpsRedirect::WithTls,
        (true, true) => HttpsRedirect::Always,
    }
}
