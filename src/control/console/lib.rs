//! The console: web pages at `/console/` that use the Kubernetes API like any other client.
//!
//! Answers requests for the files in `pages/`, which hold nobody's data, so anybody may read them. They are compressed
//! when the binary is built.

use axum::body::Body;
use flate2::read::GzDecoder;
use http::header::{self, HeaderMap, HeaderName};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use std::collections::BTreeMap;
use std::io::Read;
use std::sync::LazyLock;

struct Pages {
    /// Changes with every file. The first page names it in the paths of the others, which browsers can therefore keep.
    version: &'static str,
    files: &'static [File],
}

struct File {
    name: &'static str,
    gzip: &'static [u8],
}

const PAGES: Pages = include!(concat!(env!("OUT_DIR"), "/pages.rs"));

/// The pages load nothing from elsewhere, run only their own scripts, and no other site can frame them.
const SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
     base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'";

/// Headers of every answer.
const HEADERS: &[(HeaderName, &str)] = &[
    (header::CONTENT_SECURITY_POLICY, SECURITY_POLICY),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::REFERRER_POLICY, "no-referrer"),
    (header::VARY, "accept-encoding"),
];

/// Whether a path belongs to the console.
pub fn serves(path: &str) -> bool {
    path == "/console" || path.starts_with("/console/")
}

/// Answers a request whose path belongs to the console.
pub fn respond<B>(request: &Request<B>) -> Response<Body> {
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        return answer(StatusCode::METHOD_NOT_ALLOWED, Body::empty());
    }
    let Some(rest) = request.uri().path().strip_prefix("/console/") else {
        let mut response = answer(StatusCode::PERMANENT_REDIRECT, Body::empty());
        let location = HeaderValue::from_static("/console/");
        response.headers_mut().insert(header::LOCATION, location);
        return response;
    };
    // During an upgrade, the first page may come from a node with another version. Its successor's files fit too.
    let (version, name) = rest.split_once('/').unwrap_or(("", rest));
    let name = if rest.is_empty() { "index.html" } else { name };
    let caching = if version == PAGES.version {
        "max-age=31536000, immutable"
    } else {
        "no-cache"
    };
    let Some(file) = PAGES.files.iter().find(|file| file.name == name) else {
        return answer(StatusCode::NOT_FOUND, Body::from("there is no such page\n"));
    };
    let mut response = send(file, request.headers());
    let caching = HeaderValue::from_static(caching);
    response
        .headers_mut()
        .insert(header::CACHE_CONTROL, caching);
    response
}

/// The uncompressed files by name, for the rare clients without gzip. Shared, so that answers which anonymous clients
/// leave unread hold no memory.
static PLAIN: LazyLock<BTreeMap<&str, Vec<u8>>> = LazyLock::new(|| {
    let plain = |file: &File| {
        let mut content = Vec::new();
        GzDecoder::new(file.gzip).read_to_end(&mut content).ok()?;
        Some((file.name, content))
    };
    PAGES.files.iter().filter_map(plain).collect()
});

fn send(file: &File, request: &HeaderMap) -> Response<Body> {
    let accepted = request.get(header::ACCEPT_ENCODING);
    let accepts_gzip = accepted.is_some_and(|value| {
        let value = value.to_str().unwrap_or_default();
        value.split(',').any(|encoding| encoding.trim() == "gzip")
    });
    let mut response = if accepts_gzip {
        answer(StatusCode::OK, Body::from(file.gzip))
    } else {
        match PLAIN.get(file.name) {
            Some(content) => answer(StatusCode::OK, Body::from(content.as_slice())),
            None => return answer(StatusCode::INTERNAL_SERVER_ERROR, Body::empty()),
        }
    };
    let headers = response.headers_mut();
    let media = HeaderValue::from_static(media_type(file.name));
    headers.insert(header::CONTENT_TYPE, media);
    if accepts_gzip {
        let gzip = HeaderValue::from_static("gzip");
        headers.insert(header::CONTENT_ENCODING, gzip);
    }
    response
}

fn answer(status: StatusCode, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    for (name, value) in HEADERS {
        let value = HeaderValue::from_static(value);
        response.headers_mut().insert(name.clone(), value);
    }
    response
}

fn media_type(name: &str) -> &'static str {
    match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "application/octet-stream",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn get(path: &str, encoding: &str) -> Response<Body> {
        let request = Request::get(path).header(header::ACCEPT_ENCODING, encoding);
        respond(&request.body(()).unwrap())
    }

    #[test]
    fn files_are_found_and_kept_by_their_version() {
        let version = PAGES.version;
        for (path, status, caching) in [
            ("/console".to_owned(), 308, ""),
            ("/console/".to_owned(), 200, "no-cache"),
            (
                format!("/console/{version}/app.js"),
                200,
                "max-age=31536000, immutable",
            ),
            ("/console/0/app.js".to_owned(), 200, "no-cache"),
            ("/console/app.js".to_owned(), 200, "no-cache"),
            ("/console/../app.js".to_owned(), 200, "no-cache"),
            ("/console/0/0/app.js".to_owned(), 404, ""),
            ("/console//".to_owned(), 404, ""),
        ] {
            let response = get(&path, "br, gzip");
            assert_eq!(response.status(), status, "{path}");
            let header = |name| {
                let value = response.headers().get(name);
                value.map_or("", |value| value.to_str().unwrap())
            };
            assert_eq!(header(header::CACHE_CONTROL), caching, "{path}");
            let policy = header(header::CONTENT_SECURITY_POLICY);
            assert_eq!(policy, SECURITY_POLICY, "{path}");
        }
        let encoding = |accepted| {
            let page = get("/console/", accepted);
            page.headers().get(header::CONTENT_ENCODING).cloned()
        };
        assert_eq!(encoding("br, gzip").unwrap(), "gzip");
        assert_eq!(encoding("identity"), None);
    }

    #[test]
    fn the_pages_are_small_and_never_parse_html() {
        /// The bytes that a phone has to load over a bad link.
        const BYTES_MAX: usize = 150 << 10;
        let sum: usize = PAGES.files.iter().map(|file| file.gzip.len()).sum();
        assert!(sum < BYTES_MAX, "{sum} bytes");
        for file in PAGES.files {
            let mut text = String::new();
            GzDecoder::new(file.gzip).read_to_string(&mut text).unwrap();
            for way in [
                "innerHTML",
                "outerHTML",
                "insertAdjacentHTML",
                "document.write",
                "DOMParser",
                "eval(",
            ] {
                assert!(!text.contains(way), "{} has {way}", file.name);
            }
        }
    }
}
