//! Watches and upgraded connections whose credentials expire, over TLS on loopback.

use super::{MAPS, Server, config_map, server};
use crate::server::authn::oidc::tests::Issuer;
use crate::server::connections::{Interface, serve};
use crate::tokens::claims::Object;
use crate::tokens::{Claims, jwt};
use crate::{Api, NodeTransport, Settings};
use axum::body::Body;
use coracle_object::json_fields::text;
use coracle_streaming::forward::forward;
use futures::future::BoxFuture;
use http::{Request, Response};
use rustls::pki_types::PrivateKeyDer;
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, ClientConnection, RootCertStore, ServerConfig, StreamOwned};
use serde_json::json;
use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;

/// Time to open all streams, also on a busy machine.
const LIFETIME_SECONDS: i64 = 5;
const READ_TIMEOUT: Duration = Duration::from_secs(30);
const UPGRADE: &str = "connection: Upgrade\r\nupgrade: websocket\r\n";

type Stream = BufReader<StreamOwned<ClientConnection, TcpStream>>;

/// A kubelet that upgrades each connection and keeps it open.
struct UpgradingKubelet;

impl NodeTransport for UpgradingKubelet {
    fn call(&self, _: &str, request: Request<Body>) -> BoxFuture<'static, Response<Body>> {
        let (near, mut far) = tokio::io::duplex(4096);
        tokio::spawn(async move {
            far.read_u8().await.unwrap();
            let head = format!("HTTP/1.1 101 Switching Protocols\r\n{UPGRADE}\r\n");
            far.write_all(head.as_bytes()).await.unwrap();
            let _ = far.read_to_end(&mut Vec::new()).await;
        });
        Box::pin(async move { forward(near, request).await.unwrap() })
    }
}

fn now() -> i64 {
    coracle_object::clock::now().as_second()
}

/// A second API on the server's store, which accepts the issuer's ID tokens.
fn api_with_sign_in(server: &Server, issuer: &Issuer) -> Api {
    let settings = Settings {
        authentication: Some(issuer.config.clone()),
        ..Settings::default()
    };
    server.second_api(Arc::new(UpgradingKubelet), settings)
}

struct Tls {
    server: ServerConfig,
    with_certificate: ClientConfig,
    without_certificate: ClientConfig,
}

/// Server and client share one self-signed certificate.
fn tls_until(expiry: i64) -> Tls {
    let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let key = || PrivateKeyDer::Pkcs8(pair.serialize_der().into());
    let mut params = rcgen::CertificateParams::new(["api".to_owned()]).unwrap();
    params.not_after =
        rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(expiry.unsigned_abs());
    let chain = vec![params.self_signed(&pair).unwrap().der().clone()];
    let mut roots = RootCertStore::empty();
    roots.add(chain[0].clone()).unwrap();

    let roots = Arc::new(roots);
    let provider = coracle_tls::provider();
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone());
    let client = || {
        ClientConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots.clone())
    };
    Tls {
        server: ServerConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_client_cert_verifier(verifier.allow_unauthenticated().build().unwrap())
            .with_single_cert(chain.clone(), key())
            .unwrap(),
        with_certificate: client().with_client_auth_cert(chain, key()).unwrap(),
        without_certificate: client().with_no_client_auth(),
    }
}

struct Streams {
    watch: Stream,
    upgraded: Stream,
}

async fn open(to: SocketAddr, tls: &ClientConfig, token: Option<&str>) -> Streams {
    let tls = Arc::new(tls.clone());
    let bearer = token.map(|token| format!("authorization: Bearer {token}\r\n"));
    let bearer = bearer.unwrap_or_default();
    let get = move |path: &str, headers: &str, code: &str| {
        let socket = TcpStream::connect(to).unwrap();
        socket.set_read_timeout(Some(READ_TIMEOUT)).unwrap();
        let connection = ClientConnection::new(tls.clone(), "api".try_into().unwrap()).unwrap();
        let mut stream = BufReader::new(StreamOwned::new(connection, socket));
        let head = format!("GET {path} HTTP/1.1\r\nhost: api\r\n{bearer}{headers}\r\n");
        stream.get_mut().write_all(head.as_bytes()).unwrap();

        let mut status = String::new();
        stream.read_line(&mut status).unwrap();
        assert!(status.contains(code), "{head}{status}");
        stream
    };
    let opening = spawn_blocking(move || Streams {
        watch: get(&format!("{MAPS}?watch=1"), "", "200"),
        upgraded: get("/api/v1/nodes/n/proxy/", UPGRADE, "101"),
    });
    opening.await.unwrap()
}

fn assert_ends(name: &str, mut stream: Stream, expiry: i64) {
    if let Err(error) = stream.read_to_end(&mut Vec::new()) {
        assert_ne!(error.kind(), ErrorKind::WouldBlock, "{name} is still open");
    }
    assert!(now() >= expiry, "{name} ended early");
}

#[tokio::test]
async fn expiry_ends_upgraded_connections_and_only_the_watches_of_id_tokens() {
    let server = server().await;
    let named = json!({"metadata": {"name": "n"}});
    server.request_ok("POST /api/v1/nodes", named.clone()).await;
    let accounts = "POST /api/v1/namespaces/default/serviceaccounts";
    let account = server.request_ok(accounts, named).await;
    let binding = json!({
        "metadata": {"name": "all"}, "subjects": [{"kind": "Group", "name": "system:authenticated"}],
        "roleRef": {"kind": "ClusterRole", "name": "cluster-admin"},
    });
    let bindings = "POST /apis/rbac.authorization.k8s.io/v1/clusterrolebindings";
    server.request_ok(bindings, binding).await;
    let issuer = Issuer::generate();
    let api = api_with_sign_in(&server, &issuer);

    let expiry = now() + LIFETIME_SECONDS;
    let tls = tls_until(expiry);
    let claims = Claims {
        audiences: crate::server::api_audiences(),
        namespace: "default".into(),
        account: Object::new("n", text(&account, "/metadata/uid")),
        issued_at: now(),
        expires_at: expiry,
        ..Claims::default()
    };
    let keys = api.inner.identity.token_keys.now();
    let token = jwt::sign(&keys.signing, &claims.to_value()).unwrap();
    // The ID token expires last, so the other watches are checked well after their expiry.
    let id_expiry = expiry + 3;
    let id_token = issuer.token(id_expiry);

    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let to = listener.local_addr().unwrap();
    let (_sender, configs) = tokio::sync::watch::channel(Arc::new(tls.server));
    let stop = CancellationToken::new();
    let serving = tokio::spawn(serve(api, Interface::Api, listener, configs, stop.clone()));
    let by_certificate = open(to, &tls.with_certificate, None).await;
    let by_account = open(to, &tls.without_certificate, Some(&token)).await;
    let by_id = open(to, &tls.without_certificate, Some(&id_token)).await;

    let readers = [
        ("the certificate's upgrade", by_certificate.upgraded, expiry),
        ("the account's upgrade", by_account.upgraded, expiry),
        ("the ID token's upgrade", by_id.upgraded, id_expiry),
        ("the ID token's watch", by_id.watch, id_expiry),
    ]
    .map(|(name, stream, end)| spawn_blocking(move || assert_ends(name, stream, end)));
    for reader in readers {
        reader.await.unwrap();
    }

    let create = format!("POST {MAPS}");
    server.request_ok(&create, config_map("after-expiry")).await;
    for watch in [by_certificate.watch, by_account.watch] {
        let mut lines = watch.lines();
        let seen = spawn_blocking(move || lines.any(|line| line.unwrap().contains("after-expiry")));
        assert!(seen.await.unwrap());
    }

    stop.cancel();
    serving.await.unwrap();
    server.raft.close().await;
}
