//! `spec.successPolicy`: when an Indexed Job succeeds before all its indexes have.
//! <https://kubernetes.io/docs/concepts/workloads/controllers/job/#success-policy>

use super::indexes::Indexes;
use super::spec::Spec;

/// The condition's message if a rule is met.
pub fn matched_rule(spec: &Spec<'_>, succeeded: &Indexes) -> Option<String> {
    let policy = spec.fields.success_policy.as_ref()?;
    if succeeded.is_empty() {
        return None;
    }
    let completions = spec.completions.unwrap_or(0);
    let rule = policy.rules.iter().position(|rule| {
        let enough = |count: i32| {
            rule.succeeded_count
                .is_some_and(|required| count >= required)
        };
        match &rule.succeeded_indexes {
            Some(text) => {
                let indexes = Indexes::parse(text, completions);
                let count = indexes.overlap(succeeded);
                !indexes.is_empty() && (count == indexes.count() || enough(count))
            }
            None => enough(succeeded.count()),
        }
    })?;
    Some(format!("Matched rules at index {rule}"))
}
