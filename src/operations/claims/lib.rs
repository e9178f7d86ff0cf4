//! Carries out the orders of [`coracle_orders::volume`], which give claims new volumes.
//!
//! [`plan`] checks an order and names its claims. The [`Task`] takes each `claim` through its phases: `restore` or `replicate` asks
//! the replacement controller for the volume, `watch` follows that, and `project` brings a Compose project's direct binds back.
//!
//! - Each claim has a checkpoint and an outcome of its own, so one failure does not end the others.
//! - Files that may be newer than a backup are replaced only on a person's word. Without it, the claim's outcome is the question.
//! - All that is stored about a claim passes the `redaction` of credentials.

mod claim;
mod plan;
mod project;
mod redaction;
mod replicate;
mod restore;
mod task;
mod watch;

pub use plan::plan;
pub use task::Task;
