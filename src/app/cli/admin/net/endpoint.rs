//! Sends echo requests from pods and nodes, through the API.

use anyhow::Context;
use coracle_client::{encode_segment, read_value};
use coracle_kubectl::connect::{Session, get};
use coracle_network::PodCidr;
use coracle_network::ping::Echo;
use coracle_object::vni;
use k8s_openapi::api::core::v1::{Namespace, Node, Pod};
use std::net::IpAddr;

/// A pod at one end of a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    pub namespace: String,
    pub name: String,
    pub node: String,
    pub address: IpAddr,
    /// The node's address on the pod network; `None` if the pod uses the host network.
    pub gateway: Option<IpAddr>,
    /// The virtual network of the pod's namespace; `None` if the pod uses the host network.
    pub vni: Option<u32>,
}

impl Endpoint {
    /// Finds a pod by `name` or `namespace/name`.
    pub async fn find(session: &Session, typed: &str) -> Result<Endpoint, anyhow::Error> {
        let typed = typed.strip_prefix("pod/").unwrap_or(typed);
        let (namespace, name) = typed.split_once('/').unwrap_or((&session.namespace, typed));
        let pod: Pod = session.client.get(Some(namespace), name).await?;
        let spec = pod.spec.unwrap_or_default();
        let node = spec.node_name.with_context(|| {
            format!(
                "pod {name:?} is not scheduled yet: `coracle -n {namespace} why pod/{name}` explains why"
            )
        })?;
        let status = pod.status.unwrap_or_default();
        let address = status.pod_ip.and_then(|ip| ip.parse().ok());
        let address = address.with_context(|| {
            format!(
                "pod {name:?} has no address yet: `coracle -n {namespace} why pod/{name}` explains why"
            )
        })?;
        let on_host = spec.host_network == Some(true);
        let gateway = if on_host {
            None
        } else {
            let node: Node = session.client.get(None, &node).await?;
            let range = node.spec.and_then(|spec| spec.pod_cidr);
            let range = range.and_then(|range| range.parse::<PodCidr>().ok());
            range.map(|range| IpAddr::V4(range.gateway()))
        };
        Ok(Endpoint {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            node,
            address,
            gateway,
            vni: if on_host {
                None
            } else {
                namespace_vni(session, namespace).await
            },
        })
    }
}

/// `None`: the user has no permission to read namespaces.
async fn namespace_vni(session: &Session, namespace: &str) -> Option<u32> {
    let found: Namespace = session.client.get(None, namespace).await.ok()?;
    let annotations = found.metadata.annotations.unwrap_or_default();
    let named = annotations.get(vni::ANNOTATION);
    Some(
        named
            .and_then(|text| vni::parse(text).ok())
            .unwrap_or(vni::DEFAULT),
    )
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sender<'a> {
    Pod(&'a Endpoint),
    Node(&'a str),
}

/// Sends one echo request. `bytes`: size of the whole packet; `None`: the largest that the sender's first link allows.
pub async fn echo(
    session: &Session,
    sender: Sender<'_>,
    to: IpAddr,
    bytes: Option<usize>,
) -> Result<Echo, anyhow::Error> {
    let mut query = vec![("to", to.to_string())];
    query.extend(bytes.map(|bytes| ("bytes", bytes.to_string())));
    let node = match sender {
        Sender::Node(node) => node,
        Sender::Pod(end) => {
            query.push(("namespace", end.namespace.clone()));
            query.push(("pod", end.name.clone()));
            &end.node
        }
    };
    let path = format!("/api/v1/nodes/{}/proxy/network/ping", encode_segment(node));
    let response = get(&session.client, &path, &query, "application/json").await;
    let answer = response.with_context(|| format!("cannot send the request to node {node}"))?;
    let value = read_value(answer).await?;
    coracle_client::codecs::from_value(&value).with_context(|| {
        format!("node {node} runs an incompatible version of coracle: upgrade the older one")
    })
}
