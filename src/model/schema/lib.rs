//! The types of the Kubernetes API, as the API server sees them, and everything that walks over an object and its type.
//!
//! ARCHITECTURE.md names the other object models. All functions are pure: they take JSON values and return JSON values or
//! errors, bounded by the size and depth of their input. Every recursion follows a value or a set of fields, whose decoders
//! limit their depth.

#[cfg(test)]
mod agreement_tests;
mod builder;
mod built_in;
pub mod field_error;
mod model;
mod normalize;
pub mod openapi;
pub mod ownership;
pub mod patch;
pub mod protobuf;
mod text;
#[cfg(test)]
mod typed_tests;

pub use builder::{Builder, NewList, NewObject};
pub use built_in::{kind, pod_template};
pub use field_error::FieldError;
pub use model::{Field, Keys, ListKind, Merge, Scalar, Schema, Shape, Struct, Type, TypeId};
pub use normalize::{Problems, ZERO_MICRO_TIME, empty, normalize, round_up_to_milli};

/// Largest stored object, the same as etcd's default request limit (1.5 MiB).
pub const OBJECT_BYTES_MAX: usize = 1536 * 1024;
