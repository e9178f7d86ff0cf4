//! The webhook and heartbeat of `coracle alerts`, as the cluster stores them.

mod migration;
mod settings;

pub use settings::{Format, NAMESPACE, SECRET, Settings, host_of};
