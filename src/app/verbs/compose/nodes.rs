//! What the verbs may know about the cluster's nodes. The `admin` of a namespace may not list them.

pub use super::deployed::if_allowed;
use super::deployed::name_of;
use crate::local_node;
use coracle_client::ClientError;
use coracle_diagnosis::gather::fetch;
use coracle_kubectl::connect::{Session, items};
use coracle_object::json_fields::{list, text};
use serde_json::Value;
use std::net::{IpAddr, UdpSocket};
use std::path::Path;

pub async fn all(session: &Session) -> Result<Option<Vec<Value>>, ClientError> {
    Ok(if_allowed(fetch(&session.client, "/api/v1/nodes", &[]).await)?.map(items))
}

pub fn addresses(node: &Value) -> impl Iterator<Item = IpAddr> {
    list(node, "/status/addresses")
        .iter()
        .filter_map(|entry| text(entry, "/address").parse().ok())
}

/// The node on whose board this command runs: the one of the data directory, or else one whose address is this host's.
pub fn this_board(nodes: &[Value], data_dir: &Path) -> Option<String> {
    // A laptop may have the address of a node in another network.
    let named = local_node::get()?.name(data_dir);
    let has_own_address = |node: &&Value| {
        addresses(node)
            .any(|address| !address.is_loopback() && UdpSocket::bind((address, 0)).is_ok())
    };
    let by_name = nodes
        .iter()
        .find(|node| named.as_deref() == Some(name_of(node)));
    by_name
        .or_else(|| nodes.iter().find(has_own_address))
        .map(|node| name_of(node).to_owned())
}
