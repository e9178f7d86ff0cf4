//! A CronJob that backs up a claim: the template that it should have, and why it waits.

use super::jobs::{set_variable, update_scripts};
use crate::cluster_state::{ClusterState, key};
use crate::job::end_condition;
use crate::node::readiness;
use coracle_records::claim_backup::{
    BACKUP_OF, EXIT_DAMAGED, EXIT_EMPTY_VOLUME, EXIT_NEW_VOLUME, FILLED_VOLUME, PAUSING_CONTAINER,
    Wait, final_exit_code,
};
use coracle_replication::Record;
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};

/// The variable that names the PersistentVolume which a Job is meant for.
const VOLUME: &str = "VOLUME";
const HOST_LABEL: &str = "kubernetes.io/hostname";

pub struct Schedule<'a> {
    state: &'a ClusterState,
    cron_job: &'a CronJob,
    pub claim_name: &'a str,
    /// `None`: it is missing, or is being deleted.
    pub claim: Option<&'a PersistentVolumeClaim>,
    pub volume: Option<&'a PersistentVolume>,
}

impl<'a> Schedule<'a> {
    /// `None` unless `coracle volume backup` has made the CronJob.
    pub fn of(state: &'a ClusterState, cron_job: &'a CronJob) -> Option<Schedule<'a>> {
        let claim_name = annotation(&cron_job.metadata, BACKUP_OF)?;
        let pod = &cron_job.spec.job_template.spec.as_ref()?.template;
        annotation(pod.metadata.as_ref()?, PAUSING_CONTAINER)?;

        let (namespace, _) = key(&cron_job.metadata);
        let claim = state.claims.get(&(namespace, claim_name.to_owned()));
        let claim = claim.filter(|claim| claim.metadata.deletion_timestamp.is_none());
        let volume = claim
            .and_then(|claim| bound_volume(claim))
            .and_then(|name| state.volumes.get(&(String::new(), name.to_owned())));

        Some(Schedule {
            state,
            cron_job,
            claim_name,
            claim: claim.map(AsRef::as_ref),
            volume: volume.map(AsRef::as_ref),
        })
    }

    /// The `spec` that the template should have. `None`: it has that one.
    pub fn newer_job_spec(&self) -> Option<Value> {
        let wanted = current_job_spec(self.cron_job, self.claim?);
        (wanted != json!(self.cron_job.spec.job_template.spec)).then_some(wanted)
    }

    pub fn jobs(&self) -> impl Iterator<Item = &'a Job> {
        let uid = self.cron_job.metadata.uid.as_deref().unwrap_or_default();
        let namespace = &self.cron_job.metadata.namespace;
        let owned = self.state.jobs.owned_by(uid).map(AsRef::as_ref);
        owned.filter(move |job: &&Job| job.metadata.namespace == *namespace)
    }

    /// Whether the Job was made for the volume that the claim has now.
    pub fn is_for_this_volume(&self, job: &Job) -> bool {
        let volume = self.claim.and_then(bound_volume);
        volume.is_some() && volume == volume_of_job(job)
    }

    pub fn has_volume(&self) -> bool {
        let is_ready = |name: &String| {
            let node = self.state.nodes.get(&(String::new(), name.clone()));
            node.is_some_and(|node| readiness(node) == "True")
        };
        self.volume.is_some_and(|volume| {
            let nodes = nodes_with_data(volume);
            nodes.is_none_or(|nodes| nodes.iter().any(is_ready))
        })
    }

    /// Only a Job can tell whether a volume continues the repository's backups. Until one has run, the volume's age decides.
    pub fn wait(&self) -> Option<Wait> {
        let Some((claim, volume)) = self.claim.zip(self.volume).filter(|_| self.has_volume())
        else {
            return Some(Wait::NoVolume);
        };

        let ended = self
            .jobs()
            .filter(|job| end_condition(job).is_some() && self.is_for_this_volume(job));
        let newest = ended.max_by_key(|job| created(&job.metadata));
        match newest.and_then(exit_code) {
            Some(EXIT_NEW_VOLUME) => Some(Wait::NewVolume),
            Some(EXIT_EMPTY_VOLUME) => Some(Wait::EmptyVolume),
            Some(EXIT_DAMAGED) => None,
            _ => {
                let is_newer = created(&volume.metadata) > Some(last_success(self.cron_job)?);
                (is_newer && !is_filled(claim)).then_some(Wait::NewVolume)
            }
        }
    }
}

/// The `spec` for a Job of this schedule that starts now.
pub fn current_job_spec(cron_job: &CronJob, claim: &PersistentVolumeClaim) -> Value {
    let mut spec = json!(cron_job.spec.job_template.spec);
    update_scripts(&mut spec);
    let Some(volume) = bound_volume(claim) else {
        return spec;
    };

    // The second case vouches for backups by earlier releases, which name no volume.
    let origin = match last_success(cron_job) {
        _ if is_filled(claim) => "filled",
        Some(success) if created(&claim.metadata) <= Some(success) => "backed-up",
        _ => "unknown",
    };
    set_variable(&mut spec, VOLUME, volume);
    set_variable(&mut spec, "VOLUME_ORIGIN", origin);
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

/// The exit code for which a Job has failed without another try.
pub fn exit_code(job: &Job) -> Option<i32> {
    final_exit_code(end_condition(job)?.message.as_deref()?)
}

pub fn annotation<'a>(metadata: &'a ObjectMeta, name: &str) -> Option<&'a str> {
    metadata.annotations.as_ref()?.get(name).map(String::as_str)
}

fn volume_of_job(job: &Job) -> Option<&str> {
    let pod = job.spec.as_ref()?.template.spec.as_ref()?;
    let mut variables = pod.containers.first()?.env.iter().flatten();
    let variable = variables.find(|variable| variable.name == VOLUME)?;
    variable.value.as_deref()
}

fn bound_volume(claim: &PersistentVolumeClaim) -> Option<&str> {
    let is_bound = claim.status.as_ref()?.phase.as_deref() == Some("Bound");
    let name = claim.spec.as_ref()?.volume_name.as_deref();
    name.filter(|_| is_bound)
}

fn is_filled(claim: &PersistentVolumeClaim) -> bool {
    annotation(&claim.metadata, FILLED_VOLUME).is_some_and(|name| bound_volume(claim) == Some(name))
}

fn created(metadata: &ObjectMeta) -> Option<Timestamp> {
    Some(metadata.creation_timestamp.as_ref()?.0)
}

fn last_success(cron_job: &CronJob) -> Option<Timestamp> {
    Some(cron_job.status.as_ref()?.last_successful_time.as_ref()?.0)
}
