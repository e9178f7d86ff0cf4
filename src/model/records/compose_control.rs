//! How `coracle compose` stops, restarts and enters containers, and runs commands once.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// A person has stopped the pod, as JSON. It stays as a finished pod, with its log and its files.
/// - On: Pod
/// - Set by: `coracle compose`; editor
/// - Section: Names that Coracle sets
pub const STOP: &str = "coracle.dev/compose-stop";
/// The service whose settings the command of `coracle compose run` has.
/// - On: Any object (label)
/// - Set by: `coracle compose`; anybody who may change the object
/// - Section: Names that Coracle sets
pub const ONE_OFF: &str = "coracle.dev/compose-one-off";
/// The Compose service, or the container of this name, starts its command only when a client has attached, so that no
/// output is lost.
/// - On: Pod
/// - Set by: `coracle compose run`, `coracle run`; editor
/// - Section: Names that Coracle sets
pub const AWAITS_ATTACH: &str = "coracle.dev/compose-awaits-attach";
/// The `start_interval` of each container in seconds, as JSON. New pods get it from their Deployment.
/// - On: Deployment, Pod
/// - Set by: `coracle compose`, the leader; editor
/// - Section: Names that Coracle sets
pub const START_INTERVALS: &str = "coracle.dev/compose-start-intervals";

/// Parameters of `pods/exec` for Compose services. With the first three it runs no command.
pub mod exec {
    /// Restarts the container. The value is its grace period in seconds.
    pub const RESTART: &str = "coracleRestart";
    /// Sends the signal with this number. With 0, commands of 0.4.0 check that the node knows these parameters.
    pub const SIGNAL: &str = "coracleSignal";
    /// With 1 it freezes the container's processes, and with 0 it thaws them.
    pub const PAUSE: &str = "coraclePause";
    /// Runs the command as `USER[:GROUP]`.
    pub const USER: &str = "coracleUser";
}

/// With this parameter, `pods/log` begins with the earlier runs of a Compose service.
pub const ALL_RUNS: &str = "coracleAllRuns";

/// The value of [`STOP`]. The pod's `activeDeadlineSeconds` ends it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Stop {
    /// Counts the stops of the service.
    pub number: i64,
    /// While the Deployment has this generation, it gets no new pod. `None`: a new pod follows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub generation: Option<i64>,
    /// With 0, the containers get SIGKILL and nothing else.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grace_seconds: Option<u32>,
}

impl Stop {
    /// The merge patch that ends a pod.
    pub fn patch(self) -> Value {
        json!({"metadata": {"annotations": {STOP: json!(self).to_string()}}, "spec": {"activeDeadlineSeconds": 1}})
    }

    pub fn of(pod: &ObjectMeta) -> Option<Stop> {
        serde_json::from_str(pod.annotations.as_ref()?.get(STOP)?).ok()
    }
}
