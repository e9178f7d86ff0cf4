//! The leader's traffic: proposals, appends, heartbeats and the confirmation of reads.

pub(crate) mod heartbeats;
pub(crate) mod pipeline;
pub(crate) mod proposer;
pub(crate) mod read_index;
