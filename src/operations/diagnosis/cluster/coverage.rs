//! Why a claim has no backup, and the claims that the cluster's backups fail to cover. `backups` judges the schedules that exist.

use crate::cause::Cause;
use crate::gather::each;
use crate::gather::fetch;
use crate::problem::{Code, Problem, Severity};
use coracle_client::{Client, ClientError, object_path};
use coracle_object::clock::age_seconds;
use coracle_object::json_fields::{Fields, present, text};
use coracle_object::time::unix_seconds;
use coracle_records::backup_coverage::{BACKUP, Coverage};
use coracle_records::cluster_backup::{NAME, NAMESPACE, ORDER, Order, REPORT, Report};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

/// For the leader to give a new claim its schedule, and for the owner to opt out.
const GRACE_SECONDS: i64 = 600;
const NAMED_MAX: usize = 5;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum NoBackup {
    NotOrdered,
    OptedOut,
    Impossible,
    /// It has a schedule, or is about to get one.
    NotYet,
    /// The leader should have given it one by now.
    NoSchedule,
    /// It is not bound, and so has no data.
    NoVolume,
    /// It goes with its pod, or is the new volume of another claim.
    Temporary,
    /// Something could not be read.
    #[serde(other)]
    Unknown,
}

impl NoBackup {
    pub fn text(self) -> &'static str {
        match self {
            NoBackup::NotOrdered => "not set up",
            NoBackup::OptedOut => "opted out",
            NoBackup::Impossible => "impossible",
            NoBackup::NotYet => "not yet",
            NoBackup::NoSchedule => "no schedule",
            NoBackup::NoVolume => "no volume yet",
            NoBackup::Temporary => "temporary",
            NoBackup::Unknown => "unknown",
        }
    }
}

/// The ConfigMap of the cluster's backups, if they were ordered.
pub async fn read_backup_order(client: &Client) -> Result<Option<Value>, ClientError> {
    let path = object_path("", "v1", "configmaps", Some(NAMESPACE), Some(NAME), None);
    match fetch(client, &path, &[]).await {
        Err(error) if error.is_not_found() => Ok(None),
        found => found.map(Some),
    }
}

/// What the repository of that ConfigMap has. The uploads to an earlier place do not count.
pub fn backup_report(config_map: &Value) -> Result<Report, serde_json::Error> {
    let data = |key: &str| config_map.field(["data", key]).as_str().unwrap_or("{}");
    let order: Order = serde_json::from_str(data(ORDER))?;
    let report: Report = serde_json::from_str(data(REPORT))?;
    Ok(if report.place == order.place {
        report
    } else {
        Report::default()
    })
}

/// What decides whether the cluster backs a claim up.
pub struct Policy {
    /// When the backups were ordered.
    since: Option<i64>,
    /// Their metadata, by name.
    namespaces: BTreeMap<String, Value>,
}

/// The reason why a claim would have no backup.
#[derive(Debug, PartialEq, Eq)]
pub struct Verdict {
    pub reason: NoBackup,
    /// Why backups are impossible.
    pub obstacle: Option<String>,
    /// Backups were ordered, and should cover it by now.
    pub is_uncovered: bool,
}

impl Policy {
    /// `None`: the order is damaged, which the server that uploads reports.
    pub async fn read(client: &Client, only: Option<&str>) -> Result<Option<Policy>, ClientError> {
        let found = read_backup_order(client).await?;
        let order = found
            .map(|found| serde_json::from_str::<Order>(text(found.field("data").field(ORDER), "")));
        let Ok(order) = order.transpose() else {
            return Ok(None);
        };

        let mut namespaces = BTreeMap::new();
        let mut take = |namespace: Value| {
            let name = text(&namespace, "/metadata/name").to_owned();
            namespaces.insert(name, namespace.field("metadata").clone());
        };
        let path = object_path("", "v1", "namespaces", None, only, None);
        match only {
            Some(_) => take(fetch(client, &path, &[]).await?),
            None => each(client, &path, &mut take).await?,
        }

        let since = order.map(|order| order.since.as_second());
        Ok(Some(Policy { since, namespaces }))
    }

    /// For a claim without a schedule of its own. `None`: it cannot be decoded.
    pub fn judge(&self, claim: &Value, has_schedule: bool, now: i64) -> Option<Verdict> {
        let namespace = self.namespaces.get(text(claim, "/metadata/namespace"));
        let namespace = namespace.and_then(decode);
        let is_ordered = self.since.is_some();
        let coverage = Coverage::of(&decode(claim)?, namespace.as_ref(), false, is_ordered);

        let created = unix_seconds(text(claim, "/metadata/creationTimestamp"));
        let is_due = is_ordered
            && !present(claim, "/metadata/deletionTimestamp")
            && age_seconds(self.since.max(created)?, now) > GRACE_SECONDS;
        let reason = match coverage {
            Coverage::Temporary => NoBackup::Temporary,
            _ if text(claim, "/status/phase") == "Pending" => NoBackup::NoVolume,
            Coverage::Unbound => NoBackup::NoVolume,
            Coverage::OptedOut => NoBackup::OptedOut,
            Coverage::Impossible(_) => NoBackup::Impossible,
            Coverage::NotOrdered => NoBackup::NotOrdered,
            Coverage::Cluster if is_due && !has_schedule => NoBackup::NoSchedule,
            Coverage::Cluster | Coverage::Own => NoBackup::NotYet,
        };

        Some(Verdict {
            reason,
            obstacle: match coverage {
                Coverage::Impossible(obstacle) => Some(obstacle.to_string()),
                _ => None,
            },
            is_uncovered: is_due && matches!(reason, NoBackup::Impossible | NoBackup::NoSchedule),
        })
    }
}

fn decode<T: DeserializeOwned>(object: &Value) -> Option<T> {
    T::deserialize(object).ok()
}

pub struct Uncovered {
    pub namespace: String,
    pub claim: String,
    pub obstacle: Option<String>,
}

/// One problem for all, so that a hundred claims send one alert.
pub fn uncovered_problem(claims: &[Uncovered]) -> Option<Problem> {
    let first = claims.first()?;
    let mut cause = Cause::new(match claims.len() {
        1 => "the cluster's backups leave out a claim".to_owned(),
        count => format!("the cluster's backups leave out {count} claims"),
    });
    for one in claims.iter().take(NAMED_MAX) {
        let why = one.obstacle.as_deref();
        let why = why.unwrap_or("the leader has made no schedule for it");
        cause = cause.because(format!("claim {}/{}: {why}", one.namespace, one.claim));
    }

    cause = cause.mend("list them all").command("coracle volume ls");
    if claims.iter().any(|one| one.obstacle.is_none()) {
        cause = cause.mend("upgrade all servers, and see whether the leader's log says why it cannot create a CronJob in kube-system");
    }
    let cause = cause
        .mend("opt out each claim that needs no backup")
        .command(format!(
            "coracle annotate pvc {} -n {} {BACKUP}=false",
            first.claim, first.namespace
        ));
    Some(Problem {
        // An old claim may have been bound, or opted in, a moment ago.
        may_recover: true,
        ..Problem::without_object(Code::ClaimsWithoutBackup, Severity::Act, cause)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_an_order_makes_a_missing_backup_a_problem() {
        let block = json!({"spec": {"volumeMode": "Block"}});
        #[rustfmt::skip]
        let table = [
            (None, json!({}), false, NoBackup::NotOrdered, false),
            (None, block.clone(), false, NoBackup::Impossible, false),
            (Some(0), block, false, NoBackup::Impossible, true),
            (Some(0), json!({}), false, NoBackup::NoSchedule, true),
            (Some(0), json!({}), true, NoBackup::NotYet, false),
            (Some(3500), json!({}), false, NoBackup::NotYet, false),
            (Some(0), json!({"metadata": {"creationTimestamp": "1970-01-01T00:59:00Z"}}), false, NoBackup::NotYet, false),
            (Some(0), json!({"metadata": {"namespace": "out"}}), false, NoBackup::OptedOut, false),
            (Some(0), json!({"status": {"phase": "Pending"}}), false, NoBackup::NoVolume, false),
        ];
        for (since, change, has_schedule, reason, is_uncovered) in table {
            let mut claim = json!({"metadata": {"creationTimestamp": "1970-01-01T00:00:00Z"}, "status": {"phase": "Bound"}});
            json_patch::merge(&mut claim, &change);
            let namespaces = [("out".to_owned(), json!({"annotations": {BACKUP: "false"}}))].into();

            let verdict = Policy { since, namespaces }
                .judge(&claim, has_schedule, 3600)
                .unwrap();
            assert_eq!(
                (verdict.reason, verdict.is_uncovered),
                (reason, is_uncovered),
                "{since:?} {change}"
            );
        }
    }
}
