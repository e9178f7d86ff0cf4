//! Carries the requests of a node's parts to other nodes, over the mesh.

pub(crate) mod api_gateway;
pub(crate) mod heartbeat;
pub(crate) mod http_message;
pub(crate) mod kubelet_port;
pub(crate) mod kubelet_proxy;
pub(crate) mod leader_forwarding;
pub(crate) mod metrics;
pub(crate) mod neighbours;
pub(crate) mod raft;
