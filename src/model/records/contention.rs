//! Names for objects that Coracle and another controller both write.

/// The cause of the 409 with which the API server delays a component's correction.
pub const BACK_OFF_CAUSE: &str = "ObjectContested";

/// Stands for a controller that has only removed something, because `managedFields` do not record that.
pub const UNKNOWN_MANAGER: &str = "unknown";

/// Whether this name in `managedFields` belongs to one of Coracle's components.
pub fn is_own_manager(name: &str) -> bool {
    matches!(
        name,
        "coracle" | "kube-controller-manager" | "kube-scheduler" | "kubelet"
    )
}
