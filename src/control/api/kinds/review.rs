//! Kinds that are requests and never stored: access and token reviews, token requests.

use super::{Kind, Strategy};

pub struct Review;

impl Strategy for Review {}

impl Kind {
    /// Whether this is core's `componentstatuses`, which are computed.
    pub fn is_component_status(&self) -> bool {
        self.group.is_empty() && self.plural == "componentstatuses"
    }

    /// Whether a create is answered instead of stored.
    pub fn is_review(&self) -> bool {
        matches!(self.group, "authentication.k8s.io" | "authorization.k8s.io")
    }

    /// Whether this is core's `bindings`: a create binds a pod and stores nothing.
    pub fn is_bindings(&self) -> bool {
        self.group.is_empty() && self.plural == "bindings"
    }
}

/// Body of a service account's `token` subresource; not a resource itself.
static TOKEN_REQUEST: Kind = Kind::new(
    "authentication.k8s.io",
    "TokenRequest",
    ["serviceaccounts", ""],
    &Review,
);

pub fn token_request() -> &'static Kind {
    &TOKEN_REQUEST
}
