//! Creates and changes the CronJob that backs up a claim, and its Secret.

use crate::objects::{CRON_JOB, JOB, Objects, POLL, SECRET, annotation};
use crate::repository::Repository;
use crate::schedule::{JOB_SPEC, cluster_order, cluster_schedule, generation_record, schedule_of};
use crate::search::{Found, one_of};
use anyhow::ensure;
use coracle_backup_jobs::identity::lags_behind;
use coracle_backup_jobs::jobs::variable;
use coracle_backup_jobs::schedule::VOLUME;
use coracle_backup_jobs::settings;
use coracle_backup_jobs::settings::apply_settings;
use coracle_backups::chain::Chain;
use coracle_client::ClientError;
use coracle_object::conditions::condition;
use coracle_object::json_fields::{Fields, FieldsMut, text};
use coracle_records::backup_settings::Settings;
use coracle_records::claim_backup::{
    BACKUP_DAMAGED, BACKUP_INHERITED_FROM, BACKUP_OF, BACKUP_WAITS, Wait, schedule_name,
};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

pub const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";
const PREFERRED_NODES: [&str; 8] = [
    "spec",
    "jobTemplate",
    "spec",
    "template",
    "spec",
    "affinity",
    "nodeAffinity",
    PREFERRED,
];
/// The leader updates a schedule within a second, unless an election is under way.
const UPDATE_TIMEOUT: Duration = Duration::from_secs(10);
/// After a restore or its confirmation, the API answers before the controllers run.
const RESTART_TIMEOUT: Duration = Duration::from_mins(1);

/// Returns the schedule once the leader has updated it for the claim's volume, the cluster's generation and a takeover.
pub async fn when_current(objects: Objects<'_>, claim: &Value) -> Result<Value, anyhow::Error> {
    // The leader deletes a Job of another generation.
    let record = generation_record(objects).await?;

    let began = Instant::now();
    loop {
        let schedule = serving(objects, text(claim, "/metadata/name")).await?;
        let template = schedule.field(JOB_SPEC);
        let has_volume = variable(template, VOLUME) == Some(text(claim, "/spec/volumeName"));
        let lags = record
            .as_ref()
            .is_some_and(|record| lags_behind(template, record));

        let timeout = if lags {
            RESTART_TIMEOUT
        } else {
            UPDATE_TIMEOUT
        };
        if has_volume && !lags && !has_outdated_wait(&schedule) || began.elapsed() > timeout {
            return Ok(schedule);
        }
        tokio::time::sleep(POLL).await;
    }
}

/// The owner has taken the repository over, and the leader has not seen that yet.
fn has_outdated_wait(schedule: &Value) -> bool {
    annotation(schedule, BACKUP_WAITS) == Some(Wait::Inherited.name())
        && annotation(schedule, BACKUP_INHERITED_FROM).is_none()
}

/// The claim's own schedule, or else the cluster's.
async fn serving(objects: Objects<'_>, claim: &str) -> Result<Value, anyhow::Error> {
    let own = schedule_of(objects, claim).await;
    if own.as_ref().is_err_and(|error| !error.is::<ClientError>()) {
        match cluster_schedule(objects, claim).await {
            Ok(Some(schedule)) => return Ok(schedule),
            Err(error) if error.code() != Some(403) => return Err(error.into()),
            _ => {}
        }
    }
    own
}

/// What a command changes in a schedule, besides its repository.
pub struct Change {
    pub settings: Settings,
    /// The node on which the repository's directory was opened.
    pub node: Option<String>,
    pub is_another_repository: bool,
    /// The owner has named the repository, so a restored schedule no longer waits for another cluster.
    pub takes_over: bool,
}

impl Change {
    /// Keeps what a person has added to the CronJob.
    fn apply(&self, cron_job: &mut Value, repository: &Repository) {
        apply_settings(&self.settings, cron_job);
        repository.location.apply(cron_job.field_mut(JOB_SPEC));
        match &self.node {
            Some(node) => cron_job.set(PREFERRED_NODES, preference(std::slice::from_ref(node))),
            None if self.is_another_repository && !cron_job.field(PREFERRED_NODES).is_null() => {
                cron_job.set(PREFERRED_NODES, Value::Null);
            }
            None => {}
        }

        if let Some(annotations) = cron_job
            .field_mut(["metadata", "annotations"])
            .as_object_mut()
        {
            if self.is_another_repository {
                annotations.remove(BACKUP_DAMAGED);
            }
            if self.takes_over {
                annotations.remove(BACKUP_INHERITED_FROM);
            }
        }
    }
}

/// Creates or changes the CronJob and its Secret. Returns the CronJob.
pub async fn change(
    objects: Objects<'_>,
    claim: &str,
    repository: &Repository,
    change: &Change,
) -> Result<Value, anyhow::Error> {
    // Running Jobs would mix two repositories or apply the earlier retention, and failed ones tell of the earlier settings.
    if let Some(old) = find_own(objects, claim).await? {
        for job in objects.list(JOB, "").await? {
            if text(&job, "/metadata/ownerReferences/0/uid") == text(&old, "/metadata/uid")
                && text(condition(&job, "Complete"), "/status") != "True"
            {
                objects.delete(JOB, text(&job, "/metadata/name")).await?;
            }
        }
    }

    let stored = loop {
        let old = find_own(objects, claim).await?;
        let mut cron_job = old
            .unwrap_or_else(|| settings::cron_job(&change.settings, claim, &repository.location));
        change.apply(&mut cron_job, repository);
        match objects.put(CRON_JOB, &cron_job).await {
            // The leader writes to it too.
            Err(error) if error.is_conflict() => tokio::time::sleep(POLL).await,
            stored => break stored?,
        }
    };
    repository.store(objects, &stored).await?;
    Ok(stored)
}

/// Those with which the newest backup was made.
pub fn recorded_settings(chain: &Chain) -> Option<Settings> {
    Settings::from_tag(chain.newest_numbered()?.settings.as_ref()?)
}

/// Brings back the schedule that has made a restored claim's backups.
pub async fn resume(
    objects: Objects<'_>,
    claim: &str,
    repository: &Repository,
    found: &Found,
) -> Result<(), anyhow::Error> {
    if let Some(cron_job) = find_own(objects, claim).await? {
        // An earlier attempt may have ended before the Secret.
        if objects.find(SECRET, &schedule_name(claim)).await?.is_none() {
            repository.store(objects, &cron_job).await?;
        }
        return Ok(());
    }

    let backups = found.chain.backups();
    let settings = recorded_settings(&found.chain).unwrap_or_else(|| {
        (objects.notify)(
            "These backups do not record their schedule and retention, so the defaults apply.",
        );
        Settings::default()
    });
    let settings = Settings {
        allows_same_disk: settings.allows_same_disk && repository.location.directory.is_some(),
        ..settings
    };
    let mut cron_job = settings::cron_job(&settings, claim, &repository.location);
    let origin = backups.last().and_then(|backup| backup.cluster.as_deref());
    let origin = origin.unwrap_or("unknown");
    cron_job.set(["metadata", "annotations", BACKUP_INHERITED_FROM], origin);
    if !found.nodes.is_empty() {
        cron_job.set(PREFERRED_NODES, preference(&found.nodes));
    }
    let stored = objects.put(CRON_JOB, &cron_job).await?;
    repository.store(objects, &stored).await
}

/// Says whether a restored claim is backed up from now on.
pub async fn describe(objects: Objects<'_>, claim: &Value) -> Result<String, anyhow::Error> {
    let name = text(claim, "/metadata/name");
    let command = format!("coracle volume backup {name} -n {}", objects.namespace);
    let found = objects.find(CRON_JOB, &schedule_name(name)).await?;
    if found.is_none_or(|found| found.field(["metadata", "annotations", BACKUP_OF]) != name) {
        if matches!(cluster_order(objects).await, Ok(Some(_))) {
            return Ok(format!(
                "Claim {name} has no schedule of its own. `coracle volume ls` shows whether the cluster's backups cover it."
            ));
        }
        return Ok(format!(
            "Claim {name} has no backups of its own. To set them up: {command} --repository PLACE --password-file FILE"
        ));
    }

    let schedule = when_current(objects, claim).await?;
    let wait = schedule
        .field(["metadata", "annotations", BACKUP_WAITS])
        .as_str();
    Ok(match wait.and_then(Wait::parse) {
        Some(Wait::Inherited) => format!(
            "Its backups wait, because another cluster may still write to the repository. If none does: {command} --accept-volume"
        ),
        Some(_) => "Its backups wait; `coracle status` says why.".to_owned(),
        None if schedule.field(["spec", "suspend"]) == true => {
            "Its schedule of backups is suspended.".to_owned()
        }
        None => format!(
            "CronJob {} makes backups at \"{}\".",
            schedule_name(name),
            text(&schedule, "/spec/schedule")
        ),
    })
}

/// Lets backups run on this node whenever the claim allows it. Returns whether that is a change.
pub async fn prefer_node(
    objects: Objects<'_>,
    claim: &str,
    node: &str,
) -> Result<bool, anyhow::Error> {
    let wanted = preference(&[node.to_owned()]);
    if *schedule_of(objects, claim).await?.field(PREFERRED_NODES) == wanted {
        return Ok(false);
    }

    let mut patch = Value::Null;
    patch.set(PREFERRED_NODES, wanted);
    objects
        .patch(CRON_JOB, &schedule_name(claim), &patch)
        .await?;
    Ok(true)
}

pub fn preference(nodes: &[String]) -> Value {
    json!([{"weight": 100, "preference": {"matchExpressions": [one_of(nodes)]}}])
}

/// Returns the claim's CronJob. Fails if its name or that of its Secret is taken.
pub async fn find_own(objects: Objects<'_>, claim: &str) -> Result<Option<Value>, anyhow::Error> {
    let name = schedule_name(claim);
    let cron_job = objects.find(CRON_JOB, &name).await?;
    let secret = objects.find(SECRET, &name).await?;

    let is_taken = cron_job
        .as_ref()
        .is_some_and(|old| old.field(["metadata", "annotations", BACKUP_OF]) != claim)
        || secret.is_some_and(|old| text(&old, "/metadata/ownerReferences/0/name") != name);
    ensure!(
        !is_taken,
        "a CronJob or a Secret named {name} serves something else"
    );
    Ok(cron_job)
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::body::Body;
    use coracle_client::{Client, Transport};
    use futures::future::{BoxFuture, ready};
    use http::{Request, Response};
    use std::sync::atomic::{AtomicBool, Ordering};

    /// The leader has withdrawn its verdict at the second read.
    struct Server {
        first_annotations: Value,
        was_read: AtomicBool,
    }

    impl Transport for Server {
        fn call(
            &self,
            request: Request<Body>,
        ) -> BoxFuture<'static, Result<Response<Body>, ClientError>> {
            let mut response = Response::builder();
            let mut annotations = json!({});
            if !request.uri().path().contains("/cronjobs/") {
                response = response.status(404);
            } else if !self.was_read.swap(true, Ordering::Relaxed) {
                annotations = self.first_annotations.clone();
            }
            annotations.set(BACKUP_OF, "data");

            let container = json!({"env": [{"name": VOLUME, "value": "pv"}]});
            let mut schedule = json!({"metadata": {"annotations": annotations}});
            schedule.set(
                JOB_SPEC,
                json!({"template": {"spec": {"containers": [container]}}}),
            );
            let response = response.body(schedule.to_string().into()).unwrap();
            Box::pin(ready(Ok(response)))
        }
    }

    #[tokio::test]
    async fn a_takeover_is_awaited_until_the_leader_has_seen_it() {
        let claim = json!({"metadata": {"name": "data"}, "spec": {"volumeName": "pv"}});
        let taken_over = json!({BACKUP_WAITS: "inherited"});
        let inherited = json!({BACKUP_WAITS: "inherited", BACKUP_INHERITED_FROM: "other"});

        for (first_annotations, wait) in [(taken_over, None), (inherited, Some("inherited"))] {
            let client = Client::new(Server {
                first_annotations,
                was_read: AtomicBool::new(false),
            });
            let objects = Objects {
                client: &client,
                namespace: "home",
                notify: &|_| {},
            };

            let schedule = when_current(objects, &claim).await.unwrap();
            assert_eq!(annotation(&schedule, BACKUP_WAITS), wait);
        }
    }
}
