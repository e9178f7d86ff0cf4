//! Gives each claim a schedule in `kube-system` while backups of the cluster are ordered. The keys are claims.
//!
//! Invariants: a damaged order changes nothing. A schedule outlasts the replacement of its claim. It may create its repository
//! only until it has stored a backup, and a new place gets a new schedule.

use super::schedule::Schedule;
use super::{delete, order, runs};
use crate::action::{Action, Plan, Target};
use crate::cluster_state::{Change, ClusterState, Key, ObjectId, key};
use crate::runner::Controller;
use crate::{owner_references, root_ca};
use coracle_backup_jobs::jobs::{MAY_CREATE, Repository, set_variable, use_secret};
use coracle_backup_jobs::schedule::{annotation, served_claim};
use coracle_backup_jobs::settings;
use coracle_backup_jobs::settings::{apply_settings, settings_of};
use coracle_object::cron::Cron;
use coracle_object::json_fields::{Fields, FieldsMut};
use coracle_object::storage::CLAIM_NAMESPACE;
use coracle_records::backup_coverage::{
    BACKUP, BACKUP_IGNORES, BACKUP_SCHEDULE, Coverage, is_cluster_schedule, schedules_of, setting,
};
use coracle_records::backup_run::BACKUP_RUN;
use coracle_records::backup_settings::Settings;
use coracle_records::claim_backup::BACKUP_OF;
use coracle_records::cluster_backup::{Access, NAME, NAMESPACE, Order, Route};
use coracle_records::replacement;
use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::batch::v1::CronJob;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Secret};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The leader keeps this Secret for the cluster's backups of one claim.
/// - On: Secret (label)
/// - Set by: The backup controller; administrator
/// - Section: Names that Coracle sets
pub const SECRET_LABEL: &str = "coracle.dev/cluster-backup";
/// The cluster's repository for which the schedule was made, without credentials.
/// - On: Backup CronJob
/// - Set by: The backup controller; administrator
/// - Section: Names that Coracle sets
const BACKUP_PLACE: &str = "coracle.dev/backup-place";

const JOB_SPEC: [&str; 3] = ["spec", "jobTemplate", "spec"];

pub struct ClusterSchedules;

impl Controller for ClusterSchedules {
    fn name(&self) -> &'static str {
        "cronjob-controller"
    }

    fn object(&self, state: &ClusterState, key: &Key) -> ObjectId {
        state.claims.identify(key)
    }

    fn affected_keys(&self, state: &ClusterState, change: &Change) -> Vec<Key> {
        let scheduled = || {
            let cron_jobs = state.cron_jobs.in_namespace(NAMESPACE);
            cron_jobs.filter_map(|cron_job| claim_key(&cron_job.metadata))
        };
        match change {
            _ if order::has_changed(change) => {
                let claims = state.claims.iter().map(|claim| key(&claim.metadata));
                claims.chain(scheduled()).collect()
            }
            Change::CronJob(diff) => {
                let both = [&diff.old, &diff.new].into_iter().flatten();
                both.filter_map(|one| claim_key(&one.metadata)).collect()
            }
            _ if state.backup_orders.count() == 0 => Vec::new(),
            Change::Authority(diff) if diff.key() == Some(authority_key()) => scheduled().collect(),
            Change::Claim(diff) => diff.key().into_iter().collect(),
            Change::Namespace(diff) => {
                let (_, name) = diff.key().unwrap_or_default();
                let claims = state.claims.in_namespace(&name);
                claims.map(|claim| key(&claim.metadata)).collect()
            }
            Change::BackupSecret(diff) => {
                let cron_job = diff.key().and_then(|key| state.cron_jobs.get(&key));
                Vec::from_iter(cron_job.and_then(|cron_job| claim_key(&cron_job.metadata)))
            }
            Change::Replacement(diff) if diff.new.is_none() => scheduled()
                .filter(|claim| state.claims.get(claim).is_none())
                .collect(),
            _ => Vec::new(),
        }
    }

    fn reconcile(&self, state: &ClusterState, claim: &Key, now: Timestamp) -> Plan {
        Plan::of(actions(state, claim, now).unwrap_or_default())
    }
}

pub(super) fn is_the_clusters(cron_job: &CronJob) -> bool {
    let (namespace, name) = key(&cron_job.metadata);
    is_cluster_schedule(&namespace, &name)
}

/// Whether one of the cluster's schedules, or its Secret, has yet to follow the order.
pub(super) fn is_outdated(state: &ClusterState, cron_job: &CronJob, now: Timestamp) -> bool {
    let claim = claim_key(&cron_job.metadata).filter(|_| is_the_clusters(cron_job));
    claim.is_some_and(|claim| actions(state, &claim, now).is_ok_and(|all| !all.is_empty()))
}

fn claim_key(cron_job: &ObjectMeta) -> Option<Key> {
    served_claim(cron_job).map(|(namespace, name)| (namespace.to_owned(), name.to_owned()))
}

fn authority_key() -> Key {
    (NAMESPACE.to_owned(), root_ca::NAME.to_owned())
}

fn actions(state: &ClusterState, key: &Key, now: Timestamp) -> Result<Vec<Action>, order::Damaged> {
    let serves_it = |cron_job: &CronJob| claim_key(&cron_job.metadata).as_ref() == Some(key);
    let [own, ours] = schedules_of(&key.0, &key.1);
    let stored = state.cron_jobs.get(&ours).map(|packed| packed.unpack());
    let Ok(stored) = stored.transpose() else {
        // The CronJobs' controller reports it.
        return Ok(Vec::new());
    };
    let stored = stored.as_ref();
    if stored.is_some_and(|stored| !serves_it(stored)) {
        // The name is taken. `coracle status` counts the claim as one without backups.
        return Ok(Vec::new());
    }
    let remove = |gone: Option<Target>| match stored {
        Some(stored) if stored.metadata.deletion_timestamp.is_none() => {
            let removal = delete(Target::of::<CronJob>(&stored.metadata));
            let check = gone.map(Action::ConfirmGone);
            check.into_iter().chain([removal]).collect()
        }
        _ => Vec::new(),
    };

    let Some(order) = order::order(state)? else {
        return Ok(remove(Some(Target::named::<ConfigMap>(NAMESPACE, NAME))));
    };
    let access = order::access(state)?;

    let Some(claim) = state.claims.get(key) else {
        let operation = replacement::operation_name(&key.0, &key.1);
        let operation = (replacement::NAMESPACE.to_owned(), operation);
        if state.volume_replacements.get(&operation).is_some() {
            return Ok(Vec::new());
        }
        let claim = Target::named::<PersistentVolumeClaim>(&key.0, &key.1);
        return Ok(remove(Some(claim)));
    };

    let namespace = state.namespaces.get(&(String::new(), key.0.clone()));
    let namespace = namespace.map(|namespace| &namespace.metadata);
    let has_own = state.cron_jobs.get(&own).is_some_and(|own| serves_it(own));
    let wanted = || Wanted::new(&order, &access, claim, namespace);

    Ok(
        match (Coverage::of(claim, namespace, has_own, true), stored) {
            (Coverage::Cluster, None) if claim.metadata.deletion_timestamp.is_none() => {
                vec![wanted().create(state, &ours.1, now)]
            }
            (Coverage::Cluster | Coverage::Unbound, Some(stored))
                if annotation(&stored.metadata, BACKUP_PLACE) == Some(&place(&access)) =>
            {
                let wanted = wanted();
                let changes = [wanted.write_secret(state, stored), wanted.update(stored)];
                changes.into_iter().flatten().collect()
            }
            _ => remove(None),
        },
    )
}

/// New credentials in a URL do not make it another place.
fn place(access: &Access) -> String {
    let location = access.repository.trim_end_matches('/');
    match location.split_once("://") {
        Some((scheme, rest)) if scheme.starts_with("rest:") => {
            format!("{scheme}://{}", rest.rsplit('@').next().unwrap_or(rest))
        }
        _ => location.to_owned(),
    }
}

/// What the order and the annotations ask of one claim's schedule.
struct Wanted<'a> {
    order: &'a Order,
    access: &'a Access,
    claim: &'a PersistentVolumeClaim,
    settings: Settings,
    repository: Repository,
    /// The value of [`BACKUP_IGNORES`].
    ignored: Option<String>,
}

impl<'a> Wanted<'a> {
    fn new(
        order: &'a Order,
        access: &'a Access,
        claim: &'a PersistentVolumeClaim,
        namespace: Option<&ObjectMeta>,
    ) -> Wanted<'a> {
        let value = |name| setting(name, &claim.metadata, namespace);
        let mut settings = order.settings.clone();
        let mut ignored = Vec::new();
        if value(BACKUP).is_some_and(|value| value != "true") {
            ignored.push(BACKUP);
        }
        match value(BACKUP_SCHEDULE) {
            Some(times) if is_usable(times, order) => times.clone_into(&mut settings.schedule),
            Some(_) => ignored.push(BACKUP_SCHEDULE),
            None => {}
        }

        Wanted {
            order,
            access,
            claim,
            settings,
            repository: Repository {
                image: order.image.clone(),
                directory: access.is_directory().then(|| access.repository.clone()),
            },
            ignored: (!ignored.is_empty()).then(|| ignored.join(", ")),
        }
    }

    fn create(&self, state: &ClusterState, name: &str, now: Timestamp) -> Action {
        let (namespace, claim) = key(&self.claim.metadata);
        let mut annotations =
            json!({BACKUP_OF: claim, CLAIM_NAMESPACE: namespace, BACKUP_PLACE: place(self.access)});
        if let Some(ignored) = &self.ignored {
            annotations.set(BACKUP_IGNORES, ignored.as_str());
        }
        if runs::is_young(state, self.claim, self.order, now) {
            annotations.set(BACKUP_RUN, runs::skipped(self.order).to_string());
        }

        let mut object = settings::cron_job(&self.settings, &claim, &self.repository);
        object.set(
            "metadata",
            json!({"name": name, "namespace": NAMESPACE, "annotations": annotations}),
        );
        let choice = json!({"annotations": {CLAIM_NAMESPACE: namespace}});
        object.set(["spec", "jobTemplate", "metadata"], choice);

        let spec = object.field_mut(JOB_SPEC);
        spec.set(
            ["template", "metadata", "annotations", CLAIM_NAMESPACE],
            namespace,
        );
        use_secret(spec, name);
        set_variable(spec, MAY_CREATE, "yes");

        // This saves a write, and a template without the cluster's tag would count as one from before a restore.
        let decoded: Option<CronJob> = coracle_client::codecs::from_value(&object).ok();
        let complete = decoded.and_then(|new| Schedule::of(state, &new)?.newer_job_spec());
        if let Some(spec) = complete {
            object.set(JOB_SPEC, spec);
        }
        Action::Create {
            target: Target::named::<CronJob>(NAMESPACE, name),
            object,
        }
    }

    /// Keeps what an administrator has added to the CronJob.
    fn update(&self, stored: &CronJob) -> Option<Action> {
        let old = json!(stored);
        let mut new = old.clone();
        apply_settings(&self.settings, &mut new);
        self.repository.apply(new.field_mut(JOB_SPEC));

        let ignored = annotation(&stored.metadata, BACKUP_IGNORES);
        let is_current = settings_of(&new) == settings_of(&old)
            && Repository::of_job(old.field(JOB_SPEC)) == self.repository
            && ignored == self.ignored.as_deref();
        (!is_current).then(|| Action::Patch {
            target: Target::of::<CronJob>(&stored.metadata),
            subresource: None,
            resource_version: stored.metadata.resource_version.clone(),
            patch: json!({"metadata": {"annotations": {BACKUP_IGNORES: self.ignored}}, "spec": new.field("spec")}),
        })
    }

    /// The Secret goes with its CronJob.
    fn write_secret(&self, state: &ClusterState, cron_job: &CronJob) -> Option<Action> {
        let (namespace, claim) = key(&self.claim.metadata);
        let authority = state.authorities.get(&authority_key())?;
        let authority = authority.data.as_ref()?.get(root_ca::KEY)?;
        let route = Route::ordered(&namespace, &claim);
        let variables = self.access.pod_variables(route, authority).into_iter();
        let data: BTreeMap<String, ByteString> = variables
            .map(|(name, value)| (name, ByteString(value.into_bytes())))
            .collect();
        let owners = vec![owner_references::reference::<CronJob>(&cron_job.metadata)];

        let name = key(&cron_job.metadata);
        let Some(stored) = state.backup_secrets.get(&name) else {
            let metadata =
                json!({"name": name.1, "labels": {SECRET_LABEL: ""}, "ownerReferences": owners});
            return Some(Action::Create {
                target: Target::named::<Secret>(NAMESPACE, &name.1),
                object: json!({"metadata": metadata, "data": data}),
            });
        };
        if stored.has_data(&data) && stored.metadata.owner_references.as_ref() == Some(&owners) {
            return None;
        }

        let mut patch = json!({"metadata": {"ownerReferences": owners}, "data": data});
        for name in stored.keys.iter().filter(|name| !data.contains_key(*name)) {
            patch.set(["data", name.as_str()], Value::Null);
        }
        Some(Action::Patch {
            target: Target::of::<Secret>(&stored.metadata),
            subresource: None,
            resource_version: stored.metadata.resource_version.clone(),
            patch,
        })
    }
}

/// Whether the API accepts the schedule, and its time ever comes.
fn is_usable(times: &str, order: &Order) -> bool {
    let cron = Cron::parse(times, None);
    !times.contains("TZ") && cron.is_ok_and(|cron| cron.next(order.since).is_some())
}
