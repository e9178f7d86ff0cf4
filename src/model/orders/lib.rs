//! An operation changes several objects. A client asks any server for its [`Preview`], submits its [`Order`], and watches the
//! [`Operation`] while the leader carries it out.
//!
//! [`plan`] and [`progress`] are the contract between the leader and the code of each kind of order.

pub mod application;
mod operation;
pub mod plan;
pub mod progress;
pub mod site;
pub mod volume;

pub use operation::{Failure, Note, Operation, Part, State, Subject};

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// GET lists the [`Operation`]s, and POST takes a [`Submission`]. GET of `PATH/ID` returns one. DELETE of that cancels it, or
/// forgets it if it has ended.
pub const PATH: &str = "/coracle/operations";
/// POST takes an [`Order`], and returns its [`Preview`].
pub const PREVIEW_PATH: &str = "/coracle/operations/preview";
/// GET with `namespace`, and perhaps `name`, lists the [`application::Verb`]s that the user can order now.
pub const VERBS_PATH: &str = "/coracle/operations/verbs";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Order {
    Application(application::Order),
    Site(site::Order),
    Volume(volume::Order),
}

impl From<application::Order> for Order {
    fn from(order: application::Order) -> Order {
        Order::Application(order)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Submission {
    pub order: Order,
    /// The preview's warnings, once a person has seen them. Any other warning refuses the order.
    #[serde(default)]
    pub accepted: BTreeSet<String>,
}

/// What an order would do now. All texts are sentences.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Preview {
    /// Empty if there is nothing to do.
    pub steps: Vec<String>,
    /// What stays as it is, and why.
    pub notes: Vec<String>,
    /// These need a person's consent.
    pub warnings: Vec<String>,
    /// The names of the objects that change.
    pub changes: Vec<String>,
}
