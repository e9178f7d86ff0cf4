//! Registry authentication: token servers, refresh tokens, basic authentication, and the sources of credentials.

use crate::archives::{Form, Layer, Oci, arch};
use crate::fake_registry::{Authentication, FakeRegistry};
use crate::store::Store;
use coracle_image::{Credentials, Keyring};
use coracle_oci::ImageError;
use std::sync::atomic::Ordering;

async fn fake(guard: Authentication) -> FakeRegistry {
    coracle_tls::install_default();
    let layer = Layer::new().file("x", b"1").tar();
    let oci = Oci::default().image(Some("a:1"), arch(), Form::Gzip, &[layer]);
    FakeRegistry::start(&oci, guard).await
}

fn login(password: &str) -> Credentials {
    Credentials::Login {
        username: "user".to_owned(),
        password: password.to_owned(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_authentication_method_checks_credentials() {
    let refresh = |token: &str| Credentials::Identity {
        token: token.to_owned(),
    };
    for (guard, good, bad) in [
        (Authentication::Login, login("password"), login("nonsense")),
        (
            Authentication::Refresh,
            refresh("refresh"),
            refresh("nonsense"),
        ),
        (Authentication::Basic, login("password"), login("nonsense")),
    ] {
        let fake = fake(guard).await;
        let name = fake.name("team/a:1");
        let store = Store::new();
        for keyring in [Keyring::default(), Keyring::for_every_registry(bad)] {
            let error = store
                .images
                .pull(&name, &keyring, &|_| {})
                .await
                .unwrap_err();
            assert!(matches!(error, ImageError::Unauthorized { .. }), "{error}");
            assert!(!error.to_string().contains("nonsense"), "{error}");
        }
        let keyring = Keyring::for_every_registry(good);
        store.images.pull(&name, &keyring, &|_| {}).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_serves_until_it_ends_or_is_refused() {
    let fake = fake(Authentication::Token).await;
    let name = fake.name("team/a:1");
    let store = Store::new();
    store.pull(&name).await.unwrap();
    store.pull(&name).await.unwrap();
    assert_eq!(fake.count("GET /token"), 1);
    let request = "GET /token?scope=repository%3Ateam%2Fa%3Apull&client_id=coracle&service=fake";
    assert_eq!(fake.count(request), 1, "{:?}", fake.log.lock().unwrap());
    // The registry revokes the token before it expires: the client fetches one new token.
    fake.faults.revoked.store(true, Ordering::SeqCst);
    // The new token's lifetime is too short to use it again.
    fake.faults.token_life.store(5, Ordering::SeqCst);
    store.pull(&name).await.unwrap();
    assert_eq!(fake.count("GET /token"), 2);
    store.pull(&name).await.unwrap();
    assert_eq!(fake.count("GET /token"), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_nodes_credentials_are_used_without_pull_secrets() {
    let fake = fake(Authentication::Login).await;
    let name = fake.name("team/a:1");
    let store = Store::new();
    assert!(store.pull(&name).await.is_err());
    let host = format!("127.0.0.1:{}", fake.port);
    store.configure(&format!(
        "configs:\n  '{host}':\n    auth: {{username: user, password: password}}\n"
    ));
    store.pull(&name).await.unwrap();

    // If the pod's credentials are wrong, the node's are used, here from docker's config.json.
    let store = Store::new();
    let auth = serde_json::json!({"auths": {&host: {"username": "user", "password": "password"}}});
    std::fs::write(store.dir.path().join("config.json"), auth.to_string()).unwrap();
    let wrong = Keyring::for_every_registry(login("nonsense"));
    store.images.pull(&name, &wrong, &|_| {}).await.unwrap();

    // An error in the file is reported with its line, but without the values, which can be secret.
    let store = Store::new();
    store.configure("configs:\n  x:\n    auth: {username: u, pasword: hunter2}\n");
    let error = store.pull(&name).await.unwrap_err().to_string();
    assert!(
        error.contains("registries.yaml") && error.contains("line 3"),
        "{error}"
    );
    assert!(
        error.contains("pasword") && !error.contains("hunter2"),
        "{error}"
    );
}
