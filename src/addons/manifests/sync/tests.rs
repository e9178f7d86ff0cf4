//! A guard moves between a Gateway and its route, with an API that checks the route after each write.

use super::{Settings, Sync};
use crate::folder::Reader;
use crate::manifest::COLLECTION;
use axum::body::Body;
use coracle_client::{Client, ClientError, Transport};
use futures::future::BoxFuture;
use http::{Method, Request, Response};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use tokio::time::Instant;

const VERSION: &str = "gateway.networking.k8s.io/v1";
const GUARD: &str = "nginx.ingress.kubernetes.io/auth-secret";

#[derive(Default)]
struct Cluster {
    objects: BTreeMap<String, Value>,
    refused_kind: &'static str,
    was_open: bool,
}

impl Cluster {
    fn guarded_kinds(&self) -> Vec<&str> {
        let guarded = self.objects.values().filter(|object| has_guard(object));
        guarded
            .filter_map(|object| object["kind"].as_str())
            .collect()
    }

    fn answer(&mut self, method: &Method, path: &str, body: Value) -> (u16, Value) {
        let found = match *method {
            Method::GET if path.ends_with(VERSION) => Some(json!({"resources": [
                {"kind": "Gateway", "name": "gateways", "namespaced": true},
                {"kind": "HTTPRoute", "name": "httproutes", "namespaced": true},
            ]})),
            Method::GET if path == COLLECTION => {
                let manifests = self
                    .objects
                    .values()
                    .filter(|own| own["kind"] == "Manifest");
                Some(json!({"metadata": {}, "items": manifests.collect::<Vec<_>>()}))
            }
            Method::GET => self.objects.get(path).cloned(),
            Method::DELETE => self.objects.remove(path),
            _ if body["kind"] == self.refused_kind => return (422, json!({})),
            _ => {
                let name = body["metadata"]["name"].as_str().unwrap();
                let path = format!("{}/{name}", path.trim_end_matches(&format!("/{name}")));
                self.objects.insert(path, body.clone());
                Some(body)
            }
        };

        let is_bare = |object: &Value| object["kind"] == "HTTPRoute" && !has_guard(object);
        self.was_open |=
            self.objects.values().any(is_bare) && !self.guarded_kinds().contains(&"Gateway");
        found.map_or((404, json!({})), |object| (200, object))
    }
}

fn has_guard(object: &Value) -> bool {
    object["metadata"]["annotations"][GUARD].is_string()
}

struct FakeApi(Arc<Mutex<Cluster>>);

impl Transport for FakeApi {
    fn call(
        &self,
        request: Request<Body>,
    ) -> BoxFuture<'static, Result<Response<Body>, ClientError>> {
        let cluster = self.0.clone();
        Box::pin(async move {
            let (head, body) = request.into_parts();
            let body = axum::body::to_bytes(body, usize::MAX).await.unwrap();
            let body = serde_json::from_slice(&body).unwrap_or_default();
            let (code, answer) =
                (cluster.lock().unwrap()).answer(&head.method, head.uri.path(), body);
            let response = Response::builder().status(code);
            Ok(response.body(answer.to_string().into()).unwrap())
        })
    }
}

/// Applies a folder with a Gateway and a route, of which the kind `holder` has the guard.
async fn apply(
    cluster: &Arc<Mutex<Cluster>>,
    folder: &std::path::Path,
    files: [&str; 2],
    route: &str,
    holder: &str,
) {
    let mut contents: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    let objects = [("Gateway", "door"), ("HTTPRoute", route)];
    for (file, (kind, name)) in files.into_iter().zip(objects) {
        let mut object = json!({"apiVersion": VERSION, "kind": kind, "metadata": {"name": name}});
        if kind == holder {
            object["metadata"]["annotations"][GUARD] = json!("users");
        }
        contents.entry(file).or_default().push(object.to_string());
    }
    for (file, documents) in contents {
        std::fs::write(folder.join(file), documents.join("\n---\n")).unwrap();
    }

    let settings = Settings {
        folders: vec![folder.to_owned()],
        node: "server".to_owned(),
    };
    let mut sync = Sync::new(settings, Client::new(FakeApi(cluster.clone())));
    let folders = [Reader::default().read_folder(folder)];
    sync.reconcile(&folders, Instant::now()).await.unwrap();
}

#[tokio::test]
async fn a_route_is_never_open_while_its_guard_moves() {
    let (together, route_first) = (["a.yaml", "a.yaml"], ["b.yaml", "a.yaml"]);
    let (down, up) = (["Gateway", "HTTPRoute"], ["HTTPRoute", "Gateway"]);
    let mut failures = Vec::new();
    for (files, [from, to], route, refused_kind) in [
        (together, down, "web", ""),
        (together, up, "web", ""),
        (together, down, "renamed", ""),
        (together, down, "web", "HTTPRoute"),
        (together, up, "web", "Gateway"),
        (["a.yaml", "b.yaml"], down, "web", ""),
        (route_first, up, "web", ""),
    ] {
        let (cluster, folder) = (Arc::default(), tempfile::tempdir().unwrap());
        apply(&cluster, folder.path(), files, "web", from).await;
        assert_eq!(cluster.lock().unwrap().guarded_kinds(), [from]);

        cluster.lock().unwrap().refused_kind = refused_kind;
        apply(&cluster, folder.path(), files, route, to).await;

        let cluster = cluster.lock().unwrap();
        let holder = if refused_kind.is_empty() { to } else { from };
        if cluster.was_open || cluster.guarded_kinds() != [holder] {
            failures.push(format!("{files:?} to {to} {route} {refused_kind}"));
        }
    }
    assert_eq!(failures, [""; 0]);
}
