//! Builds the objects of a kustomization, as `kubectl kustomize` does.
//!
//! Inputs are a directory and a function that reads paths; the output is the list of objects in the order in which
//! they are applied. Nothing here reads the disk except `files::read_from_disk`. Unsupported fields are errors, so a
//! result is never silently different from kubectl's.
//! <https://kubectl.docs.kubernetes.io/references/kustomize/kustomization/>

mod accumulate;
mod budget;
mod field_path;
mod field_specs;
mod files;
mod generators;
mod images;
mod kustomization;
mod labels;
mod merge;
pub mod name_hash;
mod names;
mod namespace;
pub mod other_formats;
mod patches;
mod pattern;
mod references;
mod replacements;
mod replicas;
mod resource;
mod resource_set;
mod scope;
mod selector;
mod sort;
mod value_path;
mod yaml;

pub use accumulate::{build, build_within};
pub use budget::Budget;
pub use files::{Found, read_from_disk};
pub use kustomization::FILE_NAMES;
pub use sort::{is_needed_by_others, sort_objects};

#[cfg(test)]
mod tests;
