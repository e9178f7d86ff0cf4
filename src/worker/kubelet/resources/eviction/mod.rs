//! Node-pressure eviction: evicts pods before the node runs out of memory, disk or process IDs.
//! <https://kubernetes.io/docs/concepts/scheduling-eviction/node-pressure-eviction/>
//!
//! Compares thresholds (from the board's profile and the command line) with available resources and pod usage. Sets the
//! node's pressure conditions, collects garbage, and evicts pods through the pod manager.
//!
//! Decisions are pure (`decide`, `rank`, `growth`, `storage`, `message`) and take the time as an argument. Deleted claims and garbage go
//! before any pod is evicted. Pods are evicted one at a time, each awaited; critical pods are never evicted. When idle,
//! it reads four small files every ten seconds. The pod's worker does the actual stopping.

mod claim_sizes;
mod decide;
mod growth;
mod message;
mod observe;
mod pressure;
mod rank;
mod run;
mod storage;
mod swap;

pub use message::binary;
pub use pressure::{Pressure, admit};
pub use run::{EvictionDeps, Manager};

/// Upstream's reason in status, event and admission.
pub const REASON: &str = "Evicted";
