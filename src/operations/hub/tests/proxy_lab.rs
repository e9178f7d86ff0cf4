//! A hub of two servers whose users reach sites. Sites dial one server, and users ask the other.

use super::lab::{Cluster, Lab, Task, TestSite, spawn};
use crate::{SiteSettings, proxy};
use axum::body::Body;
use coracle_api::{AUTHENTICATED, User};
use coracle_hub_api::{Access, site};
use futures::FutureExt;
use http::{Method, Request, Response, header};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

pub const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
/// The user of the hub who is in `system:masters`.
pub const OWNER: &str = "owner";

pub struct ProxyLab {
    pub lab: Lab,
    tasks: Vec<Task>,
}

impl ProxyLab {
    pub async fn start() -> ProxyLab {
        let lab = Lab::start(2).await;
        let api = lab.cluster.server.api.clone();
        let mut running = proxy::run(api, lab.hubs[0].clone(), CancellationToken::new()).boxed();
        // The first poll registers it.
        assert!((&mut running).now_or_never().is_none());
        ProxyLab {
            lab,
            tasks: vec![spawn(running)],
        }
    }

    pub fn settings(&self, name: &str, access: Access) -> SiteSettings {
        SiteSettings {
            access,
            ..self.lab.settings(name)
        }
    }

    /// Lets the API of `cluster` answer for `site`.
    pub fn serve(&mut self, site: &TestSite, cluster: &Cluster) {
        let serving = proxy::serve(
            cluster.server.api.clone(),
            &site.agent,
            CancellationToken::new(),
        );
        self.tasks.push(spawn(serving));
    }

    pub async fn add_site(&mut self, name: &str, ceiling: Access, cluster: &Cluster) -> TestSite {
        let site = self.lab.approved_site(&self.settings(name, ceiling)).await;
        self.serve(&site, cluster);
        site
    }

    /// Sends a request through the hub.
    pub async fn send(&self, name: &str, site: &str, mut request: Request<Body>) -> Response<Body> {
        *request.uri_mut() = format!("{}{}", site::prefix(site), request.uri())
            .parse()
            .unwrap();
        self.lab.cluster.send(name, request).await
    }
}

impl Cluster {
    pub async fn send(&self, name: &str, request: Request<Body>) -> Response<Body> {
        let group = if name == OWNER {
            "system:masters"
        } else {
            "staff"
        };
        let user = User {
            name: name.to_owned(),
            groups: vec![group.to_owned(), AUTHENTICATED.to_owned()],
            ..User::default()
        };
        Box::pin(self.server.api.handle(Some(user), request)).await
    }

    pub async fn post(&self, path: &str, object: Value) {
        let content = Some(("application/json", &object));
        self.client
            .send_value(Method::POST, path, content)
            .await
            .unwrap();
    }

    /// The binding has the name of its subject.
    pub async fn bind(&self, kind: &str, name: &str, role: &str) {
        let binding = json!({
            "metadata": {"name": name}, "subjects": [{"kind": kind, "name": name}],
            "roleRef": {"kind": "ClusterRole", "name": role},
        });
        self.post(&format!("{RBAC}/clusterrolebindings"), binding)
            .await;
    }
}

/// `METHOD PATH [BODY]`
pub fn request(line: &str) -> Request<Body> {
    let mut words = line.splitn(3, ' ');
    let method = words.next().unwrap();
    let media_type = if method == "PATCH" {
        "application/merge-patch+json"
    } else {
        "application/json"
    };
    Request::builder()
        .method(method)
        .uri(words.next().unwrap())
        .header(header::CONTENT_TYPE, media_type)
        .body(Body::from(words.next().unwrap_or_default().to_owned()))
        .unwrap()
}

pub async fn text(response: Response<Body>) -> Result<String, axum::Error> {
    let body = axum::body::to_bytes(response.into_body(), usize::MAX).await?;
    Ok(String::from_utf8_lossy(&body).into_owned())
}
