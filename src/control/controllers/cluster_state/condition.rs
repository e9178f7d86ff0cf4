//! A compact pod condition: a third of the size. Each pod has five or more conditions, and most only have status
//! `True`.

use coracle_object::interner::Interner;
use k8s_openapi::api::core::v1::PodCondition;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use std::sync::Arc;

/// Interned types and statuses: all pods share about a dozen strings.
static INTERNED: Interner<str> = Interner::new();

#[derive(Debug, Clone, PartialEq)]
pub struct Condition {
    pub type_: Arc<str>,
    pub status: Arc<str>,
    pub last_transition_time: Option<Time>,
    /// The full condition, if it has other fields.
    full: Option<Box<PodCondition>>,
}

impl From<PodCondition> for Condition {
    fn from(condition: PodCondition) -> Condition {
        let brief = PodCondition {
            type_: condition.type_.clone(),
            status: condition.status.clone(),
            last_transition_time: condition.last_transition_time.clone(),
            ..PodCondition::default()
        };
        Condition {
            type_: INTERNED.intern_str(&condition.type_),
            status: INTERNED.intern_str(&condition.status),
            last_transition_time: condition.last_transition_time.clone(),
            full: (condition != brief).then(|| Box::new(condition)),
        }
    }
}

impl Condition {
    pub fn is_true(&self) -> bool {
        &*self.status == "True"
    }

    /// The original condition.
    pub fn to_pod_condition(&self) -> PodCondition {
        match &self.full {
            Some(condition) => (**condition).clone(),
            None => PodCondition {
                type_: self.type_.to_string(),
                status: self.status.to_string(),
                last_transition_time: self.last_transition_time.clone(),
                ..PodCondition::default()
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn all_fields_are_kept() {
        let time = "2026-01-01T00:00:00Z";
        for (condition, is_brief) in [
            (
                json!({"type": "Ready", "status": "True", "lastTransitionTime": time}),
                true,
            ),
            (json!({"type": "Ready", "status": "False"}), true),
            (
                json!({"type": "Ready", "status": "False", "reason": "ContainersNotReady"}),
                false,
            ),
            (
                json!({"type": "x", "status": "Unknown", "observedGeneration": 3}),
                false,
            ),
        ] {
            let original: PodCondition = serde_json::from_value(condition).unwrap();
            let stored = Condition::from(original.clone());
            assert_eq!(
                (stored.to_pod_condition(), stored.full.is_none()),
                (original, is_brief)
            );
        }
    }
}
