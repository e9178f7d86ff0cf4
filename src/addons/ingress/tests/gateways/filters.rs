//! Filters, weights, timeouts and guards, through real sockets.

use super::{GATEWAY, cluster, routes};
use crate::tests::guards::{CREDENTIALS, assert_has, exchange, publish_routes, site};
use crate::tests::{Ingress, endpoint, serve, service};
use coracle_ingress_rules::gateway::Cluster;
use coracle_network::catalog::{ServiceEndpoints, View};
use serde_json::{Value, json};
use std::sync::Arc;
use tokio::net::TcpListener;

fn publish(server: &Ingress, rule: &str) {
    let cluster: Cluster = cluster(&format!(
        "{GATEWAY}\nHTTPRoute n/site rules: [{{matches: [{{path: {{value: /a}}}}], {rule}}}]"
    ));
    server.routes.send_replace(Arc::new(routes(&cluster, &[])));
}

#[tokio::test]
#[rustfmt::skip]
async fn filters_change_requests_and_responses() {
    let server = serve(&Value::Null, View::new([service("web", &[endpoint().await])]), &[]).await;
    let headers = "{type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: A, value: new}], add: [{name: B, value: more}], remove: [C]}}";
    let response = "{type: ResponseHeaderModifier, responseHeaderModifier: {set: [{name: Frame, value: deny}]}}";
    let framing = "{type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: Content-Length, value: '0'}]}}";
    let rewrite = "{type: URLRewrite, urlRewrite: {hostname: inner, path: {replacePrefixMatch: /b/}}}";
    let redirect = |fields: &str| format!("{{type: RequestRedirect, requestRedirect: {{{fields}}}}}");
    let cors = "{type: CORS, cors: {allowOrigins: ['https://*.b:443'], allowMethods: ['*'], allowCredentials: true}}";
    let preflight = |origin: &str| format!("origin: {origin}\r\naccess-control-request-method: PUT\r\n");

    for (filter, line, sent, expected) in [
        (headers, "GET /a", "a: old\r\nb: old\r\nc: old\r\n", "a: new|!a: old|b: old|b: more|!c: old"),
        (response, "GET /a", "", "200 OK|Frame: deny"),
        (framing, "GET /a", "", "403 Forbidden"),
        (rewrite, "GET /a/x%2Fy?q=1", "", "GET /b/x%2Fy?q=1|host: inner"),
        (rewrite, "GET /a/..%2Fx", "", "400 Bad"),
        (&redirect("scheme: https, statusCode: 301"), "GET /a?q", "", "301 Moved|Location: https://shop.example.com/a?q\r"),
        (&redirect("hostname: b, port: 8080, path: {replaceFullPath: /c}"), "GET /a/x", "", "302 Found|Location: http://b:8080/c\r"),
        (cors, "OPTIONS /a", &preflight("https://x.y.b"), "204 No|Allow-Origin: https://x.y.b|Allow-Methods: PUT|Allow-Credentials: true"),
        (cors, "OPTIONS /a", &preflight("https://evil.org/.b"), "204 No|!Access-Control"),
        (cors, "OPTIONS /a", "origin: https://x.b\r\n", "200 OK|OPTIONS /a|Allow-Origin: https://x.b|Vary: Origin"),
    ] {
        publish(&server, &format!("to: web, filters: [{filter}]"));
        assert_has(&exchange(&server, line, sent).await, expected);
    }
}

#[tokio::test]
async fn backends_share_requests_by_weight() {
    let server = serve(
        &Value::Null,
        View::new([service("web", &[endpoint().await])]),
        &[],
    )
    .await;
    publish(
        &server,
        "backendRefs: [{name: other, port: 80, weight: 0}, {name: web, port: 80, weight: 3}, {name: gone, port: 80}]",
    );

    let mut served = 0;
    for _ in 0..400 {
        let answer = exchange(&server, "GET /a", "").await;
        let is_served = answer.starts_with("HTTP/1.1 200");
        assert!(is_served || answer.starts_with("HTTP/1.1 500"), "{answer}");
        served += usize::from(is_served);
    }
    // Seven standard deviations.
    assert!((240..=360).contains(&served), "{served}");
}

#[tokio::test]
async fn a_timeout_ends_the_wait_for_a_backend() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let view = View::new([service("web", &[silent.local_addr().unwrap()])]);
    let server = serve(&Value::Null, view, &[]).await;

    publish(
        &server,
        "to: web, timeouts: {request: 0s, backendRequest: 50ms}",
    );
    assert_has(&exchange(&server, "GET /a", "").await, "504 Gateway|50ms");
}

#[tokio::test]
async fn an_external_name_does_not_replace_a_grant() {
    let alias = json!({"metadata": {"namespace": "n", "name": "other"},
        "spec": {"type": "ExternalName", "externalName": "web.far.svc.cluster.local"}});
    let far =
        json!({"metadata": {"namespace": "far", "name": "web"}, "spec": {"ports": [{"port": 80}]}});
    let slices = service("web", &[endpoint().await]).slices.clone();
    let view = View::new([far, alias].map(|service| {
        Arc::new(ServiceEndpoints {
            service: Arc::new(serde_json::from_value(service).unwrap()),
            slices: slices.clone(),
        })
    }));
    let server = serve(&Value::Null, view, &[]).await;

    publish(&server, "to: other");
    assert_has(
        &exchange(&server, "GET /a", "").await,
        "502 Bad|ReferenceGrant",
    );
}

#[tokio::test]
async fn a_request_passes_the_guards_of_both_an_ingress_and_a_route() {
    let server = serve(
        &Value::Null,
        View::new([service("web", &[endpoint().await])]),
        &[],
    )
    .await;
    let ingress = [site("/", "web", "auth-type=basic auth-secret=users")];
    let password = "NGINX/auth-type: basic, NGINX/auth-secret: users, NGINX/auth-realm: other";
    for (guards, credentials, expected) in [
        (
            "NGINX/allowlist-source-range: 127.0.0.1",
            CREDENTIALS,
            "200 OK|!authorization",
        ),
        ("NGINX/allowlist-source-range: 127.0.0.1", "", "401 Un"),
        (
            "NGINX/allowlist-source-range: 192.0.2.1",
            CREDENTIALS,
            "403 Forbidden",
        ),
        (password, CREDENTIALS, "200 OK|!authorization"),
    ] {
        let route = format!(
            "HTTPRoute n/site hostnames: [shop.example.com], rules: [{{to: web}}] @ {guards}"
        );
        publish_routes(
            &server,
            routes(&cluster(&format!("{GATEWAY}\n{route}")), &ingress),
        );
        assert_has(&exchange(&server, "GET /", credentials).await, expected);
    }
}
