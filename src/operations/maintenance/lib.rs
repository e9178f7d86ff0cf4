//! The maintenance of nodes: drains one so that a person can switch it off, or reboots several in turn.
//!
//! Any server previews and stores an order (`orders`). The leader reads the cluster (`facts`), decides in a pure function (`turns`),
//! stores the record, and only then acts (`leader`). So any leader can go on at any point.
//!
//! - Only pods that can run elsewhere are evicted, one of each workload at a time.
//! - No board is called safe, or told to reboot, while the cluster needs it (`hazards`).
//! - The owner's cordon stays.

mod facts;
mod hazards;
mod leader;
mod orders;
mod plan;
mod record;
#[cfg(test)]
mod tests;
mod turns;

pub use leader::run;
pub use orders::{end, preview, read, submit};

use coracle_client::ClientError;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Sentences.
    #[error("{0}")]
    Refused(String),
    #[error(
        "the record of maintenance is damaged ({0}); remove it with `coracle delete -n kube-system configmap coracle-maintenance`"
    )]
    Damaged(serde_json::Error),
    #[error(transparent)]
    Api(#[from] ClientError),
}
