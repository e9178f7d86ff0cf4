//! The attributes of a request (upstream's `admission.Attributes`).

use coracle_object::json_fields::FieldsMut;
use serde_json::{Value, json};
use std::collections::BTreeMap;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    Create,
    Update,
    Delete,
    Connect,
}

impl Operation {
    pub fn as_str(self) -> &'static str {
        match self {
            Operation::Create => "CREATE",
            Operation::Update => "UPDATE",
            Operation::Delete => "DELETE",
            Operation::Connect => "CONNECT",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct GroupVersionResource {
    /// Empty for core.
    pub group: &'static str,
    pub version: &'static str,
    /// `pods`
    pub resource: &'static str,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct GroupVersionKind {
    pub group: &'static str,
    pub version: &'static str,
    pub kind: &'static str,
}

/// One version of a resource, and the kind of the objects in requests to it. For a subresource such as `scale` that kind
/// belongs to another group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct ResourceVersion {
    pub resource: GroupVersionResource,
    pub kind: GroupVersionKind,
}

#[derive(Debug, Clone, Copy)]
pub struct UserInfo<'a> {
    pub name: &'a str,
    pub uid: &'a str,
    pub groups: &'a [String],
    pub extra: &'a BTreeMap<String, Vec<String>>,
}

/// A request as admission sees it.
#[derive(Debug, Clone, Copy)]
pub struct Attributes<'a> {
    pub operation: Operation,
    /// The version that the client asked for.
    pub requested: ResourceVersion,
    /// The version that `object` and `old_object` have.
    pub stored: ResourceVersion,
    /// `status`; empty for the resource itself.
    pub subresource: &'a str,
    /// For a Namespace its own name; empty for other cluster-wide resources.
    pub namespace: &'a str,
    /// Empty if the API server will generate it.
    pub name: &'a str,
    pub user: UserInfo<'a>,
    /// `None` for a deletion.
    pub object: Option<&'a Value>,
    /// `None` for a creation.
    pub old_object: Option<&'a Value>,
    /// `CreateOptions`, `UpdateOptions` or `DeleteOptions`; `None` for a connection.
    pub options: Option<&'a Value>,
    pub dry_run: bool,
}

impl Attributes<'_> {
    /// The fields of an `AdmissionRequest` except `uid`, `object` and `oldObject`. `matched`: the version that the
    /// webhook or policy asked for.
    pub fn to_request(&self, matched: &ResourceVersion) -> Value {
        let mut request = json!({
            "kind": kind_value(&matched.kind),
            "resource": resource_value(&matched.resource),
            "requestKind": kind_value(&self.requested.kind),
            "requestResource": resource_value(&self.requested.resource),
            "operation": self.operation.as_str(),
            "userInfo": self.user.to_value(),
            "dryRun": self.dry_run,
        });
        for (field, text) in [
            ("subResource", self.subresource),
            ("requestSubResource", self.subresource),
            ("name", self.name),
            ("namespace", self.namespace),
        ] {
            if !text.is_empty() {
                request.set(field, text);
            }
        }
        if let Some(options) = self.options {
            request.set("options", options.clone());
        }
        request
    }
}

impl UserInfo<'_> {
    /// As `UserInfo` of `authentication.k8s.io/v1`.
    fn to_value(self) -> Value {
        let mut user = json!({"username": self.name});
        if !self.uid.is_empty() {
            user.set("uid", self.uid);
        }
        if !self.groups.is_empty() {
            user.set("groups", json!(self.groups));
        }
        if !self.extra.is_empty() {
            user.set("extra", json!(self.extra));
        }
        user
    }
}

fn kind_value(kind: &GroupVersionKind) -> Value {
    json!({"group": kind.group, "version": kind.version, "kind": kind.kind})
}

fn resource_value(resource: &GroupVersionResource) -> Value {
    json!({"group": resource.group, "version": resource.version, "resource": resource.resource})
}
