//! Failures outlast a restart of the server.

use super::script::{ingress_object, skip};
use super::{Ingress, ask, endpoint, request, serve, service};
use crate::saved_failures::{Resumable, SavedFailures};
use axum::body::Body;
use coracle_network::catalog::View;
use coracle_node_health::path_checks::Check;
use serde_json::{Value, json};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

async fn observed_types<C: Resumable>(saved: &SavedFailures<C>) -> Vec<Value> {
    let observations = saved.observe().await;
    saved.wait_for_write().await;
    observations
        .iter()
        .map(|observation| json!(observation)["type"].take())
        .collect()
}

async fn fails_until_a_success<C: Resumable>(
    object: Value,
    check: fn(&Ingress) -> Arc<C>,
    expected: &str,
) {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join(C::FILE_NAME);
    let dead = "127.0.0.1:1".parse().unwrap();
    let start = async |address| {
        let ingress = serve(&object, View::new([service("web", &[address])]), &[]).await;
        let has_routes = CancellationToken::new();
        let saved = SavedFailures::load(check(&ingress), folder.path(), has_routes.clone());
        (ingress, saved, has_routes)
    };

    std::fs::write(&file, "damaged").unwrap();
    let (ingress, saved, _) = start(dead).await;
    assert_eq!(observed_types(&saved).await, ["Unchecked"]);
    skip(300).await;
    assert!(observed_types(&saved).await.is_empty() && !file.exists());
    ask(&ingress, request("/page").body(Body::empty()).unwrap()).await;
    assert_eq!(observed_types(&saved).await, [expected]);
    let written = file.metadata().unwrap().modified().unwrap();

    for _ in 0..2 {
        let (_ingress, saved, has_routes) = start(dead).await;
        assert_eq!(observed_types(&saved).await, ["Unchecked"]);
        has_routes.cancel();
        assert_eq!(observed_types(&saved).await, [expected]);
        skip(3600).await;
        assert_eq!(observed_types(&saved).await, [expected]);
    }
    assert_eq!(file.metadata().unwrap().modified().unwrap(), written);

    let (_ingress, saved, has_routes) = start(endpoint().await).await;
    has_routes.cancel();
    assert!(observed_types(&saved).await.is_empty() && !file.exists());
}

#[tokio::test]
async fn a_failing_route_is_tried_again() {
    fails_until_a_success(
        ingress_object(&[]),
        |ingress| Arc::new(ingress.failures.clone()),
        "Requests",
    )
    .await;
}

#[tokio::test]
async fn a_failing_sign_in_is_tried_again() {
    let object = ingress_object(&[("auth-url", "http://web.n.svc.cluster.local/check")]);
    fails_until_a_success(object, |ingress| ingress.sign_in_services.clone(), "SignIn").await;
}
