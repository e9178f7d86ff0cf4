//! Explains in plain words what is wrong, and how to fix it: for one object ([`why::explain`]) or the whole cluster
//! ([`cluster`], for `coracle status`).
//!
//! Inputs are objects, events and statistics, read by [`gather`] and `cluster::collect` with the caller's client. The rest
//! are pure functions of these facts. A pod that is neither ready nor finished always has at least one cause. Values of
//! Secrets are never shown.
//!
//! Whether an object has failed is decided by `coracle_object_status`. The diagnoses here add cause and remedy.
//!
//! Read `pod/mod.rs` first. Each module uses only those above it:
//!
//! 1. [`cause`]: one reason with its remedy.
//! 2. [`problem`]: a cause with a code and a severity. `migration` has those of earlier releases' objects.
//! 3. [`claims`]: the problems of claims and their volumes.
//! 4. `pod`: why a pod does not work.
//! 5. [`objects`]: why an object of another kind does not.
//! 6. [`gather`]: reads the facts from the API.
//! 7. [`history`]: reads what the nodes have recorded.
//! 8. [`cluster`]: checks everything.
//! 9. [`why`], [`health`] and [`user_status`]: the reports for people, for monitoring, and for users with few rights.

pub mod cause;
pub mod claims;
pub mod cluster;
pub mod gather;
pub mod health;
pub mod history;
pub mod host_step;
mod migration;
pub mod objects;
mod pod;
pub mod problem;
#[cfg(test)]
mod tests;
pub mod user_status;
pub mod why;
