//! What happened while nobody looked: each node's record of the last month, and the report that a reader gets.
//!
//! Inputs: samples of [`usage`] from the kubelet, and [`event`]s from it, the leader and the follower of releases. The
//! [`recorder`] keeps them, and answers a [`query`] with a [`report`]. A server merges the nodes' reports, and [`access`] removes
//! what the user may not read.
//!
//! It is no store of metrics: the series are fixed, and nothing is in raft. What was not recorded is missing, never zero.

pub mod access;
pub mod event;
pub mod query;
pub mod recorder;
pub mod report;
mod summary;
pub mod usage;
mod workload;

pub use workload::Workload;

/// Where servers answer a [`query::Query`].
pub const PATH: &str = "/coracle/history";
/// Where kubelets answer a [`query::NodeQuery`]. It is not below `/stats`, because monitoring tools may not read last lines.
pub const NODE_PATH: &str = "/history";

/// Times in the record have whole seconds.
pub fn timestamp(unix_seconds: i64) -> jiff::Timestamp {
    jiff::Timestamp::from_second(unix_seconds).unwrap_or_default()
}
