//! Which clients get compressed lists.

use super::{EchoKubelet, admin, server};
use crate::Settings;
use crate::server::audit::Source;
use axum::body::Body;
use flate2::read::GzDecoder;
use http::{Request, header};
use serde_json::{Value, json};
use std::net::IpAddr;
use std::sync::Arc;

const LARGE: &str = "/api/v1/namespaces/default/secrets";
const SMALL: &str = "/api/v1/namespaces/default/services";

#[tokio::test]
async fn only_large_lists_that_leave_the_lan_are_compressed() {
    let server = server().await;
    let secret = json!({"metadata": {"name": "a"}, "data": {"a": "QUJD".repeat(40_000)}});
    let (code, created) = (server.as_user(Some(admin()), &format!("POST {LARGE}"), secret)).await;
    assert_eq!(code, 201, "{created}");
    let settings = Settings {
        is_on_lan: |address| address == IpAddr::from([192, 0, 2, 8]),
        ..Settings::default()
    };
    let api = server.second_api(Arc::new(EchoKubelet), settings);
    api.set_address([192, 0, 2, 7].into());

    let routed = Some("198.51.100.1");
    for (path, accepted, source, expected) in [
        (LARGE, "gzip", routed, true),
        (LARGE, "br, GZip;q=0.5", routed, true),
        (LARGE, "gzip; q=0", routed, false),
        (LARGE, "identity", routed, false),
        (SMALL, "gzip", routed, false),
        (LARGE, "gzip", Some("127.0.0.1"), false),
        (LARGE, "gzip", Some("192.0.2.7"), false),
        (LARGE, "gzip", Some("192.0.2.8"), false),
        // Requests through the mesh or a hub have no address.
        (LARGE, "gzip", None, true),
    ] {
        let mut request = Request::get(path).header(header::ACCEPT_ENCODING, accepted);
        if let Some(source) = source {
            request = request.extension(Source(source.parse().unwrap()));
        }
        let request = request.body(Body::empty()).unwrap();
        let response = api.handle(Some(admin()), request).await;
        let is_compressed = response.headers().contains_key(header::CONTENT_ENCODING);
        assert_eq!(is_compressed, expected, "{path} {accepted} {source:?}");

        if is_compressed {
            let sent = axum::body::to_bytes(response.into_body(), usize::MAX).await;
            let list: Value = serde_json::from_reader(GzDecoder::new(&*sent.unwrap())).unwrap();
            assert_eq!(list["items"][0]["data"], created["data"]);
        }
    }
}
