//! Server-side apply: who owns which fields, and what an applied object changes.
//!
//! Follows `sigs.k8s.io/structured-merge-diff` and the field managers of `k8s.io/apimachinery`.
//! <https://kubernetes.io/docs/reference/using-api/server-side-apply/>

mod apply;
mod check;
pub mod compact;
mod compare;
mod field_set;
mod items;
mod last_applied;
mod managers;
mod merge;
mod path;
mod select;
mod update;

#[cfg(test)]
mod tests;

pub use apply::{Applied, ApplyError, Conflict, apply};
pub use check::check;
pub use field_set::FieldSet;
pub use managers::{Manager, Managers, Operation};
pub use merge::merge;
pub use update::update;

use crate::model::Type;
use serde_json::Value;
use std::borrow::Cow;
use std::sync::LazyLock;

/// The API versions of a kind.
pub trait Versions {
    /// The kind's type in an API version; `None` if it is not served.
    fn type_in(&self, api_version: &str) -> Option<Type<'_>>;

    /// Converts an object to another version that is served.
    fn convert<'v>(&self, object: &'v Value, api_version: &str) -> Cow<'v, Value>;
}

/// A write request.
#[derive(Debug, Clone)]
pub struct Request<'a> {
    pub manager: &'a str,
    pub api_version: &'a str,
    /// Empty for the object itself.
    pub subresource: &'a str,
    pub seconds: i64,
    /// Fields that this path of the API does not change, like `status`.
    pub ignored: &'a FieldSet,
}

impl Request<'_> {
    /// The entry of the request's manager, without fields.
    fn entry(&self, operation: Operation) -> Manager {
        Manager {
            name: if self.manager.is_empty() {
                "unknown"
            } else {
                self.manager
            }
            .to_owned(),
            operation,
            api_version: self.api_version.to_owned(),
            subresource: self.subresource.to_owned(),
            seconds: None,
            fields: FieldSet::default(),
        }
    }
}

/// Fields that identify an object or that the server manages. Nobody owns them.
static SERVERS_FIELDS: LazyLock<FieldSet> = LazyLock::new(|| {
    FieldSet::of(&[
        &["apiVersion"],
        &["kind"],
        &["metadata"],
        &["metadata", "name"],
        &["metadata", "namespace"],
        &["metadata", "creationTimestamp"],
        &["metadata", "selfLink"],
        &["metadata", "uid"],
        &["metadata", "clusterName"],
        &["metadata", "generation"],
        &["metadata", "managedFields"],
        &["metadata", "resourceVersion"],
    ])
});

fn without_metadata(fields: FieldSet) -> FieldSet {
    fields.difference(&SERVERS_FIELDS)
}
