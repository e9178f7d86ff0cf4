//! The verbs that talk to a cluster. A node's program has them, and so has the client for laptops.
//!
//! They depend on nothing that a node runs. The few that also look at a node on this host ask [`local_node`].

// Its `print!` and `println!` replace those of the standard library, which panic if the output fails.
#[macro_use]
extern crate coracle_kubectl;

mod alert_settings;
mod alerts;
mod app;
mod audit;
pub mod backup;
mod certs;
pub mod client;
pub mod command_line;
mod completion;
pub mod compose;
pub mod confirm;
mod console;
mod encryption;
pub mod global_flags;
pub mod help;
mod history;
mod image;
mod interrupts;
mod kubeconfig;
pub mod local_node;
pub mod node;
pub mod operation;
pub mod release;
mod release_publish;
mod release_site;
pub mod setting_changes;
pub mod setting_flags;
mod silences;
pub mod site;
pub mod status;
pub mod switches;
mod tls;
pub mod token;
mod ui;
mod verb;
pub mod version;
pub mod volume;
mod why;

pub use verb::Verb;
