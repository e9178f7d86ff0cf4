//! What the objects of a Compose project tell the node's network: its DNS server, its Service proxy and its pods' links.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

/// The networks of a Compose service with its names in each, as JSON.
/// - On: Service
/// - Set by: `coracle compose`; editor, only in a project's namespace
/// - Section: Names that Coracle sets
pub const NETWORKS: &str = "coracle.dev/compose-networks";
/// The Service's ports keep the client's address on the node of its pods, and answer on that node's `127.0.0.1`.
/// - On: Service
/// - Set by: `coracle compose`; editor, only in a project's namespace
/// - Section: Names that Coracle sets
pub const PUBLISHED: &str = "coracle.dev/compose-published";
/// The value of [`PUBLISHED`] without `127.0.0.1`. The API sets it in a namespace that may not use the host's network.
pub const WITHOUT_LOOPBACK: &str = "without-loopback";

/// The value of [`NETWORKS`]. All names are in lower case.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Memberships {
    /// By the network's name.
    pub networks: BTreeMap<String, Membership>,
    /// Names that only this service resolves, each with the Service that it leads to.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub links: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Membership {
    /// Other projects can join the network.
    pub is_shared: bool,
    /// A service with only such networks resolves no name outside the cluster.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_internal: bool,
    pub names: BTreeSet<String>,
    /// Only such a service reaches the fixed addresses of others.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_subnet: bool,
    /// The `ipv4_address`, to which the names lead inside the project.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<Ipv4Addr>,
}

/// A service runs in the network namespace of another one of its project.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SharedNetwork {
    /// The other service's Deployment.
    pub owner: String,
    /// It also has the owner's IPC namespace and `/dev/shm`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shares_ipc: bool,
}

/// The most [`SubnetAddress`]es of a pod. Each costs rules on its node.
pub const SUBNETS_MAX: usize = 16;

/// The address of a service on a network with a `subnet`. It holds only between the pods of a namespace in that subnet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SubnetAddress {
    pub address: Ipv4Addr,
    pub prefix: u8,
    /// It leads to the node.
    pub gateway: Ipv4Addr,
    /// The file names it, so the pod's interface has it too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_fixed: bool,
}
