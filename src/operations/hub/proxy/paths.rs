//! Keeps requests and redirects below the path of one site.

use coracle_hub_api::site::prefix;
use coracle_object::url::unescape;
use http::uri::PathAndQuery;
use http::{HeaderValue, Uri};

/// Whether a path stays below a prefix, however a client or a server normalises it.
pub(super) fn stays_inside(path: &str) -> bool {
    let Some(decoded) = unescape(path, false) else {
        return false;
    };

    // Browsers read a backslash as a slash.
    let mut segments = decoded.split(|byte| matches!(byte, b'/' | b'\\'));
    path.starts_with('/')
        && !path.starts_with("//")
        && !segments.any(|segment| matches!(segment, b"." | b".."))
}

/// The URI that the site gets.
pub(super) fn at_site(site: &str, uri: &Uri) -> Option<Uri> {
    let path = match uri.path().strip_prefix(&prefix(site))? {
        "" => "/",
        path => path,
    };
    if !stays_inside(path) {
        return None;
    }

    match uri.query() {
        Some(query) => format!("{path}?{query}").parse().ok(),
        None => path.parse().ok(),
    }
}

/// The `Location` that the client gets. Clients follow it with their credentials for the hub.
pub(super) fn redirect(site: &str, location: &HeaderValue) -> Option<HeaderValue> {
    let location: PathAndQuery = location
        .to_str()
        .ok()
        .filter(|text| text.starts_with('/'))?
        .parse()
        .ok()?;
    if !stays_inside(location.path()) {
        return None;
    }
    format!("{}{location}", prefix(site)).parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn the_site_gets_the_rest_of_the_path() {
        for (rest, expected) in [
            ("", Some("/")),
            (
                "/api/v1/pods?watch=1&a=../b",
                Some("/api/v1/pods?watch=1&a=../b"),
            ),
            ("/api/v1/events/a%3Ab..c", Some("/api/v1/events/a%3Ab..c")),
            ("x/api", None),
            ("//other/api", None),
            ("/../../b/proxy/api", None),
            ("/api/%2e%2E", None),
            ("/api/a%2f..%2fb", None),
            ("/api/a%5c..%5cb", None),
            ("/api/%zz", None),
        ] {
            let uri = format!("{}{rest}", prefix("a")).parse().unwrap();
            assert_eq!(
                at_site("a", &uri).map(|uri| uri.to_string()).as_deref(),
                expected,
                "{rest}"
            );
        }
    }

    /// The path that a browser would ask for.
    fn normalized(location: &str) -> String {
        let path = location.split(['?', '#']).next().unwrap();
        let path = path
            .replace('\t', "")
            .replace('\\', "/")
            .replace("%2e", ".");

        let mut segments = Vec::new();
        for segment in path.split('/') {
            if segment == ".." {
                segments.pop();
            } else {
                segments.push(segment);
            }
        }
        segments.join("/")
    }

    proptest! {
        #[test]
        fn no_redirect_leaves_the_site(location in r"/?(/|/|\.|\.\.|%2e|\\|\t|\?|#|a|https:){0,6}") {
            if let Some(passed) = redirect("a", &location.parse().unwrap()) {
                prop_assert!(normalized(passed.to_str().unwrap()).starts_with(&(prefix("a") + "/")));
            }
        }
    }
}
