//! Containers' logs for collectors, and their termination messages.

pub mod collected;
pub(crate) mod links;
pub(crate) mod runs;
pub(crate) mod termination_message;
