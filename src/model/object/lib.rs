//! The Kubernetes object model: names, selectors, quantities.
//!
//! Parses strings and JSON into validated types. Pure functions without storage, HTTP or nodes; the cache in `interner`
//! only saves memory. The exception is `clock`, which holds the time for timestamps.

pub mod address_pool;
pub mod clock;
pub mod conditions;
pub mod cron;
pub mod data_holders;
pub mod decode;
pub mod documents;
pub mod duration;
pub mod excerpt;
pub mod footprint;
pub mod formatted_quantity;
pub mod host_port;
pub mod interner;
pub mod ip_family;
pub mod json_fields;
pub mod json_path;
pub mod json_text;
pub mod local_volume;
pub mod names;
pub mod network_policy;
pub mod node_selector;
pub mod placement;
pub mod pod;
pub mod quantity;
pub mod quota;
pub mod selector;
pub mod sha256;
pub mod storage;
pub mod storage_version;
pub mod string_formats;
pub mod taint;
pub mod text;
pub mod time;
pub mod topology;
pub mod url;
pub mod varint;
pub mod vni;
pub mod volume_matching;
pub mod yaml;
pub mod yaml_numbers;

mod field_selector;
mod label_selector;

#[cfg(test)]
mod any_text_tests;
