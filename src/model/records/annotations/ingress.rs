//! The Service of the built-in ingress, and its identity for NetworkPolicies.

pub const NAMESPACE: &str = "kube-system";
pub const SERVICE: &str = "coracle-ingress";
/// Policies see the ingress as a pod of [`NAMESPACE`] whose only label is this, with the value [`SERVICE`].
pub const NAME_LABEL: &str = "app.kubernetes.io/name";
/// With the value [`MANAGER`], it tells the Service from a user's Service of the same name.
pub const MANAGER_LABEL: &str = "app.kubernetes.io/managed-by";
pub const MANAGER: &str = "coracle";
/// On the Service: the addresses that the user has chosen, separated by commas.
pub const CHOSEN_ADDRESSES: &str = "metallb.io/loadBalancerIPs";
