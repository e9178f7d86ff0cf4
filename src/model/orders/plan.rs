//! What a server makes of an order. It reads the cluster as the user, and changes nothing.

use crate::{Preview, Subject};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

pub struct Plan<Task> {
    pub header: Header,
    pub preview: Preview,
    /// It is stored, so each leader takes the same steps.
    pub task: Task,
}

impl<Task> Plan<Task> {
    pub fn map<Other>(self, wrap: impl FnOnce(Task) -> Other) -> Plan<Other> {
        Plan {
            header: self.header,
            preview: self.preview,
            task: wrap(self.task),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Header {
    /// Such as "stop of shop". Operations with the same title run side by side.
    pub title: String,
    pub subject: Subject,
    /// The subject's parts that it concerns. Empty: all.
    pub scope: BTreeSet<String>,
    /// A later order for the same parts is refused. Otherwise that cancels this one.
    pub is_exclusive: bool,
    pub deletes_data: bool,
    /// Those of its steps. They also let another user watch and cancel it.
    pub rights: BTreeSet<Right>,
}

/// The `resourceAttributes` of an access review.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Right {
    pub verb: String,
    pub group: String,
    pub resource: String,
    pub subresource: String,
    /// Empty: in the whole cluster.
    pub namespace: String,
    /// Empty: any object.
    pub name: String,
}

impl Right {
    /// `resource` is as for `kubectl auth can-i`: `pods/exec`, or `deployments.apps`.
    pub fn new(verb: &str, resource: &str, namespace: &str) -> Right {
        let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
        let (resource, group) = resource.split_once('.').unwrap_or((resource, ""));
        Right {
            verb: verb.to_owned(),
            group: group.to_owned(),
            resource: resource.to_owned(),
            subresource: subresource.to_owned(),
            namespace: namespace.to_owned(),
            name: String::new(),
        }
    }

    #[must_use]
    pub fn named(self, name: &str) -> Right {
        let name = name.to_owned();
        Right { name, ..self }
    }
}

/// Such as "patch pods in namespace shop".
impl std::fmt::Display for Right {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.verb, self.resource)?;
        if !self.subresource.is_empty() {
            write!(f, "/{}", self.subresource)?;
        }
        match self.namespace.as_str() {
            "" => f.write_str(" in the whole cluster"),
            namespace => write!(f, " in namespace {namespace}"),
        }
    }
}
