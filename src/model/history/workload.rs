//! The name under which a pod is recorded.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};
use std::fmt;

/// A CronJob starts its Job after the scheduled minute, and the Job may create pods for this long.
const RUN_AGE_MAX_MINUTES: i64 = 366 * 24 * 60;
/// The scheduled minute comes from the leader's clock, and the pod's time may come from an earlier leader's.
const RUN_AGE_MIN_MINUTES: i64 = -24 * 60;

/// A controller of pods, or a pod without one.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Workload {
    pub kind: String,
    #[serde(default)]
    pub namespace: String,
    pub name: String,
}

impl Workload {
    pub fn new(kind: &str, namespace: &str, name: &str) -> Workload {
        Workload {
            kind: kind.to_owned(),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        }
    }

    /// The sum of the smallest workloads, where there are too many. It belongs to no namespace.
    pub fn others() -> Workload {
        Workload::new("", "", "others")
    }

    pub fn of_pod(pod: &ObjectMeta) -> Workload {
        let name = pod.name.as_deref().unwrap_or_default();
        let hash = (pod.labels.as_ref()).and_then(|labels| labels.get("pod-template-hash"));
        let mut owners = pod.owner_references.iter().flatten();
        let owner = owners.find(|owner| owner.controller == Some(true));
        let (kind, owner) = owner.map_or(("Pod", name), |owner| {
            coracle_object::pod::workload((&owner.kind, &owner.name), hash.map_or("", |it| it))
        });

        let created = pod.creation_timestamp.as_ref();
        Workload::new(kind, pod.namespace.as_deref().unwrap_or_default(), owner)
            .into_recorded(name, created.map(|created| created.0.as_second()))
    }

    /// Takes a pod's workload as `status` names it, with the pod's name and its creation in Unix seconds. All runs of a CronJob
    /// are one workload here. A static pod is its own, although its mirror belongs to the Node.
    pub fn into_recorded(self, pod: &str, created: Option<i64>) -> Workload {
        let cron_job = created.and_then(|created| cron_job_of(&self.name, created));
        match (self.kind.as_str(), cron_job) {
            ("Node", _) => Workload::new("Pod", &self.namespace, pod),
            ("Job", Some(cron_job)) => Workload::new("CronJob", &self.namespace, cron_job),
            _ => self,
        }
    }
}

/// Nodes may not read Jobs, but a CronJob names its Job after the scheduled minute. A date such as 20270109 is no recent minute.
fn cron_job_of(job: &str, pod_created: i64) -> Option<&str> {
    let (name, minute) = job.rsplit_once('-')?;
    let age = pod_created / 60 - i64::from(minute.parse::<u32>().ok()?);
    (RUN_AGE_MIN_MINUTES..RUN_AGE_MAX_MINUTES)
        .contains(&age)
        .then_some(name)
}

/// As commands take it: `deployment/web`.
impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind.as_str() {
            "" => f.write_str(&self.name),
            kind => write!(f, "{}/{}", kind.to_lowercase(), self.name),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_pod_is_recorded_under_the_object_that_users_know() {
        for (kind, name, expected) in [
            ("ReplicaSet", "web-5f6d", "deployment/web"),
            ("ReplicaSet", "plain", "replicaset/plain"),
            ("StatefulSet", "db-29991600", "statefulset/db-29991600"),
            ("Job", "report-29991600", "cronjob/report"),
            ("Job", "report-20270109", "job/report-20270109"),
            ("Job", "report-7", "job/report-7"),
            ("Node", "pi", "pod/p"),
        ] {
            let pod = json!({
                "name": "p", "namespace": "shop", "creationTimestamp": "2027-01-09T12:00:05Z",
                "labels": {"pod-template-hash": "5f6d"},
                "ownerReferences": [{"apiVersion": "v1", "uid": "u", "kind": kind, "name": name, "controller": true}],
            });
            let workload = Workload::of_pod(&serde_json::from_value(pod).unwrap());
            assert_eq!(workload.to_string(), expected);
        }
    }
}
