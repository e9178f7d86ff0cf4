//! Adds the headers of cross-origin resource sharing. Pure.

use coracle_ingress_rules::route::Cors;
use http::{HeaderMap, HeaderValue, header};

/// The value of `Access-Control-Allow-Origin`, if the request's origin is allowed.
pub fn allowed_origin(cors: &Cors, request: &HeaderMap) -> Option<HeaderValue> {
    let Some(origins) = &cors.origins else {
        return Some(HeaderValue::from_static("*"));
    };

    let value = request.get(header::ORIGIN)?;
    let origin = value.to_str().ok()?.to_ascii_lowercase();
    origins
        .iter()
        .any(|allowed| matches(allowed, &origin))
        .then(|| value.clone())
}

fn matches(allowed: &str, origin: &str) -> bool {
    let Some((start, end)) = allowed.split_once('*') else {
        return allowed == origin;
    };
    let label = origin
        .strip_prefix(start)
        .and_then(|rest| rest.strip_suffix(end));
    label.is_some_and(|label| {
        !label.is_empty()
            && label
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    })
}

pub fn add_headers(cors: &Cors, origin: Option<HeaderValue>, response: &mut HeaderMap) {
    if cors.origins.is_some() {
        response.append(header::VARY, HeaderValue::from_static("Origin"));
    }
    if let Some(origin) = origin {
        response.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        response.extend(cors.headers.clone());
    }
}
