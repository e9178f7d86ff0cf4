//! CustomResourceDefinitions: their checks, and the schemas of custom objects.
//!
//! Everything here is a pure function of JSON. For the definitions themselves:
//!
//! ```text
//! default_definition(&mut object);             fills in `singular`, `listKind`, `conversion`, …
//! prepare_definition(&mut object, old);        `status` before a create or update, with the version that is stored now
//! check_definition(&object, old)               upstream's errors
//! next_status(&definition, &others, now)       accepted names and conditions, from the other definitions of the group
//! deletion_status(&definition, has_begun, now) after its deletion, until its objects are gone
//! ```
//!
//! For their objects, [`Definition::compile`] reads an established definition. Its [`Version`]s decode (`prune`), default
//! and validate objects, and have their type for server-side apply. [`open_api()`] publishes the schemas.
//! [`ConversionWebhook`] writes the request to a webhook that converts objects, and checks its answer.

mod columns;
mod conversion_review;
mod definition;
mod errors;
mod field_path;
mod formats;
mod go_format;

mod merge_type;
mod names;
mod open_api;
mod path;
mod rules;
mod structural;
mod validation;
mod version;

#[cfg(test)]
mod bad_input_tests;
#[cfg(test)]
mod testing;

pub use columns::Column;
pub use conversion_review::ConversionWebhook;
pub use definition::{
    Definition, check_admission_webhook, check_definition, compare_versions, default_definition,
    deletion_status, deprecation_warning, next_status, prepare_definition,
};
pub use names::check_label as check_dns1035_label;
pub use open_api::{open_api, open_api_prefix};
pub use version::{FieldPath, ScalePaths, Version};
