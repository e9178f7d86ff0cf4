//! Problems of this node's host and of its place in the cluster, while they last. `coracle status` shows them.

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The code of a node that its cluster has removed.
pub const REMOVED: &str = "NodeRemoved";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct HostProblem {
    /// Continues "node NAME …".
    pub predicate: String,
    pub remedy: String,
    /// Something does not work until a person acts.
    pub is_urgent: bool,
}

/// By code, as `coracle status` shows it. A code with several subjects has `CODE/SUBJECT` for each.
pub type Report = BTreeMap<String, HostProblem>;

static PROBLEMS: Mutex<Report> = Mutex::new(BTreeMap::new());

/// Replaces the problem with this code, and logs a new one.
pub fn set(code: &'static str, problem: HostProblem) {
    insert(code, problem);
}

/// Sets or clears the problem of one subject, such as a volume.
pub fn set_for(code: &'static str, subject: &str, problem: Option<HostProblem>) {
    let key = format!("{code}/{subject}");
    match problem {
        Some(problem) => insert(&key, problem),
        None => drop(PROBLEMS.lock().remove(&key)),
    }
}

/// The code in a key of a [`Report`].
pub fn code_of(key: &str) -> &str {
    key.split_once('/').map_or(key, |(code, _)| code)
}

fn insert(key: &str, problem: HostProblem) {
    let mut problems = PROBLEMS.lock();
    if problems.get(key) == Some(&problem) {
        return;
    }
    let HostProblem {
        predicate,
        remedy,
        is_urgent,
    } = &problem;
    if *is_urgent {
        tracing::error!("this node {predicate}; {remedy}");
    } else {
        tracing::warn!("this node {predicate}; {remedy}");
    }
    problems.insert(key.to_owned(), problem);
}

pub fn clear(code: &'static str) {
    PROBLEMS.lock().remove(code);
}

pub fn report() -> Report {
    PROBLEMS.lock().clone()
}
