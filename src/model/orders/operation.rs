//! How far an operation is, as its clients see it.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    pub id: String,
    /// Such as "stop of shop".
    pub title: String,
    pub subject: Subject,
    /// The subject's parts that it concerns. Empty: all.
    pub scope: BTreeSet<String>,
    /// A later order for the same parts is refused. Otherwise that cancels this one.
    pub is_exclusive: bool,
    pub deletes_data: bool,
    pub user: String,
    pub state: State,
    /// When it was ordered or has ended, in Unix seconds of the cluster time.
    pub since: i64,
    /// The one that has changed last comes last.
    pub parts: Vec<Part>,
    pub notes: Vec<Note>,
    /// Why it has failed or was cancelled.
    pub failure: Option<Failure>,
    /// What a client needs for its next step. Its type depends on the kind of order.
    pub result: Option<serde_json::Value>,
}

impl Operation {
    /// The answer to a later order, if this one is exclusive.
    pub fn refusal(&self) -> String {
        let Operation { id, title, .. } = self;
        format!("the {title} has not ended: wait for it, or run `coracle operation cancel {id}`")
    }

    /// Whether it may change one of these parts of the subject.
    pub fn concerns(&self, subject: &Subject, scope: &BTreeSet<String>) -> bool {
        self.subject.overlaps(subject)
            && (scope.is_empty() || self.scope.is_empty() || !self.scope.is_disjoint(scope))
    }
}

/// The object that an operation is about.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subject {
    pub kind: String,
    pub namespace: String,
    pub name: String,
}

impl Subject {
    /// The name that stands for all objects of the namespace, or without one for those of the cluster.
    pub const ALL: &str = "*";

    fn overlaps(&self, other: &Subject) -> bool {
        self == other || self.includes(other) || other.includes(self)
    }

    fn includes(&self, other: &Subject) -> bool {
        self.name == Subject::ALL
            && self.kind == other.kind
            && (self.namespace.is_empty() || self.namespace == other.namespace)
    }

    pub fn application(namespace: &str) -> Subject {
        Subject {
            kind: "Namespace".to_owned(),
            namespace: String::new(),
            name: namespace.to_owned(),
        }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum State {
    /// For the leader, or for the end of an operation that it replaces.
    #[default]
    Waiting,
    Running,
    /// It finishes a step that must not be left half done, or cleans up.
    Cancelling,
    Done,
    Failed,
    Cancelled,
}

impl State {
    pub fn has_ended(self) -> bool {
        matches!(self, State::Done | State::Failed | State::Cancelled)
    }
}

/// A container, a workload or a claim, with its state in a few words.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    pub name: String,
    pub state: String,
}

/// Sentences about a result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Note {
    pub text: String,
    pub is_warning: bool,
}

/// As an error of a step, it lets the client show the pod's diagnosis. That has lines of its log, so it is not stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    pub message: String,
    /// In the application's namespace.
    pub pod: Option<String>,
}

impl Failure {
    pub fn new(message: impl Into<String>) -> Failure {
        Failure {
            message: message.into(),
            pod: None,
        }
    }
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Failure {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_claims_overlap_with_each() {
        let data = Subject::claim("shop", "data");
        for (other, expected) in [
            (Subject::claim("shop", Subject::ALL), true),
            (Subject::claim("", Subject::ALL), true),
            (Subject::claim("blog", Subject::ALL), false),
            (Subject::claim("shop", "cache"), false),
        ] {
            let both_ways = (data.overlaps(&other), other.overlaps(&data));
            assert_eq!(both_ways, (expected, expected), "{other:?}");
        }
    }
}
