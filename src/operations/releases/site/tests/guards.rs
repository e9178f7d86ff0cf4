//! A guard moves between a Gateway and its route, with an API that checks the route after each write.

use super::overlap::{of_gateway_api, plan, route};
use crate::site::changes::Changes;
use crate::site::overlap::Overlap;
use crate::site::store::Stored;
use axum::body::Body;
use coracle_client::{Client, ClientError, Transport};
use futures::future::BoxFuture;
use http::{Method, Request, Response};
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};

const GUARD: &str = "nginx.ingress.kubernetes.io/auth-secret";

#[derive(Default)]
struct Cluster {
    objects: Vec<Value>,
    refused_kind: &'static str,
    was_open: bool,
}

impl Cluster {
    fn guarded_kinds(&self) -> Vec<&str> {
        let has_guard = |object: &&Value| object["metadata"]["annotations"][GUARD].is_string();
        let guarded = self.objects.iter().filter(has_guard);
        guarded
            .filter_map(|object| object["kind"].as_str())
            .collect()
    }

    fn answer(&mut self, method: &Method, path: &str, body: Value) -> (u16, Value) {
        if path == "/apis/gateway.networking.k8s.io/v1" {
            let resources = json!([
                {"kind": "Gateway", "name": "gateways", "namespaced": true},
                {"kind": "HTTPRoute", "name": "httproutes", "namespaced": true},
            ]);
            return (200, json!({"resources": resources}));
        }

        let name = path.rsplit('/').next().unwrap();
        let mut objects = self.objects.iter_mut();
        let Some(object) = objects.find(|object| object["metadata"]["name"] == name) else {
            return (404, json!({}));
        };
        if method == Method::GET || body["kind"].is_null() {
            return (200, object.clone());
        }
        if body["kind"] == self.refused_kind {
            return (503, json!({}));
        }
        object.clone_from(&body);
        self.was_open |= self.guarded_kinds().is_empty();
        (200, body)
    }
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

/// A Gateway and its route, of which the kind `holder` has the guard.
fn objects(holder: &str) -> Vec<Value> {
    let gateway = of_gateway_api("Gateway", "door", &Value::Null);
    let mut objects = vec![gateway, route("web", "door", "web")];
    for object in objects.iter_mut().filter(|object| object["kind"] == holder) {
        object["metadata"]["annotations"][GUARD] = json!("users");
    }
    objects
}

#[tokio::test]
async fn neither_a_trial_nor_its_rollback_opens_a_route_whose_guard_moves() {
    let mut failures = Vec::new();
    for [from, to] in [["Gateway", "HTTPRoute"], ["HTTPRoute", "Gateway"]] {
        for (is_rollback, is_refused_once) in
            [(false, false), (false, true), (true, false), (true, true)]
        {
            let plan = if is_rollback {
                plan(objects(to), objects(from))
            } else {
                plan(objects(from), objects(to))
            };
            let cluster = Arc::new(Mutex::new(Cluster {
                objects: objects(from),
                ..Cluster::default()
            }));
            let client = Client::new(FakeApi(cluster.clone()));
            let stored = Stored::parse(&client, None).unwrap();
            let mut changes = Changes::new(&client, &plan);
            let mut saved = plan.saved.clone();

            for refused_kind in is_refused_once.then_some(to).into_iter().chain([""]) {
                cluster.lock().unwrap().refused_kind = refused_kind;
                let error = if is_rollback {
                    changes.undo(&stored, &mut saved).await.unwrap().pop()
                } else {
                    changes.apply(&stored, &Overlap::default()).await.unwrap()
                };
                assert_eq!(error.is_none(), refused_kind.is_empty(), "{error:?}");
            }

            let cluster = cluster.lock().unwrap();
            if cluster.was_open || cluster.guarded_kinds() != [to] {
                failures.push(format!(
                    "to {to}, rollback: {is_rollback}, refused once: {is_refused_once}"
                ));
            }
        }
    }
    assert_eq!(failures, [""; 0]);
}
