//! An in-memory API server for tests of verbs. It has pods, config maps, merge patches and scripted watches.
use super::connect::Session;
use axum::body::Body;
use coracle_client::{Client, ClientError, Transport};
use futures::future::BoxFuture;
use http::{Method, Request, Response};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The paths that can be listed end like this.
const COLLECTIONS: [&str; 6] = [
    "/pods",
    "/configmaps",
    "/services",
    "/events",
    "/replicasets",
    "/endpointslices",
];

#[derive(Clone, Default)]
pub struct FakeServer {
    /// Objects by path.
    pub objects: Arc<Mutex<BTreeMap<String, Value>>>,
    /// Method, path with query, and body of every modifying request.
    pub changes: Arc<Mutex<Vec<(Method, String, Value)>>>,
    /// Path and query of every list.
    pub lists: Arc<Mutex<Vec<String>>>,
    /// The events of the next watches. Each watch ends after its events.
    pub watches: Arc<Mutex<VecDeque<Vec<Value>>>>,
    /// The resourceVersion of every watch.
    pub watched: Arc<Mutex<Vec<String>>>,
    /// So many of the next requests are refused.
    pub refusals: Arc<Mutex<u32>>,
}

impl FakeServer {
    pub fn session(&self) -> Session {
        Session {
            certificate_authority: None,
            client: Client::new(self.clone()),
            namespace: "default".to_owned(),
            namespace_explicit: false,
        }
    }

    /// The body of a watch. After the scripted ones, a watch does not end.
    fn watch(&self, uri: &http::Uri) -> Body {
        let query = uri.query().unwrap_or_default();
        let version = query.rsplit_once("resourceVersion=").unwrap().1;
        self.watched.lock().push(version.to_owned());
        let Some(events) = self.watches.lock().pop_front() else {
            let pending = futures::stream::pending::<Result<bytes::Bytes, std::io::Error>>();
            return Body::from_stream(pending);
        };
        let lines: Vec<String> = events.iter().map(Value::to_string).collect();
        Body::from(lines.join("\n"))
    }

    fn answer(&self, method: &Method, uri: &http::Uri, body: &Value) -> (u16, Value) {
        let path = uri.path().to_owned();
        let mut objects = self.objects.lock();
        let version = self.changes.lock().len().to_string();
        let not_found = || {
            let name = path.rsplit('/').next().unwrap();
            (
                404,
                json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "reason": "NotFound", "message": format!("pods \"{name}\" not found"), "code": 404}),
            )
        };
        let collection = COLLECTIONS.iter().any(|end| path.ends_with(end));
        match *method {
            Method::GET if path == "/api/v1" => (200, resources()),
            Method::GET if collection => {
                self.lists.lock().push(uri.to_string());
                let query = uri.query().unwrap_or_default();
                let items: Vec<Value> = objects
                    .iter()
                    .filter(|(key, object)| {
                        let name = object["metadata"]["name"].as_str().unwrap();
                        let named = query.contains("metadata.name");
                        key.starts_with(&path)
                            && (!named || query.contains(&format!("name%3D{name}")))
                    })
                    .map(|(_, object)| object.clone())
                    .collect();
                (
                    200,
                    json!({"kind": "List", "metadata": {"resourceVersion": version}, "items": items}),
                )
            }
            Method::GET => objects
                .get(&path)
                .map_or_else(not_found, |object| (200, object.clone())),
            Method::POST => {
                let mut object = body.clone();
                object["metadata"]["resourceVersion"] = json!(version);
                object["metadata"]["uid"] = json!(version);
                let name = object["metadata"]["name"].as_str().unwrap().to_owned();
                objects.insert(format!("{path}/{name}"), object.clone());
                (201, object)
            }
            Method::PATCH => match objects.get_mut(&path) {
                None => not_found(),
                Some(object) => {
                    json_patch::merge(object, body);
                    object["metadata"]["resourceVersion"] = json!(version);
                    (200, object.clone())
                }
            },
            Method::DELETE => objects
                .remove(&path)
                .map_or_else(not_found, |object| (200, object)),
            _ => (405, json!({})),
        }
    }
}

fn resources() -> Value {
    let resource = |plural: &str, singular: &str, kind: &str| json!({"name": plural, "singularName": singular, "kind": kind, "namespaced": true});
    json!({"kind": "APIResourceList", "resources": [
        resource("pods", "pod", "Pod"), resource("configmaps", "configmap", "ConfigMap"),
    ]})
}

impl Transport for FakeServer {
    fn call(
        &self,
        request: Request<Body>,
    ) -> BoxFuture<'static, Result<Response<Body>, ClientError>> {
        let mut refusals = self.refusals.lock();
        if let Some(left) = refusals.checked_sub(1) {
            *refusals = left;
            let server = "fake:6443".to_owned();
            return Box::pin(std::future::ready(Err(ClientError::Refused { server })));
        }

        let server = self.clone();
        Box::pin(async move {
            let (parts, body) = request.into_parts();
            let bytes = axum::body::to_bytes(body, 1 << 20).await.unwrap();
            let body = serde_json::from_slice(&bytes).unwrap_or(Value::Null);
            if parts.method != Method::GET {
                let change = (parts.method.clone(), parts.uri.to_string(), body.clone());
                server.changes.lock().push(change);
            }
            if parts
                .uri
                .query()
                .is_some_and(|query| query.contains("watch=true"))
            {
                return Ok(Response::new(server.watch(&parts.uri)));
            }
            let (status, answer) = server.answer(&parts.method, &parts.uri, &body);
            Ok(Response::builder()
                .status(status)
                .body(Body::from(answer.to_string()))
                .unwrap())
        })
    }
}
