//! Matches tolerations with taints.
//! <https://kubernetes.io/docs/concepts/scheduling-eviction/taint-and-toleration/>
//!
//! The newer operators `Gt` and `Lt` are behind a feature gate that is off by default; validation rejects them.

use k8s_openapi::api::core::v1::{Taint, Toleration};

fn non_empty(text: Option<&String>) -> Option<&str> {
    text.map(String::as_str).filter(|text| !text.is_empty())
}

/// Whether the toleration matches the taint.
pub fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
    let effect = non_empty(toleration.effect.as_ref()).is_none_or(|effect| effect == taint.effect);
    let key = non_empty(toleration.key.as_ref()).is_none_or(|key| key == taint.key);
    let value = match non_empty(toleration.operator.as_ref()) {
        Some("Exists") => true,
        Some("Equal") | None => {
            non_empty(toleration.key.as_ref()).is_some()
                && non_empty(toleration.value.as_ref()) == non_empty(taint.value.as_ref())
        }
        Some(_) => false,
    };
    effect && key && value
}

/// Whether one of the tolerations matches the taint.
pub fn is_tolerated(taint: &Taint, tolerations: &[Toleration]) -> bool {
    tolerations
        .iter()
        .any(|toleration| tolerates(toleration, taint))
}
