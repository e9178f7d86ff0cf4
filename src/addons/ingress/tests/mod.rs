mod backend_tls;
mod backends;
mod bodies;
mod classes;
mod clients;
mod gateways;
mod guards;
mod restarts;
mod script;
mod shares;
mod trials;

use super::backend_tls::SettingsCache;
use super::certificates::{self, Certificate, Resolver};
use super::exchange::Server;
use super::failures::Failures;
use super::forward::Forwarder;
use super::guards::SignInServices;
use super::listen;
use super::pipeline::Pipeline;
use super::redirect::Ports;
use super::routes::Routes;
use super::routes::tests::table;
use super::shares::Shares;
use super::trusted_proxies::TrustedProxies;
use super::upstream::RequestBuffers;
use axum::body::{Body, to_bytes};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use coracle_ingress_rules::gateway::rule::GatewayPort;
use coracle_network::catalog::{Catalog, ServiceEndpoints, View};
use http::{Request, Response, StatusCode, header};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use serde_json::{Value, json};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

const HOST: &str = "shop.example.com";
const CONNECTIONS_MAX: usize = 8;
/// Of one Service.
const REQUESTS_MAX: usize = CONNECTIONS_MAX * 3 / 4;

/// A test endpoint that returns the request's data, and after an upgrade every byte.
async fn endpoint() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let answer = |mut request: Request<Incoming>| async move {
        if request.headers().contains_key(header::UPGRADE) {
            let upgraded = hyper::upgrade::on(&mut request);
            tokio::spawn(async move {
                let mut stream = TokioIo::new(upgraded.await.unwrap());
                let mut byte = [0; 1];
                while stream.read_exact(&mut byte).await.is_ok() {
                    stream.write_all(&byte).await.unwrap();
                }
            });
            let response = Response::builder()
                .status(101)
                .header("connection", "upgrade");
            return Ok::<_, Infallible>(
                response
                    .header("upgrade", "echo")
                    .body(Body::empty())
                    .unwrap(),
            );
        }
        let (parts, body) = request.into_parts();
        let body = to_bytes(Body::new(body), 1 << 24).await.unwrap();
        let headers: Vec<String> = parts
            .headers
            .iter()
            .map(|(name, value)| format!("{name}: {}", value.to_str().unwrap()))
            .collect();
        let text = format!(
            "{} {}\n{}\n{} bytes",
            parts.method,
            parts.uri,
            headers.join("\n"),
            body.len()
        );
        let response = Response::builder()
            .header("connection", "x-inner")
            .header("x-inner", "1");
        Ok(response.body(Body::from(text)).unwrap())
    };
    tokio::spawn(async move {
        loop {
            let (socket, _) = listener.accept().await.unwrap();
            let serving = hyper::server::conn::http1::Builder::new()
                .serve_connection(TokioIo::new(socket), service_fn(answer))
                .with_upgrades();
            tokio::spawn(serving);
        }
    });
    address
}

/// A Service with endpoints at these addresses.
fn service(name: &str, sockets: &[SocketAddr]) -> Arc<ServiceEndpoints> {
    let meta = |name: &str| json!({"namespace": "n", "name": name, "labels": {"kubernetes.io/service-name": name}});
    let service = json!({"metadata": meta(name), "spec": {"clusterIP": "10.43.0.9", "ports": [{"port": 80}]}});
    let slices = sockets.iter().map(|address| {
        let slice = json!({"metadata": meta(name), "addressType": "IPv4", "ports": [{"name": "", "port": address.port(), "protocol": "TCP"}],
            "endpoints": [{"addresses": [address.ip()], "conditions": {"ready": true}}]});
        Arc::new(serde_json::from_value(slice).unwrap())
    });
    Arc::new(ServiceEndpoints {
        service: Arc::new(serde_json::from_value(service).unwrap()),
        slices: slices.collect(),
    })
}

struct Ingress {
    http: SocketAddr,
    https: SocketAddr,
    certificate: CertificateDer<'static>,
    failures: Failures,
    sign_in_services: Arc<SignInServices>,
    routes: watch::Sender<Arc<Routes>>,
    api: backend_tls::FakeApi,
    server: Arc<Server>,
    _running: DropGuard,
}

async fn start() -> Ingress {
    let (live, dead) = (endpoint().await, "127.0.0.1:1".parse().unwrap());
    let view = View::new([
        service("web", &[dead, live]),
        service("dead", &[dead]),
        service("empty", &[]),
    ]);
    let path = |path: &str, service: &str| json!({"path": path, "pathType": "Prefix", "backend": {"service": {"name": service, "port": {"number": 80}}}});
    let paths = [
        path("/", "web"),
        path("/dead", "dead"),
        path("/empty", "empty"),
    ];
    let ingress = json!({"metadata": {"namespace": "n"}, "spec": {
        "rules": [{"host": HOST, "http": {"paths": paths}}], "tls": [{"hosts": [HOST], "secretName": "tls"}]}});
    serve(&ingress, view, &[]).await
}

async fn serve(ingress: &Value, view: View, trusted: &[&str]) -> Ingress {
    let generated = rcgen::generate_simple_self_signed([HOST.to_owned()]).unwrap();
    let (certificate, key) = (generated.cert.pem(), generated.signing_key.serialize_pem());
    let secret: Value = json!({"data": {"tls.crt": STANDARD.encode(&certificate), "tls.key": STANDARD.encode(key)}});
    let parsed = Certificate::of(secret);
    let resolver = Arc::new(Resolver::new().unwrap());
    resolver.replace(certificates::index(&[ingress], |_| parsed.as_ref()));

    let api = backend_tls::FakeApi::default();
    let (routes, receiver) = watch::channel(Arc::new(table([ingress])));
    let forwarder = Arc::new(Forwarder::new(
        Catalog::fixed(view),
        CONNECTIONS_MAX,
        "node1",
        SettingsCache::new(coracle_client::Client::new(api.clone())),
        RequestBuffers::new(std::env::temp_dir()),
    ));
    let shares = Shares::new(CONNECTIONS_MAX);
    let pipeline = Pipeline::new(receiver, forwarder.clone(), shares, None, Ports::default());
    let failures = pipeline.failures.clone();
    let sign_in_services = pipeline.guard.sign_in_services.clone();
    let proxies = TrustedProxies(trusted.iter().map(|range| range.parse().unwrap()).collect());
    let server = Arc::new(Server::new(pipeline, forwarder.clone(), proxies));

    let stop = CancellationToken::new();
    let mut addresses = Vec::new();
    for tls in [
        None,
        Some(certificates::server_config(
            resolver,
            GatewayPort::shared(true),
        )),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        addresses.push(listener.local_addr().unwrap());
        let port = GatewayPort::shared(tls.is_some());
        tokio::spawn(listen::serve(
            listener,
            port,
            tls,
            server.clone(),
            stop.clone(),
        ));
    }
    Ingress {
        http: addresses[0],
        https: addresses[1],
        certificate: CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap(),
        failures,
        sign_in_services,
        routes,
        api,
        server,
        _running: stop.drop_guard(),
    }
}

fn request(path: &str) -> http::request::Builder {
    Request::get(path).header("host", HOST)
}

async fn ask(ingress: &Ingress, request: Request<Body>) -> (StatusCode, String) {
    let socket = TcpStream::connect(ingress.http).await.unwrap();
    let (mut sender, connection) = http1::handshake(TokioIo::new(socket)).await.unwrap();
    tokio::spawn(connection);
    let response = sender.send_request(request).await.unwrap();
    assert!(!response.headers().contains_key("x-inner"));
    read_response(response).await
}

async fn read_response(response: Response<Incoming>) -> (StatusCode, String) {
    let status = response.status();
    let body = to_bytes(Body::new(response.into_body()), 1 << 20)
        .await
        .unwrap();
    (status, String::from_utf8(body.to_vec()).unwrap())
}

#[tokio::test]
async fn requests_skip_dead_endpoints() {
    let ingress = start().await;
    // Every second request tries the dead endpoint first.
    for _ in 0..4 {
        let forged = request("/a/b?c=d").header("x-forwarded-for", "10.9.9.9");
        let (status, body) = ask(&ingress, forged.body(Body::empty()).unwrap()).await;
        assert_eq!(status, 200, "{body}");
        assert!(body.starts_with("GET /a/b?c=d\n"), "{body}");
        for header in [
            "host: shop.example.com",
            "x-forwarded-for: 127.0.0.1",
            "x-forwarded-proto: http",
        ] {
            assert!(body.contains(header), "{body}");
        }
        assert!(!body.contains("10.9.9.9"), "{body}");
    }
}

#[tokio::test]
async fn errors_name_what_is_missing() {
    let ingress = start().await;
    let unknown = Request::get("/x").header("host", "other.example.com");
    for (request, code, expected) in [
        (unknown, 404, "other.example.com/x"),
        (request("/dead"), 502, "127.0.0.1:1"),
        (request("/empty/x"), 503, "n/empty"),
    ] {
        let (status, body) = ask(&ingress, request.body(Body::empty()).unwrap()).await;
        assert_eq!(status, code, "{body}");
        assert!(body.contains(expected), "{body}");
    }
}

#[tokio::test]
async fn forwards_upgraded_connections() {
    let ingress = start().await;
    // Whether or not the dead endpoint is tried first, nothing of the request is lost.
    for _ in 0..2 {
        let socket = TcpStream::connect(ingress.http).await.unwrap();
        let (mut sender, connection) = http1::handshake(TokioIo::new(socket)).await.unwrap();
        tokio::spawn(connection.with_upgrades());
        let request = request("/chat")
            .header("connection", "Upgrade")
            .header("upgrade", "echo");
        let response = sender
            .send_request(request.body(Body::empty()).unwrap())
            .await
            .unwrap();
        assert_eq!(
            (response.status().as_u16(), &response.headers()["upgrade"]),
            (101, &"echo".parse().unwrap())
        );
        let mut stream = TokioIo::new(hyper::upgrade::on(response).await.unwrap());
        stream.write_all(b"ping").await.unwrap();
        let mut back = [0; 4];
        stream.read_exact(&mut back).await.unwrap();
        assert_eq!(&back, b"ping");
    }
}

#[tokio::test]
async fn tls_uses_the_secret_and_http2() {
    let ingress = start().await;
    let provider = coracle_tls::provider();
    let mut roots = rustls::RootCertStore::empty();
    roots.add(ingress.certificate.clone()).unwrap();
    let mut config = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = vec![b"h2".to_vec()];
    let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
    let connect = |name: &'static str| {
        let connector = connector.clone();
        let https = ingress.https;
        async move {
            let socket = TcpStream::connect(https).await.unwrap();
            connector
                .connect(ServerName::try_from(name).unwrap(), socket)
                .await
        }
    };
    assert!(connect("other.example.com").await.is_err());
    let stream = connect(HOST).await.unwrap();
    let (mut sender, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(stream))
        .await
        .unwrap();
    tokio::spawn(connection);
    // The first request tries the dead endpoint, which must not consume its body.
    for _ in 0..2 {
        let big = Request::post(format!("https://{HOST}/up"));
        let big = big.header("cookie", "a=1").header("cookie", "b=2");
        let big = big.body(Body::from(vec![7; 5_000_000])).unwrap();
        let (status, body) = read_response(sender.send_request(big).await.unwrap()).await;
        assert_eq!(status, 200, "{body}");
        for part in [
            "POST /up",
            "x-forwarded-proto: https",
            "cookie: a=1; b=2",
            "5000000 bytes",
        ] {
            assert!(body.contains(part), "{body}");
        }
    }
}

#[tokio::test]
async fn idle_connections_make_room() {
    let ingress = start().await;
    let mut idle = Vec::new();
    for number in 0..24 {
        let mut socket = TcpStream::connect(ingress.http).await.unwrap();
        if number % 2 == 0 {
            socket.write_all(b"GET / HTTP/1.1\r\nhost:").await.unwrap();
        }
        idle.push(socket);
    }
    let asking = ask(&ingress, request("/").body(Body::empty()).unwrap());
    // Idle connections time out after 30 s.
    let answer = tokio::time::timeout(std::time::Duration::from_secs(20), asking);
    assert_eq!(answer.await.unwrap().0, StatusCode::OK);
}
