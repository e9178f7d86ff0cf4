//! Explains in plain words what is wrong, and how to fix it: for one object (`coracle why`) or the whole cluster
//! (`coracle status`).
//!
//! Inputs are objects, events and statistics, read by `gather` and `cluster::collect` with the caller's client. The rest
//! are pure functions of these facts. A pod that is neither ready nor finished always has at least one cause. Values of
//! Secrets are never shown.
//!
//! Whether an object has failed is decided by `coracle_object_status`. The diagnoses here add cause and remedy.

pub mod applied_manifest;
pub mod cause;
pub mod claim_conditions;
pub mod cluster;
pub mod conditions;
mod config;
mod container_exit;
mod containers;
mod deletion;
pub mod gather;
pub mod health;
mod heartbeat;
mod images;
pub mod jobs;
pub mod kinds;
pub mod namespace_and_claim;
pub mod object_facts;
pub mod pod;
pub mod pod_facts;
mod pod_failure;
mod readiness;
pub mod replicated_volume;
mod scheduling;
mod storage;
#[cfg(test)]
mod tests;
pub mod workloads;
