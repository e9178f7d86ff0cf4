//! Why a pod fits on no node, in upstream's words. A pod's condition carries only this text: the scheduler writes it,
//! and `coracle why` recognises it.

pub const CORDONED: &str = "node(s) were unschedulable";
/// Followed by the taint.
pub const TAINT: &str = "node(s) had untolerated taint";
pub const NODE_AFFINITY: &str = "node(s) didn't match Pod's node affinity/selector";
pub const PORTS: &str = "node(s) didn't have free ports for the requested pod ports";
pub const TOO_MANY_PODS: &str = "Too many pods";
/// Followed by the name of the resource.
pub const INSUFFICIENT: &str = "Insufficient";
pub const SPREAD: &str = "node(s) didn't match pod topology spread constraints";
pub const SPREAD_LABEL: &str =
    "node(s) didn't match pod topology spread constraints (missing required label)";
pub const AFFINITY: &str = "node(s) didn't match pod affinity rules";
pub const ANTI_AFFINITY: &str = "node(s) didn't match pod anti-affinity rules";
pub const OTHERS_ANTI_AFFINITY: &str = "node(s) didn't satisfy existing pods anti-affinity rules";
pub const VOLUME_AFFINITY: &str = "node(s) didn't match PersistentVolume's node affinity";
pub const NO_VOLUME: &str = "node(s) didn't find available persistent volumes to bind";
pub const CLAIM_IN_USE: &str =
    "node has pod using PersistentVolumeClaim with the same name and ReadWriteOncePod access mode";
pub const NO_VICTIMS: &str = "No preemption victims found for incoming pod";
