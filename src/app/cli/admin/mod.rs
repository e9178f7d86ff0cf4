//! The verbs that run a node, or need its host.

pub mod backup_disk;
pub mod configure;
pub mod demo;
pub mod doctor;
pub mod hello;
pub mod host;
pub mod host_step;
pub mod move_data;
pub mod net;
pub mod profile;
pub mod ps;
pub mod recover;
pub mod report;
pub mod reset;
pub mod restore;
pub mod secrets_key;
pub mod service_file;
pub mod snapshot;
pub mod up;
pub mod upgrade;
pub mod witness;
pub mod witness_program;
