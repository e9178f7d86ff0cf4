//! What containers need from the node: cgroups, images, user IDs, a runtime, variables and hooks.

pub(crate) mod await_attach;
pub(crate) mod cgroups;
pub(crate) mod exec_output;
pub(crate) mod hooks;
pub(crate) mod images;
pub(crate) mod redact;
pub(crate) mod runtime_class;
pub(crate) mod services;
pub(crate) mod user_ranges;
