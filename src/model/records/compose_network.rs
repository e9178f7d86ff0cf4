//! What the Services of a Compose project tell the DNS server and the Service proxy.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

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
}
