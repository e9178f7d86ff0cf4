//! Continues from the objects that earlier releases have stored.

pub mod canonical_template;
pub mod replacement;
