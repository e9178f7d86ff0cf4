//! The answer: what has happened to each object, or would happen in a dry run.

use super::changes::Change;
use coracle_manifests::manifest::ObjectId;
use serde::Serialize;

#[derive(Debug, Serialize)]
pub struct Report {
    /// In the order of the text.
    pub entries: Vec<Entry>,
}

#[derive(Debug, Serialize)]
pub struct Entry {
    /// `None`: the entry is about the whole text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub object: Option<ObjectId>,
    #[serde(flatten)]
    pub outcome: Outcome,
}

impl Entry {
    pub fn of_text(problem: Problem) -> Entry {
        Entry {
            object: None,
            outcome: problem.into(),
        }
    }
}

#[derive(Debug, Serialize)]
#[serde(tag = "outcome")]
pub enum Outcome {
    Created,
    Changed {
        changes: Vec<Change>,
        /// The number of further changes.
        more: usize,
    },
    Unchanged,
    /// A dry run cannot check the object fully, because it needs another one that the same request writes.
    Unchecked {
        needs: ObjectId,
    },
    Failed {
        problems: Vec<Problem>,
    },
    /// The write has failed in a way that may have left it in effect.
    Unknown {
        problems: Vec<Problem>,
    },
    /// An earlier object has failed.
    NotApplied,
}

impl Outcome {
    pub fn is_failure(&self) -> bool {
        matches!(self, Outcome::Failed { .. } | Outcome::Unknown { .. })
    }
}

#[derive(Debug, Serialize)]
pub struct Problem {
    /// In the whole text, from 1.
    pub line: usize,
    pub message: String,
}

impl From<Problem> for Outcome {
    fn from(problem: Problem) -> Outcome {
        Outcome::Failed {
            problems: vec![problem],
        }
    }
}
