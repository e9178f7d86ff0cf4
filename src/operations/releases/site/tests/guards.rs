//! A guard moves between a Gateway and its route, with an API that checks the route after each write.

use super::overlap::{of_gateway_api, plan, route};
use crate::site::changes::Changes;
use crate::site::overlap::Overlap;
use crate::site::store::Stored;
use axum::body::Body;
use coracle_client::{Client, ClientError, Transport};
use coracle_manifests::objects::FIELD_MANAGER;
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
                {"kind": "ReferenceGrant", "name": "referencegrants", "namespaced": true},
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
        if method == Method::DELETE {
            return (503, json!({}));
        }
        if method == Method::GET {
            return (200, object.clone());
        }
        if body["kind"].is_null() {
            object["metadata"]["managedFields"] = body["metadata"]["managedFields"].clone();
            return (200, object.clone());
        }
        if body["kind"] == self.refused_kind {
            return (503, json!({}));
        }
        *object = owned(body.clone());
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

/// The object as a release has applied it.
fn owned(mut object: Value) -> Value {
    let mut entry = json!({"manager": FIELD_MANAGER, "operation": "Apply"});
    for key in object["metadata"]["annotations"]
        .as_object()
        .unwrap()
        .keys()
    {
        entry["fieldsV1"]["f:metadata"]["f:annotations"][format!("f:{key}")] = json!({});
    }
    object["metadata"]["managedFields"] = json!([entry]);
    object
}

fn guarded(mut object: Value) -> Value {
    object["metadata"]["annotations"][GUARD] = json!("users");
    object
}

fn live(objects: Vec<Value>) -> Vec<Value> {
    objects.into_iter().map(owned).collect()
}

fn gateway(name: &str) -> Value {
    of_gateway_api("Gateway", name, &json!({"gatewayClassName": "class"}))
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
                plan(live(objects(to)), objects(from))
            } else {
                plan(live(objects(from)), objects(to))
            };
            let cluster = Arc::new(Mutex::new(Cluster {
                objects: live(objects(from)),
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

struct Rollback {
    cluster: Vec<Value>,
    /// The names of the objects that are not restored.
    left: String,
    awaits_finalizer: bool,
}

/// Runs one round of the rollback from `trial` to `before`. The API deletes nothing.
async fn roll_back(before: Vec<Value>, trial: Vec<Value>, refused_kind: &'static str) -> Rollback {
    let plan = plan(live(before), trial.clone());
    let cluster = Arc::new(Mutex::new(Cluster {
        objects: live(trial),
        refused_kind,
        was_open: false,
    }));
    let client = Client::new(FakeApi(cluster.clone()));
    let stored = Stored::parse(&client, None).unwrap();
    let mut changes = Changes::new(&client, &plan);
    let mut saved = plan.saved.clone();

    let errors = changes.undo(&stored, &mut saved).await.unwrap();
    let held = changes.held_by_finalizers(&saved).await.unwrap();
    let names = saved
        .iter()
        .filter_map(|object| object["metadata"]["name"].as_str());
    Rollback {
        cluster: cluster.lock().unwrap().objects.clone(),
        left: names.collect::<Vec<_>>().join(" "),
        awaits_finalizer: errors.len() == saved.len() && held.is_some(),
    }
}

#[tokio::test]
#[rustfmt::skip]
async fn a_rollback_waits_only_for_the_object_that_takes_a_guard() {
    let (old, new) = (|| route("web", "door", "old"), || route("web", "door", "new"));
    let grant = || of_gateway_api("ReferenceGrant", "grant", &Value::Null);
    let other_class = || of_gateway_api("Gateway", "door", &json!({"gatewayClassName": "other"}));
    let mut failures = Vec::new();
    for (case, before, trial, refused_kind, left) in [
        ("its Gateway fails", vec![gateway("door"), old()], vec![other_class(), new()], "Gateway", "door"),
        ("another Gateway fails", vec![guarded(gateway("gate")), old()], vec![gateway("gate"), guarded(new())], "Gateway", "gate"),
        ("its route fails", vec![gateway("door"), old()], vec![guarded(gateway("door")), new()], "HTTPRoute", "web"),
        ("another route fails", vec![gateway("gate"), guarded(old())], vec![guarded(gateway("gate")), new()], "HTTPRoute", "web"),
        ("another kind stays", vec![gateway("door"), guarded(old())], vec![guarded(gateway("door")), new(), grant()], "", ""),
        ("the trial's route stays", vec![gateway("door")], vec![guarded(gateway("door")), new()], "", "door"),
    ] {
        if roll_back(before, trial, refused_kind).await.left != left {
            failures.push(case);
        }
    }
    assert_eq!(failures, [""; 0]);
}

#[tokio::test]
async fn a_guard_that_a_rollback_has_to_leave_still_belongs_to_the_release() {
    let rollback = roll_back(objects("HTTPRoute"), objects("Gateway"), "HTTPRoute").await;

    let metadata = &rollback.cluster[0]["metadata"];
    let fields = &metadata["managedFields"][0]["fieldsV1"]["f:metadata"]["f:annotations"];
    assert_eq!(metadata["annotations"][GUARD], "users");
    assert_eq!(fields[format!("f:{GUARD}")], json!({}));
}

#[tokio::test]
async fn a_gateway_that_waits_for_a_route_waits_for_its_finalizer() {
    let mut trial = objects("Gateway");
    trial[1]["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
    trial[1]["metadata"]["finalizers"] = json!(["example.com/slow"]);

    let rollback = roll_back(objects("HTTPRoute"), trial, "").await;
    assert_eq!(rollback.left, "door web");
    assert!(rollback.awaits_finalizer);
}

#[test]
#[rustfmt::skip]
fn an_old_route_does_not_outlast_the_guard_of_its_class() {
    let class = |name: &str| of_gateway_api("GatewayClass", name, &Value::Null);
    let (old, new) = (|| route("old", "door", "web"), || guarded(route("new", "door", "web")));
    let mut relabelled = class("class");
    relabelled["metadata"]["labels"]["team"] = json!("shop");

    for (case, before, after, stays) in [
        ("its class opens", vec![owned(guarded(class("class"))), gateway("door"), old()], vec![class("class"), gateway("door"), new()], false),
        ("the site has the Gateway", vec![owned(guarded(class("class"))), old()], vec![class("class"), new()], false),
        ("another class opens", vec![owned(guarded(class("other"))), gateway("door"), old()], vec![class("other"), gateway("door"), new()], true),
        ("the guard was set by hand", vec![guarded(owned(class("class"))), old()], vec![relabelled, new()], true),
    ] {
        let plan = plan(before, after);
        assert_eq!(!Overlap::of(&plan).retained.is_empty(), stays, "{case}");
    }
}
