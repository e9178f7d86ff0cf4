//! Carries out the operations of [`coracle_orders`], which survive their client and their leader.
//!
//! Any server plans an order as its user, checks the rights for its steps, and stores a `record` (`orders`). The `leader` gives each
//! open record a `driver`, which runs its `task` and stores its progress. `problems` reports a failure that nobody has seen.
//!
//! - Each step is a request of the user who has ordered it. The leader's own rights only reach the records.
//! - The last word counts: a later order cancels the earlier ones for the same parts, and waits for their end.
//! - No operation goes on in a restored cluster.

mod driver;
mod leader;
mod orders;
mod problems;
mod record;
mod rights;
mod task;

pub use leader::run;
pub use orders::Orders;
pub use problems::UnseenFailures;
pub use rights::Rights;

use coracle_api::User;
use coracle_client::{Client, ClientError};
use std::sync::Arc;

/// The API lets no other user write the records.
pub const USER: &str = "system:coracle:operations";

#[derive(Clone)]
pub struct Clients {
    /// That of [`USER`].
    pub own: Client,
    pub of_user: Arc<dyn Fn(User) -> Client + Send + Sync>,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{0}")]
    Refused(String),
    #[error("user {user:?} cannot {right}, which is a step of this operation")]
    Forbidden { user: String, right: String },
    #[error("there is no operation {0}")]
    Unknown(String),
    #[error(
        "the record of an operation is damaged ({cause}); remove it with `coracle delete -n kube-system secret {name}`"
    )]
    Damaged {
        name: String,
        cause: serde_json::Error,
    },
    #[error(transparent)]
    Api(#[from] ClientError),
}
