//! Node labels for its location.
//! <https://kubernetes.io/docs/reference/labels-annotations-taints/>

pub const HOSTNAME: &str = "kubernetes.io/hostname";
pub const ZONE: &str = "topology.kubernetes.io/zone";
pub const REGION: &str = "topology.kubernetes.io/region";
