//! Lets the server answer reads from its cache, without asking the leader.
//! <https://kubernetes.io/docs/reference/using-api/api-concepts/#semantics-for-get-and-list>

use super::{ClientError, Transport};
use axum::body::Body;
use futures::future::BoxFuture;
use http::{Method, Request, Response, Uri};
use std::sync::Arc;

/// Adds `resourceVersion=0` to reads that specify no version.
pub struct CachedReads(pub Arc<dyn Transport>);

impl Transport for CachedReads {
    fn call(
        &self,
        mut request: Request<Body>,
    ) -> BoxFuture<'static, Result<Response<Body>, ClientError>> {
        if request.method() == Method::GET
            && let Some(uri) = with_any_version(request.uri())
        {
            *request.uri_mut() = uri;
        }
        self.0.call(request)
    }
}

/// The URI with `resourceVersion=0`; `None` if it specifies a version or is the next page of a list.
fn with_any_version(uri: &Uri) -> Option<Uri> {
    let query = uri.query().unwrap_or_default();
    let says = |(key, _): (std::borrow::Cow<'_, str>, _)| {
        matches!(&*key, "resourceVersion" | "continue" | "watch")
    };
    if form_urlencoded::parse(query.as_bytes()).any(says) {
        return None;
    }
    let separator = if query.is_empty() { "" } else { "&" };
    let path = format!("{}?{query}{separator}resourceVersion=0", uri.path());
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(path.parse().ok()?);
    Uri::from_parts(parts).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_reads_without_version_are_changed() {
        for (uri, expected) in [
            ("/api/v1/pods", Some("/api/v1/pods?resourceVersion=0")),
            (
                "/api/v1/pods?limit=5",
                Some("/api/v1/pods?limit=5&resourceVersion=0"),
            ),
            ("/api/v1/pods?resourceVersion=7", None),
            ("/api/v1/pods?watch=1", None),
            ("/api/v1/pods?limit=5&continue=x", None),
        ] {
            let changed = with_any_version(&uri.parse().unwrap());
            let changed = changed.map(|uri| uri.to_string());
            assert_eq!(changed.as_deref(), expected, "{uri}");
        }
    }
}
