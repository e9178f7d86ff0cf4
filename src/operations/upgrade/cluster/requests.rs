//! Requests of an upgrade in turns. They are repeated while this server restarts or the cluster elects a leader.

use super::archive::IMAGE_PREFIX;
use super::decide::Member;
use super::progress::{NodeState, Progress};
use super::step::{NAMESPACE, pod_name};
use super::{
    API_TIMEOUT, ClusterError, ClusterUpgrade, POLL_INTERVAL, SERVER_LEASE, UpgradePayload,
};
use axum::body::Body;
use coracle_binary::Binary;
use coracle_client::recorder::{event_name, unique_time_ns};
use coracle_client::{ClientError, Lines, encode_segment, object_path, optional, retry};
use coracle_image::built_in_image_id;
use coracle_object::conditions::has_condition;
use coracle_object::json_fields::{list, text};
use coracle_records::claim_helper::BUILT_IN_IMAGE;
use coracle_records::maintenance::{self, Maintenance};
use http::{Method, Request, header};
use serde_json::{Value, json};
use std::os::fd::AsRawFd;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::io::ReaderStream;

/// Time for a node that is not Ready, for example because it is restarting.
const READY_TIMEOUT: Duration = Duration::from_secs(30);
/// Longest wait for a sign of life, also over a bad link.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
const SEND_TRIES: usize = 3;
const SEND_PAUSE: Duration = Duration::from_secs(5);

/// A node as the API shows it.
pub struct NodeInfo {
    pub name: String,
    pub uid: String,
    pub architecture: String,
    pub ready: bool,
}

impl ClusterUpgrade<'_> {
    /// Deletes a pod and waits until it is gone.
    pub async fn delete(&self, pod: &str) -> Result<(), anyhow::Error> {
        let until = Instant::now() + API_TIMEOUT;
        let now = json!({"gracePeriodSeconds": 0});
        loop {
            match self.send_value(Method::DELETE, pod, Some(&now)).await {
                Err(error) if error.is_not_found() => return Ok(()),
                Err(error) if !error.is_transient() || Instant::now() >= until => {
                    return Err(error.into());
                }
                _ => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }

    pub async fn images(&self, node: &NodeInfo) -> Result<NodeImages, ClientError> {
        let path = images_path(&node.name);
        let images = self.call(Method::GET, &path, None).await?;
        Ok(NodeImages::read(&images))
    }

    /// Whether the node is known to run the binary now, and still does after `duration`.
    pub async fn keeps(&self, node: &NodeInfo, binary: &Binary, duration: Duration) -> bool {
        let now = tokio::time::timeout(RESPONSE_TIMEOUT, self.images(node)).await;
        if !matches!(now, Ok(Ok(images)) if images.runs(binary)) {
            return false;
        }
        tokio::time::sleep(duration).await;
        let later = self.images(node).await;
        later.is_ok_and(|images| images.runs(binary))
    }

    /// Sends the binary to the node as an image. Bad links get several tries.
    pub(super) async fn send(
        &self,
        node: &NodeInfo,
        payload: &UpgradePayload,
    ) -> Result<(), anyhow::Error> {
        let mut tries = 1;
        while let Err(error) = self.try_send(node, payload).await {
            if tries == SEND_TRIES {
                return Err(error.context("cannot send the binary"));
            }
            tries += 1;
            tokio::time::sleep(SEND_PAUSE).await;
        }
        Ok(())
    }

    async fn try_send(
        &self,
        node: &NodeInfo,
        payload: &UpgradePayload,
    ) -> Result<(), anyhow::Error> {
        // A descriptor of its own, which begins at the start of the file.
        let path = format!("/proc/self/fd/{}", payload.archive.as_raw_fd());
        let archive = tokio::fs::File::open(path).await?;
        let import = format!("{}/import?replaceable=true", images_path(&node.name));
        let request = Request::post(import)
            .header(header::CONTENT_TYPE, "application/x-tar")
            .body(Body::from_stream(ReaderStream::new(archive)))?;
        let mut lines = Lines::new(self.client.request(request).await?.into_body());
        let mut last = Value::Null;
        while let Some(line) = lines.next().await {
            last = serde_json::from_slice(&line?)?;
        }
        anyhow::ensure!(
            text(&last, "/phase") == "done",
            "{}",
            last.get("message")
                .and_then(Value::as_str)
                .unwrap_or("the connection broke")
        );
        Ok(())
    }

    /// Removes the image. If that fails, the node removes it when it needs the space.
    pub async fn remove_image(&self, node: &NodeInfo, image: &str) {
        let path = format!("{}?reference={image}", images_path(&node.name));
        let until = Instant::now() + READY_TIMEOUT;
        while let Err(error) = self.send_value(Method::DELETE, &path, None).await {
            if error.is_not_found() {
                return;
            }
            if Instant::now() >= until {
                tracing::debug!(%error, node = node.name, "cannot remove the image of the binary");
                return;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Deletes the lease with which a server restarts, if a power cut or an interruption left it. The next server would
    /// wait until it expires.
    pub async fn release_lease(&self, node: &str) {
        let group = "coordination.k8s.io";
        let name = Some(SERVER_LEASE);
        let path = object_path(group, "v1", "leases", Some(NAMESPACE), name, None);
        let released = async {
            let lease = self.call(Method::GET, &path, None).await?;
            if text(&lease, "/spec/holderIdentity") == node {
                self.call(Method::DELETE, &path, None).await?;
            }
            Ok(())
        };
        let released: Result<(), ClientError> = released.await;
        if let Err(error) = released
            && !error.is_not_found()
        {
            tracing::debug!(%error, node, "cannot release the lease for the restart");
        }
    }

    /// Writes an Event about the node. They are best effort, as those of every component.
    pub async fn record_event(&self, node: &NodeInfo, state: NodeState, message: &str) {
        let (kind, reason) = match state {
            NodeState::Upgrading => return,
            NodeState::Upgraded => ("Normal", "Upgraded"),
            NodeState::Failed => ("Warning", "UpgradeFailed"),
            NodeState::Left | NodeState::Offline | NodeState::Needed => {
                ("Warning", "UpgradeSkipped")
            }
        };
        let time = coracle_object::clock::now()
            .strftime("%Y-%m-%dT%H:%M:%SZ")
            .to_string();
        let event = json!({
            "apiVersion": "v1", "kind": "Event",
            "metadata": {"name": event_name(&node.name, unique_time_ns()), "namespace": "default"},
            "involvedObject": {"apiVersion": "v1", "kind": "Node", "name": node.name, "uid": node.name},
            "type": kind, "reason": reason, "message": message, "count": 1,
            "firstTimestamp": time, "lastTimestamp": time,
            "source": {"component": "coracle-upgrade", "host": self.node},
        });
        let events = object_path("", "v1", "events", Some("default"), None, None);
        if let Err(error) = self.call(Method::POST, &events, Some(&event)).await {
            tracing::debug!(%error, "cannot write an event about an upgrade");
        }
    }

    /// The members, after a request to each of the other voters: a connection may outlive its node for a while.
    pub async fn present_members(&self, node: &str) -> Result<Vec<Member>, ClusterError> {
        let mut members = self.members().await?;
        let maintenance = self.maintenance().await?;
        let others = members.iter_mut().filter(|member| member.name != node);
        for voter in others.filter(|member| member.votes() && !member.witness) {
            voter.connected = voter.connected
                && !maintenance.may_go_down(&voter.name)
                && self.responds(&voter.name).await;
        }
        Ok(members)
    }

    async fn maintenance(&self) -> Result<Maintenance, ClientError> {
        let path = object_path(
            "",
            "v1",
            "configmaps",
            Some(NAMESPACE),
            Some(maintenance::NAME),
            None,
        );
        let Some(record) = optional(self.call(Method::GET, &path, None).await)? else {
            return Ok(Maintenance::default());
        };
        Maintenance::of(&record).map_err(|error| ClientError::Decode(error.to_string()))
    }

    /// Whether the node answers a request through the mesh.
    async fn responds(&self, node: &str) -> bool {
        let path = format!("/api/v1/nodes/{}/proxy/healthz", encode_segment(node));
        let Ok(request) = Request::get(path).body(Body::empty()) else {
            return false;
        };
        let answer = tokio::time::timeout(RESPONSE_TIMEOUT, self.client.request(request));
        matches!(answer.await, Ok(Ok(_)))
    }

    pub async fn becomes_ready(&self, name: &str) -> bool {
        let until = Instant::now() + READY_TIMEOUT;
        while Instant::now() < until {
            if let Ok(nodes) = self.nodes().await
                && nodes.iter().any(|node| node.name == name && node.ready)
                && self.responds(name).await
            {
                return true;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        false
    }

    pub async fn nodes(&self) -> Result<Vec<NodeInfo>, ClusterError> {
        let nodes = self.call(Method::GET, "/api/v1/nodes", None).await?;
        let nodes = list(&nodes, "/items").iter();
        Ok(nodes.map(NodeInfo::read).collect())
    }

    pub async fn members(&self) -> Result<Vec<Member>, ClusterError> {
        let members = self.call(Method::GET, "/coracle/members", None).await?;
        serde_json::from_value(members.get("items").cloned().unwrap_or_default())
            .map_err(ClusterError::Members)
    }

    pub async fn read_progress(&self) -> Result<Option<Progress>, ClientError> {
        retry::idempotent(API_TIMEOUT, || Box::pin(Progress::read(&self.client))).await
    }

    pub async fn save(&self, progress: &Progress) -> Result<(), ClientError> {
        retry::idempotent(API_TIMEOUT, || Box::pin(progress.write(&self.client))).await
    }

    pub async fn call(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Value, ClientError> {
        retry::idempotent(API_TIMEOUT, || {
            Box::pin(self.send_value(method.clone(), path, body))
        })
        .await
    }

    pub async fn send_value(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Value, ClientError> {
        let content = body.map(|body| ("application/json", body));
        self.client.send_value(method, path, content).await
    }
}

impl NodeInfo {
    fn read(node: &Value) -> NodeInfo {
        NodeInfo {
            name: text(node, "/metadata/name").to_owned(),
            uid: text(node, "/metadata/uid").to_owned(),
            architecture: text(node, "/status/nodeInfo/architecture").to_owned(),
            ready: has_condition(node, "Ready"),
        }
    }
}

/// The images on a node that matter here.
pub struct NodeImages {
    /// ID of the built-in image, which the node makes from its own binary.
    built_in: Option<String>,
    /// Names of images with binaries for upgrades.
    pub sent: Vec<String>,
}

impl NodeImages {
    fn read(images: &Value) -> NodeImages {
        let named = images.as_array().into_iter().flatten().flat_map(|image| {
            let names = image["tags"].as_array().into_iter().flatten();
            names.map(|name| (name.as_str().unwrap_or_default(), &image["id"]))
        });
        let mut found = NodeImages {
            built_in: None,
            sent: Vec::new(),
        };
        for (name, id) in named {
            if name == BUILT_IN_IMAGE {
                found.built_in = id.as_str().map(str::to_owned);
            } else if name.starts_with(IMAGE_PREFIX) {
                found.sent.push(name.to_owned());
            }
        }
        found
    }

    /// Whether the node runs this binary. Of one that is not static, only the step on the node can tell.
    pub fn runs(&self, binary: &Binary) -> bool {
        self.built_in.is_some() && self.built_in == built_in_image_id(&binary.digest)
    }
}

pub fn pod_path(node: &str) -> String {
    let name = pod_name(node);
    object_path("", "v1", "pods", Some(NAMESPACE), Some(&name), None)
}

fn images_path(node: &str) -> String {
    format!("/api/v1/nodes/{}/proxy/images", encode_segment(node))
}
