//! Tests of the API with a real store and no sockets.
mod access;
mod admission_policies;
mod aggregation;
mod apply;
mod audit;
mod batches;
mod bindings;
mod budgets;
mod certificate_requests;
mod compose;
mod compression;
mod conversion;
mod custom_resources;
mod deletion;
mod errors;
mod expiring_streams;
mod flow_control;
mod gateway_definitions;
mod kinds;
mod kubelet_port;
mod large_objects;
mod lease_takeover;
mod lifecycles;
mod metrics;
mod nodes;
mod policies;
mod promises;
mod protocol;
mod proxy;
mod removed_nodes;
mod revisions;
mod rights;
mod services;
mod storage;
mod token_streams;
mod validation;
mod verbs;
mod webhooks;

use crate::standalone_server::StandaloneServer as Server;
use crate::{Api, Identity, NodeTransport, Settings, User};
use axum::body::Body;
use futures::StreamExt;
use futures::future::BoxFuture;
use http::{Request, Response};
use serde_json::{Value, json};
use std::sync::Arc;

/// A kubelet that returns the path of each request.
struct EchoKubelet;

impl NodeTransport for EchoKubelet {
    fn call(&self, node: &str, request: Request<Body>) -> BoxFuture<'static, Response<Body>> {
        let answer = json!({"node": node, "path": request.uri().to_string()});
        Box::pin(async move { Response::new(Body::from(answer.to_string())) })
    }
}

/// A bootstrapped server.
async fn server() -> Server {
    server_with_nodes(Arc::new(EchoKubelet)).await
}

/// A bootstrapped server with these nodes.
async fn server_with_nodes(nodes: Arc<dyn NodeTransport>) -> Server {
    Server::start(nodes, 1000).await
}

fn admin() -> User {
    User {
        name: "kubernetes-admin".into(),
        groups: vec!["system:masters".into()],
        ..User::default()
    }
}

fn user(name: &str, groups: &[&str]) -> User {
    User {
        name: name.into(),
        groups: groups.iter().map(|&group| group.into()).collect(),
        ..User::default()
    }
}

fn agent(name: &str) -> User {
    user(
        &format!("system:node:{name}"),
        &["system:nodes", "system:authenticated"],
    )
}

impl Server {
    /// Another API on this server's store.
    fn second_api(&self, nodes: Arc<dyn NodeTransport>, settings: Settings) -> Api {
        let shared = &self.api.inner.identity;
        let identity = Identity {
            token_keys: shared.token_keys.clone(),
            root_certificates_pem: shared.root_certificates_pem.clone(),
            sign: shared.sign.clone(),
            front_proxy: shared.front_proxy.clone(),
            address: shared.address,
        };
        let (store, writer) = (self.raft.store.clone(), self.raft.writer.clone());
        Api::new(store, writer, nodes, identity, settings)
    }

    /// Sends a request as `user` (`None`: anonymous). Returns the response's code and body.
    async fn as_user(&self, user: Option<User>, text: &str, body: Value) -> (u16, Value) {
        let (method, path) = text.split_once(' ').unwrap();
        let body = match body {
            Value::Null => Body::empty(),
            body => Body::from(body.to_string()),
        };
        let media = if method == "PATCH" {
            "application/merge-patch+json"
        } else {
            "application/json"
        };
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header("content-type", media)
            .body(body)
            .unwrap();
        let response = self.api.handle(user, request).await;
        let code = response.status().as_u16();
        let body = axum::body::to_bytes(response.into_body(), usize::MAX)
            .await
            .unwrap();
        (code, serde_json::from_slice(&body).unwrap_or(Value::Null))
    }

    async fn send(&self, request: Request<Body>) -> (u16, Value) {
        let response = self.api.handle(Some(admin()), request).await;
        let code = response.status().as_u16();
        let body = axum::body::to_bytes(response.into_body(), usize::MAX)
            .await
            .unwrap();
        (code, serde_json::from_slice(&body).unwrap_or(Value::Null))
    }

    /// Sends a request as administrator. `text` is its method and path: `GET /api/v1/pods`. The method determines the
    /// body's type.
    async fn request(&self, text: &str, body: Value) -> (u16, Value) {
        let (method, path) = text.split_once(' ').unwrap();
        let media = match (method, &body) {
            ("PATCH", Value::Array(_)) => "application/json-patch+json",
            ("PATCH", _) => "application/merge-patch+json",
            _ => "application/json",
        };
        let body = match body {
            Value::Null => Body::empty(),
            body => Body::from(body.to_string()),
        };
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header("content-type", media)
            .body(body)
            .unwrap();
        self.send(request).await
    }

    async fn get(&self, path: &str) -> (u16, Value) {
        self.request(&format!("GET {path}"), Value::Null).await
    }

    /// Like [`Server::request`], and expects success.
    async fn request_ok(&self, text: &str, body: Value) -> Value {
        let (code, answer) = self.request(text, body).await;
        assert!(code < 300, "{text}: {answer}");
        answer
    }

    /// Like [`Server::request`], and expects an error with this code. Returns its message.
    async fn request_error(&self, text: &str, body: Value, code: u16) -> String {
        let (found, answer) = self.request(text, body).await;
        assert_eq!(found, code, "{text}: {answer}");
        assert_eq!(answer["status"], "Failure", "{answer}");
        assert_eq!(answer["code"], code, "{answer}");
        answer["message"].as_str().unwrap().to_owned()
    }

    /// The first `count` events of a watch, as type and object.
    async fn watch(&self, path: &str, count: usize) -> Vec<(String, Value)> {
        let request = Request::get(path).body(Body::empty()).unwrap();
        let response = self.api.handle(Some(admin()), request).await;
        assert_eq!(response.status(), 200, "{path}");
        let lines = response.into_body().into_data_stream();
        lines
            .take(count)
            .map(|line| {
                let mut event: Value = serde_json::from_slice(&line.unwrap()).unwrap();
                (
                    event["type"].as_str().unwrap().to_owned(),
                    event["object"].take(),
                )
            })
            .collect()
            .await
    }
}

fn config_map(name: &str) -> Value {
    json!({"metadata": {"name": name}, "data": {"a": "b"}})
}

fn pod(name: &str) -> Value {
    json!({"metadata": {"name": name}, "spec": {"containers": [{"name": "one", "image": "example.local/one:1"}]}})
}

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const PODS: &str = "/api/v1/namespaces/default/pods";
