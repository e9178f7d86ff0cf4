//! Verification of backends' certificates, and client certificates.

use super::guards::assert_has;
use super::script::{NO_CONTENT, ingress_object, skip};
use super::{Ingress, ask, request, serve, service};
use crate::backend_tls::SettingsCheck;
use crate::routes::Routes;
use crate::routes::tests::annotated;
use axum::body::Body;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use coracle_client::{ClientError, Transport};
use coracle_ingress_rules::annotations::{ServiceOptions, translate};
use coracle_network::catalog::View;
use coracle_node_health::path_checks::Check;
use futures::future::BoxFuture;
use http::{Request, Response};
use parking_lot::Mutex;
use rustls::server::WebPkiClientVerifier;
use rustls::sign::SingleCertAndKey;
use serde_json::{Value, json};
use std::sync::Arc;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

/// Serves objects by the last segment of their paths.
#[derive(Clone, Default)]
pub struct FakeApi(Arc<Mutex<Value>>);

impl Transport for FakeApi {
    fn call(
        &self,
        request: Request<Body>,
    ) -> BoxFuture<'static, Result<Response<Body>, ClientError>> {
        let name = request.uri().path().rsplit('/').next().unwrap();
        let response = match self.0.lock().get(name) {
            Some(object) => Response::builder().body(Body::from(object.to_string())),
            None => Response::builder().status(404).body(Body::empty()),
        };
        Box::pin(std::future::ready(Ok(response.unwrap())))
    }
}

fn self_signed() -> Value {
    let generated =
        rcgen::generate_simple_self_signed(["web.n.svc".to_owned(), "inner.test".to_owned()])
            .unwrap();
    let certificate = STANDARD.encode(generated.cert.pem());
    json!({"data": {"ca.crt": certificate, "tls.crt": certificate, "tls.key": STANDARD.encode(generated.signing_key.serialize_pem())}})
}

/// Its backend answers 202 to a client with a certificate, and 204 to others.
async fn start() -> Ingress {
    let secret = self_signed();
    let key = coracle_ingress_rules::tls_secret::parse(&secret).unwrap();
    let mut roots = rustls::RootCertStore::empty();
    roots.add(key.cert[0].clone()).unwrap();
    let verifier =
        WebPkiClientVerifier::builder_with_provider(roots.into(), coracle_tls::provider());
    let config = rustls::ServerConfig::builder_with_provider(coracle_tls::provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(verifier.allow_unauthenticated().build().unwrap())
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let view = View::new([service("web", &[listener.local_addr().unwrap()])]);
    tokio::spawn(async move {
        loop {
            let Ok(stream) = acceptor.accept(listener.accept().await.unwrap().0).await else {
                continue;
            };
            let answer = match stream.get_ref().1.peer_certificates() {
                Some(_) => "HTTP/1.1 202 OK\r\ncontent-length: 0\r\n\r\n",
                None => NO_CONTENT,
            };
            let mut lines = BufReader::new(stream).lines();
            tokio::spawn(async move {
                while let Ok(Some(line)) = lines.next_line().await {
                    if line.is_empty() {
                        lines.get_mut().write_all(answer.as_bytes()).await.unwrap();
                    }
                }
            });
        }
    });

    let ingress = serve(&Value::Null, view, &[]).await;
    let authority = |secret: &Value| json!({"data": {"ca.crt": secret["data"]["ca.crt"]}});
    *ingress.api.0.lock() = json!({"right": authority(&secret), "wrong": authority(&self_signed()), "full": secret, "empty": {}});
    ingress
}

/// `settings` are annotations without `proxy-ssl-`, separated by spaces. Also returns the report before the request.
async fn answer(ingress: &Ingress, settings: &str, transport: Option<&str>) -> String {
    answer_in_class(ingress, "coracle", settings, transport).await
}

async fn answer_in_class(
    ingress: &Ingress,
    class: &str,
    settings: &str,
    transport: Option<&str>,
) -> String {
    let mut object = ingress_object(&[("backend-protocol", "HTTPS")]);
    object["spec"]["ingressClassName"] = class.into();
    for setting in settings.split_whitespace() {
        object = annotated(object, &[&format!("proxy-ssl-{setting}")]);
    }
    let options = ServiceOptions {
        transport: transport.map(Into::into),
        ..ServiceOptions::default()
    };
    let services = [(("n".to_owned(), "web".to_owned()), options)].into();
    ingress.routes.send_replace(Arc::new(Routes::new(
        [&translate(&object, &Value::Null).routes],
        &services,
    )));

    let check = SettingsCheck {
        routes: ingress.routes.subscribe(),
        forwarder: ingress.server.forwarder.clone(),
    };
    let report = format!("{:?}", check.observe().await);
    let (status, body) = ask(ingress, request("/").body(Body::empty()).unwrap()).await;
    assert_eq!(
        report.contains("Unusable"),
        body.contains("cannot set up TLS"),
        "{report} {body}"
    );
    format!("{status} {body} {report}")
}

#[tokio::test]
async fn backends_are_verified_as_the_annotations_ask() {
    let ingress = start().await;
    // The connections of earlier rows stay in the pool.
    for (settings, expected) in [
        ("", "204 No"),
        ("verify=on", "502 Bad|handshake"),
        ("verify=on secret=full", "202 Accepted"),
        ("verify=on secret=n/right", "204 No"),
        ("verify=on secret=right name=inner.test", "204 No"),
        (
            "verify=on secret=right name=other.test",
            "502 Bad|other.test",
        ),
        ("verify=off secret=wrong", "204 No"),
        ("verify=on secret=wrong", "502 Bad|handshake"),
        ("verify=on secret=empty", "502 Bad|ca.crt"),
        ("verify=on secret=absent", "502 Bad|cannot set up TLS"),
    ] {
        assert_has(&answer(&ingress, settings, None).await, expected);
    }

    ingress.api.0.lock()["right"] = self_signed();
    skip(4).await;
    assert_has(
        &answer(&ingress, "verify=on secret=right", None).await,
        "502 Bad|handshake",
    );
}

#[tokio::test]
#[rustfmt::skip]
async fn backends_are_verified_as_their_transport_asks() {
    let ingress = start().await;
    assert_has(&answer(&ingress, "", Some("a@file")).await, "502 Bad|a@file does not exist");
    assert_has(&answer(&ingress, "verify=off", Some("a@file")).await, "204 No|[]");

    for (namespace, spec, expected) in [
        ("other", json!({"insecureSkipVerify": true}), "204 No"),
        ("n", json!({}), "502 Bad|handshake"),
        ("n", json!({"serverName": "inner.test", "rootCAsSecrets": ["wrong", "right"]}), "204 No"),
        ("n", json!({"serverName": "inner.test", "rootCAs": [{"secret": "wrong"}]}), "502 Bad|handshake"),
        ("n", json!({"rootCAs": [{"secret": "right"}]}), "502 Bad|not valid for"),
        ("n", json!({"insecureSkipVerify": true, "certificatesSecrets": ["full"]}), "202 Accepted"),
        ("other", json!({"insecureSkipVerify": true, "certificatesSecrets": ["full"]}), "502 Bad|another namespace"),
        ("n", json!({"insecureSkipVerify": true, "peerCertURI": "a"}), "502 Bad|peerCertURI"),
    ] {
        let transport = json!({"metadata": {"namespace": namespace, "name": "tls"}, "spec": spec});
        ingress.api.0.lock()["serverstransports"] = json!({"items": [transport]});
        skip(4).await;
        assert_has(&answer(&ingress, "", Some(&format!("{namespace}-tls@kubernetescrd"))).await, expected);
    }
}

#[tokio::test]
async fn the_class_traefik_verifies_by_default() {
    let ingress = start().await;
    for (settings, expected) in [
        ("", "502 Bad|handshake"),
        ("verify=off", "204 No"),
        ("secret=right name=inner.test", "204 No"),
        ("secret=wrong name=inner.test", "502 Bad|handshake"),
    ] {
        assert_has(
            &answer_in_class(&ingress, "traefik", settings, None).await,
            expected,
        );
    }
}

#[tokio::test]
async fn a_service_with_an_unknown_protection_is_closed() {
    let ingress = start().await;
    let service = json!({"metadata": {"annotations": {"haproxy.org/allow-list": "192.0.2.1"}}});
    let services = [(
        ("n".to_owned(), "web".to_owned()),
        ServiceOptions::of(&service),
    )]
    .into();
    let routes = translate(&ingress_object(&[]), &Value::Null).routes;
    ingress
        .routes
        .send_replace(Arc::new(Routes::new([&routes], &services)));

    let (status, _) = ask(&ingress, request("/").body(Body::empty()).unwrap()).await;
    assert_eq!(status, 403);
}
