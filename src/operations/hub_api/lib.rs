//! What a hub shares with its clients: sites and their reports, rollouts, keys and tokens, and the API for publishers.
//! `coracle_hub` has the links and the loops.

pub mod checkout;
pub mod clock;
pub mod hub_keys;
pub mod key;
pub mod overview;
pub mod publishing;
pub mod report;
pub mod rollout;
pub mod secrets;
pub mod site;
pub mod skew;
pub mod succession;
pub mod token;

pub use key::Key;
pub use site::{Access, Approval, Site, Sites};
