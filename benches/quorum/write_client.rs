//! Clients that write a value: as a ConfigMap through an API server, or as a key through etcd's JSON gateway.
//!
//! Coracle does more for each write: TLS, authorization, validation and admission. etcd's gateway is somewhat slower
//! than its gRPC API.

use crate::common::TestNode;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use http::Method;
use serde_json::{Value, json};
use std::net::Ipv4Addr;
use std::time::Duration;

/// Longest wait for one answer.
const ANSWER: Duration = Duration::from_secs(10);

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// A connection for writes. Its methods return whether the write was acknowledged.
#[derive(Clone)]
pub struct WriteClient {
    pub http: reqwest::Client,
    /// The server's URL.
    pub base: String,
    pub is_etcd: bool,
}

pub fn etcd(address: Ipv4Addr) -> WriteClient {
    WriteClient {
        http: reqwest::Client::builder().timeout(ANSWER).build().unwrap(),
        base: format!("http://{address}:2379"),
        is_etcd: true,
    }
}

pub fn api(node: &TestNode) -> WriteClient {
    let config = std::fs::read_to_string(node.kubeconfig()).unwrap();
    let config: Value = serde_saphyr::from_str(&config).unwrap();
    let text = |pointer: &str| config.pointer(pointer).and_then(Value::as_str).unwrap();
    let pem = |pointer: &str| BASE64_STANDARD.decode(text(pointer)).unwrap();
    let authorities = pem("/clusters/0/cluster/certificate-authority-data");
    let identity =
        ["certificate", "key"].map(|part| pem(&format!("/users/0/user/client-{part}-data")));
    let http = reqwest::Client::builder()
        .tls_certs_only(reqwest::Certificate::from_pem_bundle(&authorities).unwrap())
        .identity(reqwest::Identity::from_pem(&identity.concat()).unwrap());
    WriteClient {
        http: http.timeout(ANSWER).build().unwrap(),
        base: text("/clusters/0/cluster/server").to_owned(),
        is_etcd: false,
    }
}

impl WriteClient {
    /// Creates the key that [`WriteClient::put`] overwrites.
    pub async fn create(&self, key: &str) -> bool {
        if self.is_etcd {
            return self.put(key, "").await;
        }
        let body = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": key}});
        self.send(Method::POST, CONFIG_MAPS, &body).await
    }

    pub async fn put(&self, key: &str, value: &str) -> bool {
        if self.is_etcd {
            let body =
                json!({"key": BASE64_STANDARD.encode(key), "value": BASE64_STANDARD.encode(value)});
            return self.send(Method::POST, "/v3/kv/put", &body).await;
        }
        let body = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": key}, "data": {"value": value}});
        self.send(Method::PUT, &format!("{CONFIG_MAPS}/{key}"), &body)
            .await
    }

    async fn send(&self, method: Method, path: &str, body: &Value) -> bool {
        let request = self.http.request(method, format!("{}{path}", self.base));
        match request.json(body).send().await {
            // The connection can only be reused once the answer is read.
            Ok(answer) => answer.status().is_success() && answer.bytes().await.is_ok(),
            Err(_) => false,
        }
    }
}
