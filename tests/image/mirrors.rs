//! Registry mirrors, rewrites and TLS trust.

use crate::archives::{Form, Layer, Oci, arch};
use crate::fake_registry::{Authentication, FakeRegistry};
use crate::store::Store;
use coracle_oci::ImageError;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::path::Path;
use std::sync::Arc;

fn oci() -> Oci {
    coracle_tls::install_default();
    let layer = Layer::new().file("x", b"1").tar();
    Oci::default().image(Some("a:1"), arch(), Form::Gzip, &[layer])
}

#[tokio::test(flavor = "multi_thread")]
async fn mirrors_are_tried_in_order_with_the_registrys_name() {
    let mirror = FakeRegistry::start(&oci(), Authentication::Open).await;
    let own = FakeRegistry::start(&oci(), Authentication::Open).await;
    let store = Store::new();
    let mirrors = |registry: &str| {
        format!(
            "mirrors:\n  '{registry}':\n    endpoint: ['http://127.0.0.1:1', '127.0.0.1:{}']\n    rewrite: {{'^library/(.*)': 'hub/$1'}}\n",
            mirror.port
        )
    };
    store.configure(&mirrors("docker.io"));
    let image = store.pull("busybox:1").await.unwrap();
    assert_eq!(image.tags, ["docker.io/library/busybox:1"]);
    assert!(mirror.count("/v2/hub/busybox/manifests/1?ns=docker.io") >= 1);
    assert!(mirror.count("/v2/hub/busybox/blobs/") >= 1);

    // What the mirrors do not have is pulled from the registry itself, under the original name.
    store.configure(&mirrors(&format!("127.0.0.1:{}", own.port)));
    let name = own.name("library/only:absent");
    let error = store.pull(&name).await.unwrap_err().to_string();
    let (own_error, others) = error.split_once("; also tried ").unwrap();
    assert!(
        own_error.starts_with(&format!("{name} not found")),
        "{error}"
    );
    let mirror_error = format!("127.0.0.1:{} (does not have it)", mirror.port);
    assert!(
        others.starts_with("127.0.0.1:1 (") && others.ends_with(&mirror_error),
        "{error}"
    );
    assert_eq!(mirror.count("/v2/hub/only/manifests/absent"), 1);
    assert_eq!(own.count("/v2/library/only/manifests/absent"), 1);
}

/// Creates a CA and a server configuration for 127.0.0.1. Writes the CA's certificate and a client certificate to
/// `dir`.
fn tls(wants_client: bool, dir: &std::path::Path) -> rustls::ServerConfig {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let mut parameters = rcgen::CertificateParams::new(Vec::new()).unwrap();
    parameters.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let authority = parameters.self_signed(&key).unwrap();
    let issuer = rcgen::Issuer::new(parameters, key);
    std::fs::write(dir.join("ca.pem"), authority.pem()).unwrap();
    let issue = |name: &str| {
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let parameters = rcgen::CertificateParams::new(vec![name.to_owned()]).unwrap();
        (parameters.signed_by(&key, &issuer).unwrap(), key)
    };
    let (client, client_key) = issue("node");
    std::fs::write(dir.join("node.pem"), client.pem()).unwrap();
    std::fs::write(dir.join("node.key"), client_key.serialize_pem()).unwrap();
    let (server, server_key) = issue("127.0.0.1");
    let builder = rustls::ServerConfig::builder_with_provider(coracle_tls::provider())
        .with_safe_default_protocol_versions()
        .unwrap();
    let builder = if wants_client {
        let mut roots = rustls::RootCertStore::empty();
        roots.add(authority.der().clone()).unwrap();
        let verifier = rustls::server::WebPkiClientVerifier::builder_with_provider(
            Arc::new(roots),
            coracle_tls::provider(),
        )
        .build();
        builder.with_client_cert_verifier(verifier.unwrap())
    } else {
        builder.with_no_client_auth()
    };
    let key = rustls::pki_types::PrivateKeyDer::try_from(server_key.serialize_der()).unwrap();
    builder
        .with_single_cert(vec![server.der().clone()], key)
        .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn custom_ca_client_certificate_and_skipped_verification() {
    let oci = oci();
    let dir = tempfile::tempdir().unwrap();
    let fake =
        FakeRegistry::start_with(&oci, Authentication::Open, &[], Some(tls(true, dir.path())))
            .await;
    let file = |name: &str| dir.path().join(name).display().to_string();
    let valid = format!(
        "{{ca_file: {}, cert_file: {}, key_file: {}}}",
        file("ca.pem"),
        file("node.pem"),
        file("node.key")
    );
    let blind = format!(
        "{{insecure_skip_verify: true, cert_file: {}, key_file: {}}}",
        file("node.pem"),
        file("node.key")
    );
    for (settings, works) in [
        ("{}".to_owned(), false),
        (format!("{{ca_file: {}}}", file("ca.pem")), false),
        (valid, true),
        (blind, true),
    ] {
        let store = Store::new();
        store.configure(&format!(
            "configs:\n  '127.0.0.1:{}':\n    tls: {settings}\n",
            fake.port
        ));
        let pulled = store.pull(&fake.name("team/a:1")).await;
        match (&pulled, works) {
            (Ok(_), true)
            | (Err(ImageError::Unreachable { .. } | ImageError::Certificate { .. }), false) => {}
            _ => panic!("{settings}: {pulled:?}"),
        }
    }
    let store = Store::new();
    store.configure(&format!(
        "configs:\n  '127.0.0.1:{}':\n    tls: {{cert_file: {}}}\n",
        fake.port,
        file("node.pem")
    ));
    let error = store.pull(&fake.name("team/a:1")).await.unwrap_err();
    assert!(error.to_string().contains("together"), "{error}");
}

/// A self-signed certificate as `openssl req -x509` creates it, which is marked as a CA.
fn self_signed(name: &str, is_in_time: bool, file: &Path) -> rustls::ServerConfig {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let mut parameters = rcgen::CertificateParams::new(vec![name.to_owned()]).unwrap();
    parameters.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    if !is_in_time {
        parameters.not_after = rcgen::date_time_ymd(2020, 1, 1);
    }
    let certificate = parameters.self_signed(&key).unwrap();
    std::fs::write(file, certificate.pem()).unwrap();
    let key = rustls::pki_types::PrivateKeyDer::try_from(key.serialize_der()).unwrap();
    rustls::ServerConfig::builder_with_provider(coracle_tls::provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate.der().clone()], key)
        .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_that_the_user_names_is_trusted_as_it_is() {
    let oci = oci();
    let dir = tempfile::tempdir().unwrap();
    let (own, other) = (dir.path().join("own.pem"), dir.path().join("other.pem"));
    for (name, is_in_time, trusted, refusal) in [
        ("127.0.0.1", true, &own, None),
        ("127.0.0.2", true, &own, Some("not valid for name")),
        ("127.0.0.1", false, &own, Some("expired")),
        ("127.0.0.1", true, &other, Some("invalid peer certificate")),
    ] {
        self_signed("127.0.0.1", true, &other);
        let tls = self_signed(name, is_in_time, &own);
        let fake = FakeRegistry::start_with(&oci, Authentication::Open, &[], Some(tls)).await;
        let store = Store::new();
        store.configure(&format!(
            "configs: {{'127.0.0.1:{}': {{tls: {{ca_file: {}}}}}}}\n",
            fake.port,
            trusted.display()
        ));
        let pulled = store.pull(&fake.name("team/a:1")).await;
        match (&pulled, refusal) {
            (Ok(_), None) => {}
            (Err(error), Some(why)) if error.to_string().contains(why) => {}
            _ => panic!("{name}, in time: {is_in_time}, {refusal:?}: {pulled:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs openssl"]
async fn a_servers_certificate_may_be_marked_as_an_authority() {
    let (oci, dir) = (oci(), tempfile::tempdir().unwrap());
    // As people make them. The second authority has the same name as the first.
    let script = "for own in P-256:ca P-256:other P-521:large; do openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:${own%:*} \
                  -nodes -subj /CN=ca -keyout ${own#*:}.key -out ${own#*:}.pem; done; \
                  sign() { openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=server -addext subjectAltName=IP:127.0.0.1 -CA $1.pem \
                  -CAkey $1.key -keyout by-$1.key -out by-$1.pem $2; }; sign ca; sign large '-sha512 -addext basicConstraints=CA:FALSE'";
    let made = std::process::Command::new("sh")
        .args(["-ec", script])
        .current_dir(dir.path())
        .output()
        .unwrap();
    assert!(made.status.success(), "{made:?}");
    for (issuer, trusted, refusal) in [
        ("ca", "ca", ""),
        ("ca", "other", "is not accepted"),
        ("large", "large", "P-521"),
    ] {
        let file = |end: &str| dir.path().join(format!("by-{issuer}.{end}"));
        let (certificate, key) = (
            CertificateDer::from_pem_file(file("pem")).unwrap(),
            PrivateKeyDer::from_pem_file(file("key")).unwrap(),
        );
        let tls = rustls::ServerConfig::builder_with_provider(coracle_tls::provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![certificate], key);
        let fake =
            FakeRegistry::start_with(&oci, Authentication::Open, &[], Some(tls.unwrap())).await;
        let store = Store::new();
        let ca_file = dir.path().join(format!("{trusted}.pem"));
        store.configure(&format!(
            "configs: {{'https://127.0.0.1:{}': {{tls: {{ca_file: {}}}}}}}",
            fake.port,
            ca_file.display()
        ));
        let error = store
            .pull(&fake.name("team/a:1"))
            .await
            .err()
            .map_or_default(|error| error.to_string());
        assert!(
            error.contains(refusal) && error.is_empty() == refusal.is_empty(),
            "{issuer} {trusted}: {error}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_silent_mirror_does_not_hide_the_registry_and_a_mirrors_answer_leads() {
    let own = FakeRegistry::start(&oci(), Authentication::Open).await;
    let (store, name) = (Store::new(), own.name("team/a:1"));
    store.pull(&name).await.unwrap();
    let silent = [(); 3].map(|()| std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let mirrors = silent
        .each_ref()
        .map(|mirror| mirror.local_addr().unwrap().to_string());
    store.configure(&format!("mirrors: {{'*': {{endpoint: {mirrors:?}}}}}"));
    let pulled = store
        .images
        .pull_for_pod(&name, &coracle_image::Keyring::default(), "test")
        .await
        .unwrap();
    assert_eq!(pulled.origin.without_registry, None);

    store.configure(&format!(
        "mirrors: {{'*': {{endpoint: ['127.0.0.1:{}']}}}}",
        own.port
    ));
    let error = store
        .pull("127.0.0.1:1/team/a:absent")
        .await
        .unwrap_err()
        .to_string();
    assert!(
        error.starts_with(&format!(
            "{} not found: the mirror",
            own.name("team/a:absent")
        )),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registry_that_redirects_to_another_keeps_its_credentials() {
    let target = FakeRegistry::start(&oci(), Authentication::Token).await;
    let (listener, port) = (
        tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap(),
        target.port,
    );
    let moved = listener.local_addr().unwrap();
    let redirect = move |uri: axum::http::Uri| async move {
        axum::response::Redirect::temporary(&format!("http://127.0.0.1:{port}{uri}"))
    };
    let server =
        tokio::spawn(axum::serve(listener, axum::Router::new().fallback(redirect)).into_future());
    let store = Store::new();
    store.configure(&format!(
        "configs: {{'{moved}': {{auth: {{username: user, password: password}}}}}}"
    ));
    store.pull(&format!("{moved}/team/a:1")).await.unwrap();
    assert_eq!(target.count("Basic"), 0);
    server.abort();
}
