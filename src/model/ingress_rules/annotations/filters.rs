//! The annotations that redirect, change or divide requests.

use super::reader::{NGINX, Reader, TRAEFIK};
use super::values::ValueError::Expected;
use super::values::{
    Parsed, boolean, header_name, header_value, is_absolute_url, items, location, number, template,
    token,
};
use crate::pattern::compile;
use crate::route::{Canary, Cors, Policy, Redirect, Rewrite, SetHeader};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};

/// The defaults of ingress-nginx.
const CORS_METHODS: &str = "GET, PUT, POST, DELETE, PATCH, OPTIONS";
const CORS_HEADERS: &str = "DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,Range,Authorization";
const CORS_SECONDS: u32 = 1_728_000;

/// A policy without protections. `target` is the value of `rewrite-target`.
///
/// # Annotations: Redirects
/// - `app-root`: Redirects the host's `/` to this path, with 302.
///
/// # Annotations: Patterns and rewrites
/// - `rewrite-target`: Implies `use-regex`, and replaces the **whole** path: with the path `/app/(.*)`, write `/$1`.
///   The query is kept unless the target ends with `?`. A URL redirects with 302.
/// - `x-forwarded-prefix`, `upstream-vhost`: Set `X-Forwarded-Prefix` and `Host` for the backend.
pub fn policy(reader: &mut Reader, target: Option<&str>) -> Policy {
    let app_root = reader.nginx("app-root", |path| match path {
        "/" => Ok(None),
        _ if path.starts_with('/') => template(&format!("$scheme://$http_host{path}")).map(Some),
        _ => Err(Expected("an absolute path")),
    });
    let mut policy = Policy {
        app_root: app_root.flatten(),
        redirect: redirect(reader, "temporal-redirect", StatusCode::FOUND)
            .or_else(|| redirect(reader, "permanent-redirect", StatusCode::MOVED_PERMANENTLY)),
        logs_requests: logs_requests(reader),
        cors: cors(reader),
        canary: canary(reader),
        ..Policy::default()
    };

    for (annotation, name) in [
        ("upstream-vhost", "host"),
        ("x-forwarded-prefix", "x-forwarded-prefix"),
    ] {
        let name = HeaderName::from_static(name);
        let value = reader.nginx(annotation, template);
        policy
            .headers
            .extend(value.map(|value| SetHeader { name, value }));
    }
    if let Some(Err(error)) = target.map(|target| add_rewrite(&mut policy, target)) {
        reader.reject(&format!("{NGINX}rewrite-target"), &error);
    }
    policy
}

/// # Annotations: Access log
/// - `enable-access-log`: With `true`, each request adds a line to the access log.
///
/// # Annotations: Traefik
/// - `router.observability.accesslogs`: The same as `enable-access-log`.
pub fn logs_requests(reader: &mut Reader) -> bool {
    let nginx = reader.take_or_warn(NGINX, "enable-access-log", boolean);
    let traefik = reader.take_or_warn(TRAEFIK, "router.observability.accesslogs", boolean);
    traefik.or(nginx) == Some(true)
}

/// # Annotations: Redirects
/// - `permanent-redirect`, `permanent-redirect-code`: Redirects every request to this URL, by default with 301.
/// - `temporal-redirect`, `temporal-redirect-code`: The same, by default with 302.
fn redirect(reader: &mut Reader, name: &str, default: StatusCode) -> Option<Redirect> {
    let location = reader.nginx(name, location)?;
    let status = reader.nginx(&format!("{name}-code"), |value| {
        value
            .parse()
            .ok()
            .filter(StatusCode::is_redirection)
            .ok_or(Expected("the status code of a redirect"))
    });
    Some(Redirect {
        status: status.unwrap_or(default),
        location,
    })
}

/// As in nginx, a URL redirects, and a final `?` drops the request's query.
fn add_rewrite(policy: &mut Policy, target: &str) -> Parsed<()> {
    if target.contains([' ', '#']) {
        return Err(Expected("a path or URL without spaces or a fragment"));
    }

    let keeps_query = !target.ends_with('?');
    let target = target.trim_end_matches('?');
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    if is_absolute_url(target) {
        let rest = match query {
            _ if !keeps_query => "",
            "" => "$is_args$args",
            _ => "&$args",
        };
        let location = template(&format!("{target}{rest}"))?;
        policy.redirect.get_or_insert(Redirect {
            status: StatusCode::FOUND,
            location,
        });
    } else {
        policy.rewrite = Some(Rewrite {
            path: template(path)?,
            query: template(query)?,
            keeps_query,
        });
    }
    Ok(())
}

/// # Annotations: CORS
/// - `enable-cors`: With `true`, adds CORS headers for allowed origins, and answers their `OPTIONS` requests with 204,
///   without credentials.
/// - `cors-allow-origin`: Origins, separated by commas. The default is `*`.
/// - `cors-allow-methods`, `cors-allow-headers`, `cors-expose-headers`, `cors-allow-credentials`, `cors-max-age`: They
///   have the defaults of ingress-nginx.
fn cors(reader: &mut Reader) -> Option<Cors> {
    if !reader.nginx("enable-cors", boolean)? {
        return None;
    }

    let mut headers = HeaderMap::new();
    for (annotation, name, default) in [
        (
            "cors-allow-methods",
            header::ACCESS_CONTROL_ALLOW_METHODS,
            Some(CORS_METHODS),
        ),
        (
            "cors-allow-headers",
            header::ACCESS_CONTROL_ALLOW_HEADERS,
            Some(CORS_HEADERS),
        ),
        (
            "cors-expose-headers",
            header::ACCESS_CONTROL_EXPOSE_HEADERS,
            None,
        ),
    ] {
        if let Some(value) = reader
            .nginx(annotation, header_value)
            .or(default.map(HeaderValue::from_static))
        {
            headers.insert(name, value);
        }
    }
    let seconds = reader.nginx("cors-max-age", number).unwrap_or(CORS_SECONDS);
    headers.insert(header::ACCESS_CONTROL_MAX_AGE, seconds.into());
    if reader.nginx("cors-allow-credentials", boolean) != Some(false) {
        headers.insert(
            header::ACCESS_CONTROL_ALLOW_CREDENTIALS,
            HeaderValue::from_static("true"),
        );
    }

    let origins = if reader.has(NGINX, "cors-allow-origin") {
        reader.nginx("cors-allow-origin", origins)?
    } else {
        None
    };
    Some(Cors { origins, headers })
}

fn origins(list: &str) -> Parsed<Option<Vec<String>>> {
    if items(list).any(|origin| origin == "*") {
        return Ok(None);
    }
    if !items(list).all(|origin| origin.contains("://") || origin == "null") {
        return Err(Expected(
            "* or origins such as https://example.com, separated by commas",
        ));
    }
    Ok(Some(
        items(list)
            .map(|origin| origin.trim_end_matches('/').to_ascii_lowercase())
            .collect(),
    ))
}

/// # Annotations: Canaries
/// - `canary`: With `true`, the Ingress is a canary. The following rules apply in this order.
/// - `canary-by-header`, `canary-by-header-value`, `canary-by-header-pattern`: The canary gets a request if the header
///   has that value or matches that pattern. Without these, `always` and `never` decide.
/// - `canary-by-cookie`: The canary gets a request if the cookie is `always`. With `never`, it does not.
/// - `canary-weight`, `canary-weight-total`: The canary gets a request if chance picks it, by default out of 100. A
///   sticky cookie does not keep a client on one side.
fn canary(reader: &mut Reader) -> Option<Canary> {
    reader.nginx("canary", boolean)?.then(|| Canary {
        header: reader.nginx("canary-by-header", header_name),
        header_pattern: reader
            .nginx("canary-by-header-value", |value| {
                Ok(compile(&format!("^{}$", regex::escape(value)))?)
            })
            .or_else(|| reader.nginx("canary-by-header-pattern", |pattern| Ok(compile(pattern)?))),
        cookie: reader.nginx("canary-by-cookie", token),
        weight: reader.nginx("canary-weight", number).unwrap_or(0),
        weight_total: reader
            .nginx("canary-weight-total", number)
            .unwrap_or(0)
            .max(100),
    })
}
