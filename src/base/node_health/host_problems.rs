//! Problems of this node's host and of its place in the cluster, while they last. `coracle status` shows them.

use crate::HostCode;
use crate::registry::REGISTRY;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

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

/// Replaces the problem with this code, and logs a new one.
pub fn set(code: HostCode, problem: HostProblem) {
    insert(code.as_str(), problem);
}

/// Sets or clears the problem of one subject, such as a volume.
pub fn set_for(code: HostCode, subject: &str, problem: Option<HostProblem>) {
    let key = key(code, subject);
    match problem {
        Some(problem) => insert(&key, problem),
        None => drop(REGISTRY.problems.lock().remove(&key)),
    }
}

/// Sets a problem that ends after `time`, unless it is set again.
pub fn set_for_a_while(code: HostCode, subject: &str, problem: HostProblem, time: Duration) {
    let key = key(code, subject);
    REGISTRY
        .expiries
        .lock()
        .insert(key.clone(), Instant::now() + time);
    insert(&key, problem);
}

/// The code in a key of a [`Report`].
pub fn code_of(key: &str) -> &str {
    key.split_once('/').map_or(key, |(code, _)| code)
}

/// The subject in a key of a [`Report`], or an empty text.
pub fn subject_of(key: &str) -> &str {
    key.split_once('/').map_or("", |(_, subject)| subject)
}

pub(crate) fn key(code: HostCode, subject: &str) -> String {
    match subject {
        "" => code.as_str().to_owned(),
        _ => format!("{}/{subject}", code.as_str()),
    }
}

fn insert(key: &str, problem: HostProblem) {
    let mut problems = REGISTRY.problems.lock();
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

pub fn clear(code: HostCode) {
    REGISTRY.problems.lock().remove(code.as_str());
}

/// Whether [`set`] has stored a problem with this code.
pub fn has(code: HostCode) -> bool {
    REGISTRY.problems.lock().contains_key(code.as_str())
}

/// All problems, with the duties that are overdue now.
pub fn report() -> Report {
    let now = Instant::now();
    for (key, _) in REGISTRY
        .expiries
        .lock()
        .extract_if(.., |_, end| *end <= now)
    {
        REGISTRY.problems.lock().remove(&key);
    }

    let mut report = REGISTRY.duties.lock().overdue(now);
    report.extend(REGISTRY.problems.lock().clone());
    report
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_for_a_while_ends_by_itself() {
        for (time, is_shown) in [(Duration::from_hours(1), true), (Duration::ZERO, false)] {
            set_for_a_while(HostCode::ApiClientLoad, "a", HostProblem::default(), time);
            assert_eq!(report().contains_key("ApiClientLoad/a"), is_shown);
        }
    }
}
