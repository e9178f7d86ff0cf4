//! The leader's traffic: proposals, appends, heartbeats and the confirmation of reads.

pub(crate) mod append;
pub(crate) mod heartbeats;
pub(crate) mod progress;
pub(crate) mod proposer;
pub(crate) mod read_index;
