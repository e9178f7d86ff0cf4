//! Admission by users' configurations: what webhooks and policies know of a request, and which requests concern them.
//! <https://kubernetes.io/docs/reference/access-authn-authz/extensible-admission-controllers/>
//!
//! Everything is pure: the API server passes in the request and what is read of the cluster.

mod attributes;
pub mod policy;
mod review;
mod rule_validation;
mod rules;

pub use attributes::{
    Attributes, GroupVersionKind, GroupVersionResource, Operation, ResourceVersion, UserInfo,
};
pub use review::{ReviewVersion, Verdict};
pub use rule_validation::validate as validate_rules;
pub use rules::{Matcher, is_exempt};
