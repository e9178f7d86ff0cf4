//! What a claim's CronJob tells its Jobs about their volume and cluster.

use super::jobs::{remove_variable, set_variable, update_scripts, variable};
use super::settings::settings_of;
use coracle_object::json_fields::list;
use coracle_object::storage::claim_namespace;
use coracle_records::claim_backup::{BACKUP_DAMAGED, BACKUP_OF, FILLED_VOLUME};
use coracle_replication::Record;
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::CronJob;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};

/// The variable that names the PersistentVolume which a Job is meant for.
pub const VOLUME: &str = "VOLUME";
/// The variable that names the cluster and its generation.
pub const CLUSTER: &str = "CLUSTER";
/// The variable that names the generations whose branches count.
pub const LINEAGE: &str = "LINEAGE";
/// The variable that names the writable mounts which a backup lacks.
pub const LEFT_OUT: &str = "LEFT_OUT";
pub const UNCONFIRMED: &str = "UNCONFIRMED";
const VOLUME_ORIGIN: &str = "VOLUME_ORIGIN";
const CLASS: &str = "CLASS";
const BACKED_UP: &str = "backed-up";
pub const HOST_LABEL: &str = "kubernetes.io/hostname";

/// The `spec` for a Job of this schedule that starts now.
pub fn current_job_spec(cron_job: &CronJob, claim: &PersistentVolumeClaim) -> Value {
    let mut spec = json!(cron_job.spec.job_template.spec);
    update_scripts(&mut spec);
    super::binds::mount(&mut spec, claim);
    // Only the last step has these arguments.
    let options = list(&spec, "/template/spec/containers/0/args").iter();
    let retention = options
        .filter_map(Value::as_str)
        .collect::<Vec<_>>()
        .join(" ");
    set_variable(&mut spec, "RETENTION", &retention);
    set_variable(&mut spec, "SETTINGS", &settings_of(&json!(cron_job)).tag());
    match annotation(&cron_job.metadata, BACKUP_DAMAGED) {
        Some(job) => set_variable(&mut spec, DAMAGE_FOUND_BY, job),
        None => remove_variable(&mut spec, DAMAGE_FOUND_BY),
    }
    let class = claim
        .spec
        .as_ref()
        .and_then(|spec| spec.storage_class_name.as_deref());
    match class.filter(|class| !class.is_empty()) {
        Some(class) => set_variable(&mut spec, CLASS, class),
        None => remove_variable(&mut spec, CLASS),
    }
    let Some(volume) = bound_volume(claim) else {
        return spec;
    };

    // `BACKED_UP` vouches for backups that name no volume. A template that has named a volume
    // needs no dates for that.
    let origin = match (variable(&spec, VOLUME), last_success(cron_job)) {
        _ if is_filled(claim) => "filled",
        (Some(known), _)
            if known == volume && variable(&spec, VOLUME_ORIGIN) == Some(BACKED_UP) =>
        {
            BACKED_UP
        }
        (None, Some(success)) if created(&claim.metadata) <= Some(success) => BACKED_UP,
        _ => "unknown",
    };
    set_variable(&mut spec, VOLUME, volume);
    set_variable(&mut spec, VOLUME_ORIGIN, origin);
    spec
}

/// The nodes that have the volume's data, with a replicated volume's primary first. `None`: it is not tied to nodes.
pub fn nodes_with_data(volume: &PersistentVolume) -> Option<Vec<String>> {
    if let Some(Ok(record)) = Record::of(volume) {
        let mut nodes: Vec<String> = record.current().map(str::to_owned).collect();
        nodes.sort_by_key(|node| *node != record.primary);
        return Some(nodes);
    }

    let affinity = volume.spec.as_ref()?.node_affinity.as_ref()?;
    let mut nodes = Vec::new();
    for term in &affinity.required.as_ref()?.node_selector_terms {
        let mut expressions = term.match_expressions.iter().flatten();
        let hosts = expressions.find(|rule| rule.key == HOST_LABEL && rule.operator == "In")?;
        nodes.extend(hosts.values.iter().flatten().cloned());
    }
    Some(nodes)
}

pub fn annotation<'a>(metadata: &'a ObjectMeta, name: &str) -> Option<&'a str> {
    metadata.annotations.as_ref()?.get(name).map(String::as_str)
}

pub fn bound_volume(claim: &PersistentVolumeClaim) -> Option<&str> {
    let is_bound = claim.status.as_ref()?.phase.as_deref() == Some("Bound");
    let name = claim.spec.as_ref()?.volume_name.as_deref();
    name.filter(|_| is_bound)
}

pub fn is_filled(claim: &PersistentVolumeClaim) -> bool {
    annotation(&claim.metadata, FILLED_VOLUME).is_some_and(|name| bound_volume(claim) == Some(name))
}

pub fn created(metadata: &ObjectMeta) -> Option<Timestamp> {
    Some(metadata.creation_timestamp.as_ref()?.0)
}

pub fn last_success(cron_job: &CronJob) -> Option<Timestamp> {
    Some(cron_job.status.as_ref()?.last_successful_time.as_ref()?.0)
}

/// Namespace and name of the claim that a CronJob backs up.
pub fn served_claim(cron_job: &ObjectMeta) -> Option<(&str, &str)> {
    Some((claim_namespace(cron_job), annotation(cron_job, BACKUP_OF)?))
}

/// The variable with the mark that the schedule had when the Job was made. So an earlier check cannot end a later mark.
pub const DAMAGE_FOUND_BY: &str = "DAMAGE_FOUND_BY";
