//! Rolls releases out to the sites in waves.
//!
//! `state` is stored in one ConfigMap. `observed` and `waves` decide, and `coracle_hub` has the leader's loop around
//! them. A site's target is the candidate once it is admitted to that rollout, and otherwise the stable release.

mod commands;
mod copies;
pub mod observed;
mod problems;
mod report;
pub mod soak;
pub mod state;
mod status;
pub mod store;
pub mod waves;

pub use commands::CommandError;
pub use observed::WAVE_LABEL;
pub use problems::signature_problem;
pub use report::{ReleaseId, ReleaseReport};
pub use state::{RolloutState, Timing};
pub use status::{Phase, ReleaseProgress, RolloutStatus, SiteProgress};
pub use store::{KEY as STATE_KEY, NAME as STATE_CONFIG_MAP, StateError, Stored};
