//! Redirects, guards and rewrites, as a client and a backend see them.

use super::script::{Peer, Script, soon};
use super::{HOST, Ingress, start};
use crate::guards::Users;
use crate::routes::Routes;
use crate::routes::tests::{annotated, ingress, table};
use coracle_ingress_rules::annotations::translate;
use coracle_ingress_rules::guards::{PasswordSecret, SecretLayout};
use coracle_ingress_rules::passwords::Passwords;
use serde_json::Value;
use std::sync::Arc;
use tokio::net::TcpStream;

const PASSWORD: &str = "auth-type=basic auth-secret=users";
/// `me:word`
pub const CREDENTIALS: &str = "authorization: Basic bWU6d29yZA==\r\n";
const SIGN_IN: &str = "auth-url=http://web.n.svc/auth";

/// `annotations` are separated by spaces.
pub fn site(path: &str, service: &str, annotations: &str) -> Value {
    let annotations: Vec<_> = annotations.split_whitespace().collect();
    annotated(
        ingress("", &[&format!("{HOST} {path} Prefix {service}")]),
        &annotations,
    )
}

pub fn publish(server: &Ingress, objects: &[Value]) {
    publish_routes(server, table(objects));
}

pub fn publish_routes(server: &Ingress, mut routes: Routes) {
    let secret = PasswordSecret {
        namespace: "n".into(),
        name: "users".into(),
        layout: SecretLayout::File,
    };
    routes.users.insert(
        secret,
        Users::new(Passwords::parse("me:{PLAIN}word")).unwrap(),
    );
    server.routes.send_replace(Arc::new(routes));
}

pub async fn exchange(server: &Ingress, line: &str, headers: &str) -> String {
    let mut client = Peer(soon(TcpStream::connect(server.http)).await.unwrap());
    client
        .send(&format!(
            "{line} HTTP/1.1\r\nhost: {HOST}\r\nconnection: close\r\n{headers}\r\n"
        ))
        .await;
    client.rest().await
}

/// `parts` are separated by `|`. Those that begin with `!` must be absent.
#[track_caller]
pub fn assert_has(text: &str, parts: &str) {
    for part in parts.split('|') {
        assert_ne!(
            text.contains(part.trim_start_matches('!')),
            part.starts_with('!'),
            "{part} in {text}"
        );
    }
}

#[tokio::test]
#[rustfmt::skip]
async fn guards_combine_as_in_nginx() {
    let server = start().await;
    let inside = "allowlist-source-range=127.0.0.0/8";
    let outside = "allowlist-source-range=192.0.2.1";
    let dead = "auth-url=http://dead.n.svc/";

    for (annotations, headers, expected) in [
        (&[PASSWORD, "auth-realm=a\"b"][..], "", r#"401 Unauthorized|Basic realm="a\"b""#),
        (&[PASSWORD], CREDENTIALS, "200 OK|!authorization"),
        (&[PASSWORD], "authorization: Basic bWU6\r\n", "401 Unauthorized"),
        (&[PASSWORD, "auth-secret=absent"], CREDENTIALS, "503 Service"),
        (&[PASSWORD, inside], "", "401 Unauthorized"),
        (&[PASSWORD, outside], CREDENTIALS, "403 Forbidden"),
        (&[PASSWORD, SIGN_IN], "", "401 Unauthorized"),
        (&[PASSWORD, dead], CREDENTIALS, "500 Internal"),
        (&[inside, "denylist-source-range=127.0.0.1"], "", "403 Forbidden"),
        (&["denylist-source-range=192.0.2.1"], "x-original-url: /forged\r\nx_rewrite_url: /forged\r\n", "200 OK|!forged"),
        (&["satisfy=any", outside], "x-forwarded-for: 192.0.2.1\r\n", "403 Forbidden"),
        (&["satisfy=any", PASSWORD, outside], CREDENTIALS, "200 OK"),
        (&["satisfy=any", PASSWORD, "denylist-source-range=192.0.2.1"], "", "401 Unauthorized"),
        (&["satisfy=any", PASSWORD, outside, "denylist-source-range=127.0.0.1"], CREDENTIALS, "403 Forbidden"),
        (&["satisfy=any", PASSWORD, dead], "", "401 Unauthorized"),
        (&["satisfy=any", inside, dead, "auth-response-headers=user"], "user: forged\r\n", "200 OK|!forged"),
        // The open route answers 200 for any path.
        (&["auth-url=https://$host/oauth2/auth"], "", "500 Internal"),
    ] {
        publish(&server, &[site("/", "web", ""), site("/admin", "web", &annotations.join(" "))]);
        for line in ["GET /admin", "GET /Admin%2fx"] {
            assert_has(&exchange(&server, line, headers).await, expected);
        }
    }
}

#[tokio::test]
#[rustfmt::skip]
async fn satisfy_any_keeps_the_guards_of_the_other_object() {
    let server = start().await;
    let any = "satisfy=any";
    let inside = "allowlist-source-range=127.0.0.0/8";
    let outside = "allowlist-source-range=192.0.2.1";
    let dead = "auth-url=http://dead.n.svc/";

    for (class, own, headers, expected) in [
        (&[outside][..], &[any, PASSWORD][..], CREDENTIALS, "403 Forbidden"),
        (&[inside], &[any, PASSWORD], "", "401 Unauthorized"),
        (&[inside], &[any, PASSWORD, dead], CREDENTIALS, "200 OK"),
        (&[dead], &[any, inside, PASSWORD], CREDENTIALS, "500 Internal"),
        (&[SIGN_IN], &[any, outside, PASSWORD], "", "401 Unauthorized"),
        (&[inside, PASSWORD], &[any], "", "401 Unauthorized"),
        (&[any, inside, PASSWORD], &[], "", "200 OK"),
        (&[any, inside, PASSWORD], &["satisfy=all"], "", "401 Unauthorized"),
        (&[any, inside, dead], &[PASSWORD], "", "401 Unauthorized"),
        (&[any, inside, dead], &[PASSWORD], CREDENTIALS, "200 OK"),
        (&[any, outside, dead], &[PASSWORD], CREDENTIALS, "500 Internal"),
        (&[any, outside], &[any, PASSWORD], CREDENTIALS, "200 OK"),
    ] {
        let [class, own] = [class, own].map(|annotations| site("/", "web", &annotations.join(" ")));
        publish_routes(&server, Routes::new([&translate(&own, &class).routes], &Default::default()));
        assert_has(&exchange(&server, "GET /", headers).await, expected);
    }
}

#[tokio::test]
#[rustfmt::skip]
async fn requests_are_redirected_and_rewritten() {
    let server = start().await;
    for (path, annotations, line, expected) in [
        ("/", "", "GET /a//%7Eb", "GET /a//%7Eb\n"),
        ("/a", "", "GET /b/%2e%2e/a?c", "GET /a?c\n"),
        ("/", SIGN_IN, "GET /a//%7Eb%2fc?", "GET /a/~b%2fc?\n"),
        ("/a(/|$)(.*)", "rewrite-target=/$2", "GET /A/b%3Fc?d", "GET /b%3Fc?d\n"),
        ("/a/(.*)", "rewrite-target=/?page=$1", "GET /a/b&c?d", "GET /?page=b%26c&d\n"),
        ("/a", "rewrite-target=/b?", "GET /a/c?d", "GET /b\n"),
        ("/", "rewrite-target=/", "GET /a", "GET /a\n"),
        ("/a(.*)", "rewrite-target=/static/$1", "GET /a../b", "400 Bad"),
        ("/a/(.*)", "rewrite-target=https://new.test/$1", "GET /a/b?c", "302 Found|Location: https://new.test/b?c\r"),
        ("/a(.*)", "permanent-redirect=/$1 use-regex=true", "GET /a/other.test", "301 Moved|Location: /other.test\r"),
        ("/ui", "app-root=/ui", "GET /", "302 Found|.com/ui\r"),
        ("/", "upstream-vhost=$service_name.test x-forwarded-prefix=/a", "GET /", "\nhost: web.test|prefix: /a"),
        ("/", "force-ssl-redirect=true", "GET /a?b", "308 Permanent|Location: https://shop.example.com/a?b\r"),
        ("/.well-known/acme-challenge/a", "force-ssl-redirect=true", "GET /.well-known/acme-challenge/a", "200 OK"),
        ("/", "enable-cors=true auth-url=http://dead.n.svc", "OPTIONS /", "204 No|Allow-Origin: *"),
        ("/", "enable-cors=true cors-Allow-Origin=https://*.b.test", "GET /", "Allow-Origin: https://a.b.test"),
        ("/", "enable-cors=true cors-Allow-Origin=https://*.test", "GET /", "200 OK|!Allow-Origin"),
    ] {
        publish(&server, &[site(path, "web", annotations)]);
        assert_has(&exchange(&server, line, "origin: https://a.b.test\r\n").await, expected);
    }
}

#[tokio::test]
#[rustfmt::skip]
async fn only_the_challenge_of_a_solver_needs_no_credentials() {
    let server = start().await;
    let expand = |text: &str| text.replace('@', "/.well-known/acme-challenge");
    let refused = "401 Unauthorized";

    for (path, annotations, line, expected) in [
        ("@/token", "", "GET @/token", "200 OK"),
        ("@/token", "auth-url=http://dead.n.svc auth-response-headers=user", "GET @/token", "200 OK|!forged"),
        ("@/token", "rewrite-target=/admin", "GET @/token", "GET @/token\n"),
        ("@/token", "allowlist-source-range=192.0.2.1", "GET @/token", "403 Forbidden"),
        ("@/token", "allowlist-source-range=192.0.2.1 satisfy=any", "GET @/token", "200 OK"),
        ("@/token", "", "POST @/token", refused),
        ("@/token", "", "GET @/other", refused),
        ("@/token", "", "GET @/token/a", refused),
        ("@/token", "", "GET @/token;a", refused),
        ("@/token", "", "GET @/token?page=admin", refused),
        ("@/token", "", "GET @/%74oken", refused),
        ("@/token", "", "GET /admin/..@/token", refused),
        ("@/token", "", "GET @/token/../../../admin", refused),
        ("@/token", "", "GET @/token/..%2fadmin", "400 Bad"),
        ("@/token", "use-regex=true", "GET @/TOKEN", refused),
        ("@/.*", "use-regex=true", "GET @/.*", refused),
        ("@/", "", "GET @/token", refused),
    ] {
        let guards = format!("{PASSWORD} {annotations}");
        publish(&server, &[site("/", "web", PASSWORD), site(&expand(path), "web", &guards)]);
        assert_has(&exchange(&server, &expand(line), "user: forged\r\n").await, &expand(expected));
    }
}

#[tokio::test]
async fn a_canary_has_the_guards_of_its_main_route() {
    let server = start().await;
    for (annotations, expected) in [
        ("canary-weight=100", "n/empty"),
        ("canary-by-cookie=new", "n/empty"),
        ("canary-by-header=new canary-by-cookie=new", "200 OK"),
        (
            "canary-by-header=new canary-by-header-value=never",
            "n/empty",
        ),
        (
            "canary-weight=100 allowlist-source-range=192.0.2.1",
            "200 OK",
        ),
    ] {
        let canary = site("/", "empty", &format!("canary=true {annotations}"));
        publish(&server, &[canary, site("/", "web", PASSWORD)]);

        let headers = "new: never\r\ncookie: a=b; new=always\r\n";
        assert_has(
            &exchange(&server, "GET /", headers).await,
            "401 Unauthorized",
        );
        assert_has(
            &exchange(&server, "GET /", &[headers, CREDENTIALS].concat()).await,
            expected,
        );
    }
}

#[tokio::test]
async fn the_sign_in_service_decides_and_names_the_user() {
    let script = Script::new(&[]).await;
    let guards = "auth-url=https://$host/oauth2/auth auth-signin=https://$host/start auth-response-headers=Remote-User,Groups";
    publish(
        &script.ingress,
        &[
            site("/", "web", guards),
            site("/oauth2(.*)", "web", "rewrite-target=/v1$1"),
        ],
    );

    for (status, expected) in [
        (
            401,
            "302 Found|/start?rd=http://shop.example.com%2F\r|Set-Cookie: b=2",
        ),
        (403, "403 Forbidden|!Set-Cookie"),
        (302, "500 Internal"),
        (202, "204 No|Set-Cookie: a=1|Set-Cookie: b=2"),
    ] {
        let headers = "cookie: session=1\r\nremote_user: forged\r\ngroups: forged\r\nx-original-url: /public\r\n";
        let mut client = script.request("DELETE", headers).await;
        let mut service = script.accept().await;
        assert_has(
            &service.head().await,
            "GET /v1/auth |session=1|X-Original-Method: DELETE|X-Original-URL: http://shop.example.com/\r|!/public",
        );

        let headers = "connection: close\r\ncontent-length: 0\r\nremote-user: me\r\nset-cookie: a=1\r\nset-cookie: b=2";
        service
            .send(&format!("HTTP/1.1 {status} X\r\n{headers}\r\n\r\n"))
            .await;
        if status == 202 {
            let mut backend = script.accept().await;
            assert_has(
                &backend.head().await,
                "DELETE / |Remote-User: me|!forged|!Set-Cookie",
            );
            backend.send(super::script::NO_CONTENT).await;
        }
        assert_has(&client.head().await, expected);
    }
}

#[tokio::test]
async fn a_sign_in_service_can_redirect_the_client_itself() {
    let script = Script::new(&[("auth-url", "http://web.n.svc")]).await;
    let [mut client, mut service] = script.begin("GET", "").await;
    service.send("HTTP/1.1 307 X\r\nlocation: https://login.test/\r\nset-cookie: a=1\r\ncontent-length: 0\r\n\r\n").await;

    assert_has(
        &client.head().await,
        "302 Found|Location: https://login.test/|Set-Cookie: a=1",
    );
}

#[tokio::test]
async fn a_request_counts_until_its_response_has_ended() {
    let script = Script::new(&[("limit-connections", "1")]).await;
    let [mut client, mut backend] = script.begin("GET", "").await;
    backend
        .send("HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\na")
        .await;
    assert_eq!(client.status().await, 200);

    assert_eq!(script.request("GET", "").await.status().await, 503);
}

#[tokio::test]
async fn only_the_class_nginx_gets_hsts_by_default() {
    let script = Script::of(&Value::Null, &["127.0.0.1/32"]).await;
    for (class, annotations, scheme, expected) in [
        (
            "nginx",
            "",
            "https",
            "Strict-Transport-Security: max-age=31536000",
        ),
        ("nginx", "", "http", "!Strict-Transport"),
        ("nginx", "hsts=false", "https", "!Strict-Transport"),
        ("coracle", "", "https", "!Strict-Transport"),
    ] {
        let mut object = site("/", "absent", annotations);
        object["spec"]["ingressClassName"] = class.into();
        object["spec"]["tls"] = serde_json::json!([{}]);
        publish(&script.ingress, &[object]);

        let headers = format!("x-forwarded-proto: {scheme}\r\n");
        assert_has(
            &exchange(&script.ingress, "GET /", &headers).await,
            expected,
        );
    }
}
