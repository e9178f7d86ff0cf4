//! Stops, starts, restarts, updates and removes an application: the workloads of a namespace, which may be a Compose project.
//!
//! [`plan`] turns an order into a [`Task`], whose steps the leader takes as the user. `coracle compose` uses the public modules to
//! read a project, and for the steps of `up`, which needs the client's files.
//!
//! - Each step can be repeated, or leaves a checkpoint before it acts.
//! - Dependants stop before their dependencies, and start after them.
//! - A one-shot runs again only by Docker's rules, when a person names it, or when it has a new image and a running service needs it.

mod data;
pub mod helper_pod;
pub mod images;
pub mod imports;
pub mod lifecycle;
pub mod node_images;
mod plan;
pub mod project;
pub mod restart;
mod rollouts;
mod task;
mod tracker;
mod update;
pub mod wait;
pub mod workload;

pub use data::end_deletion_jobs;
pub use plan::{offers, plan};
pub use task::Task;
