//! A CronJob that backs up a claim: the template that it should have, and why it waits.

use super::cluster::is_the_clusters;
use super::identity::Identity;
use crate::cluster_state::{ClusterState, key};
use crate::job::end_condition;
use crate::node::readiness;
use coracle_backup_jobs::binds::with_trusted_binds;
use coracle_backup_jobs::coverage;
use coracle_backup_jobs::jobs::{
    MAY_CREATE, Repository, remove_variable, set_text, set_variable, variable,
};
use coracle_backup_jobs::schedule::{
    CLUSTER, LEFT_OUT, LINEAGE, UNCONFIRMED, VOLUME, annotation, bound_volume, created,
    current_job_spec, is_filled, last_success, nodes_with_data,
};
use coracle_client::reasons::job::final_exit_code;
use coracle_object::storage::{CLAIM_NAMESPACE_FEATURE, claim_namespace};
use coracle_records::claim_backup::{
    BACKUP_INHERITED_FROM, BACKUP_OF, EXIT_DAMAGED, EXIT_EMPTY_VOLUME, EXIT_FORKED,
    EXIT_LACKS_MOUNTS, EXIT_NEW_VOLUME, EXIT_SAME_DISK, EXIT_UNCONFIRMED, PAUSING_CONTAINER, Wait,
};
use coracle_records::compose::PROJECT;
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use serde_json::{Value, json};
use std::borrow::Cow;

/// Version 0.4.0 has stored it in templates and Jobs.
const MAY_BRANCH: &str = "MAY_BRANCH";

pub struct Schedule<'a> {
    state: &'a ClusterState,
    pub cron_job: &'a CronJob,
    identity: Option<Identity>,
    pub claim_name: &'a str,
    /// `None`: it is missing, or is being deleted.
    pub claim: Option<&'a PersistentVolumeClaim>,
    pub volume: Option<&'a PersistentVolume>,
    /// See [`coracle_backup_jobs::coverage::lacking_mounts`].
    pub lacking_mounts: Option<String>,
}

impl<'a> Schedule<'a> {
    /// `None` unless `coracle volume backup` or the leader has made the CronJob.
    pub fn of(state: &'a ClusterState, cron_job: &'a CronJob) -> Option<Schedule<'a>> {
        let claim_name =
            annotation(&cron_job.metadata, BACKUP_OF).filter(|_| takes_turns(cron_job))?;

        let namespace = claim_namespace(&cron_job.metadata).to_owned();
        let claim = state.claims.get(&(namespace, claim_name.to_owned()));
        let claim = claim.filter(|claim| claim.metadata.deletion_timestamp.is_none());
        let volume = claim
            .and_then(|claim| bound_volume(claim))
            .and_then(|name| state.volumes.get(&(String::new(), name.to_owned())));

        Some(Schedule {
            state,
            cron_job,
            identity: Identity::of(state),
            claim_name,
            lacking_mounts: claim
                .and_then(|claim| lacking_mounts(state, &as_trusted(state, cron_job, claim))),
            claim: claim.map(AsRef::as_ref),
            volume: volume.map(AsRef::as_ref),
        })
    }

    /// The `spec` that the template should have. `None`: it has that one.
    pub fn newer_job_spec(&self) -> Option<Value> {
        let claim = as_trusted(self.state, self.cron_job, self.claim?);
        let mut wanted = current_job_spec(self.cron_job, &claim);
        match &self.lacking_mounts {
            Some(mounts) => set_text(&mut wanted, LEFT_OUT, mounts),
            None => remove_variable(&mut wanted, LEFT_OUT),
        }
        if is_the_clusters(self.cron_job) && self.has_stored_backup() {
            remove_variable(&mut wanted, MAY_CREATE);
        }
        if let Some(identity) = &self.identity {
            set_variable(&mut wanted, CLUSTER, &identity.tag);
            let unconfirmed = if identity.is_rehearsal { "yes" } else { "no" };
            set_variable(&mut wanted, UNCONFIRMED, unconfirmed);
            remove_variable(&mut wanted, MAY_BRANCH);
            if !identity.lineage.is_empty() {
                set_variable(&mut wanted, LINEAGE, &identity.lineage);
            }
        }
        (wanted != json!(self.cron_job.spec.job_template.spec)).then_some(wanted)
    }

    fn has_stored_backup(&self) -> bool {
        last_success(self.cron_job).is_some() || self.jobs().any(has_saved)
    }

    /// The nodes on which a backup may run.
    fn nodes(&self) -> impl Iterator<Item = &'a Node> {
        let holders = self.volume.and_then(nodes_with_data);
        let may_run = move |node: &&Node| {
            let name = node.metadata.name.clone().unwrap_or_default();
            holders.as_ref().is_none_or(|all| all.contains(&name))
        };
        self.state.nodes.iter().map(AsRef::as_ref).filter(may_run)
    }

    /// Whether one of them would look for the claim in the pod's own namespace.
    pub fn has_old_node(&self) -> bool {
        let metadata = &self.cron_job.metadata;
        let is_old = |node| readiness(node) == "True" && !declares(node, CLAIM_NAMESPACE_FEATURE);
        metadata.namespace.as_deref() != Some(claim_namespace(metadata)) && self.nodes().any(is_old)
    }

    /// Whether the template is still that of the cluster before its restore or recovery.
    pub fn is_of_earlier_generation(&self) -> bool {
        let spec = json!(self.cron_job.spec.job_template.spec);
        self.identity.as_ref().is_some_and(|identity| {
            identity.tag.contains('.') && variable(&spec, CLUSTER) != Some(&identity.tag)
        })
    }

    pub fn jobs(&self) -> impl Iterator<Item = &'a Job> {
        jobs_of(self.state, self.cron_job)
    }

    /// Whether the Job was made in this generation, and for the volume that the claim has now.
    pub fn is_current(&self, job: &Job) -> bool {
        let volume = self.claim.and_then(bound_volume);
        volume.is_some() && volume == variable_of(job, VOLUME) && self.is_of_this_generation(job)
    }

    /// A Job that names no cluster would not spare another cluster's repository.
    pub fn is_of_this_generation(&self, job: &Job) -> bool {
        self.identity.as_ref().is_none_or(|identity| {
            variable_of(job, CLUSTER).map_or(!identity.is_rehearsal, |tag| tag == identity.tag)
        })
    }

    /// Why the repository may belong to a cluster that still lives. A backup that has succeeded here ends the doubt.
    pub fn missing_consent(&self) -> Option<Wait> {
        let identity = self.identity.as_ref()?;
        let is_proof = |job: &Job| {
            has_saved(job)
                && self.is_of_this_generation(job)
                && variable_of(job, MAY_BRANCH) != Some("yes")
        };
        if identity.is_rehearsal && !self.jobs().any(is_proof) {
            return Some(Wait::Unconfirmed);
        }

        let origin = annotation(&self.cron_job.metadata, BACKUP_INHERITED_FROM)?;
        (!identity.is_same_cluster(origin) && !self.has_stored_backup()).then_some(Wait::Inherited)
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

    /// Only a Job can tell whether a volume continues the repository's backups. Until one has run, the last good Job's volume decides.
    pub fn wait(&self) -> Option<Wait> {
        let Some((claim, volume)) = self.claim.zip(self.volume).filter(|_| self.has_volume())
        else {
            return Some(Wait::NoVolume);
        };

        if let Some(wait) = self.missing_consent() {
            return Some(wait);
        }
        if self.has_old_node() {
            return Some(Wait::OldNode);
        }

        let is_rehearsal = self
            .identity
            .as_ref()
            .is_some_and(|identity| identity.is_rehearsal);
        match self.last_exit_code() {
            Some(EXIT_UNCONFIRMED) if is_rehearsal => Some(Wait::Unconfirmed),
            Some(EXIT_NEW_VOLUME) => Some(Wait::NewVolume),
            Some(EXIT_EMPTY_VOLUME) => Some(Wait::EmptyVolume),
            Some(EXIT_FORKED) => Some(Wait::Forked),
            Some(EXIT_DAMAGED) => None,
            _ => (self.is_new(volume) && !is_filled(claim)).then_some(Wait::NewVolume),
        }
    }

    fn last_exit_code(&self) -> Option<i32> {
        let ended = self
            .jobs()
            .filter(|job| end_condition(job).is_some() && self.is_current(job));
        ended.max_by_key(|job| revision(job)).and_then(exit_code)
    }

    /// Only a Job can tell on which disk the repository is.
    pub fn directory_on_same_disk(&self) -> Option<String> {
        if self.last_exit_code() != Some(EXIT_SAME_DISK) {
            return None;
        }
        Repository::of_job(&json!(self.cron_job.spec.job_template.spec)).directory
    }

    /// Whether the last backup was made of another volume. Dates decide only if its Job is gone or names none.
    fn is_new(&self, volume: &PersistentVolume) -> bool {
        let last = self
            .jobs()
            .filter(|job| has_saved(job))
            .max_by_key(|job| revision(job));
        match last.and_then(|job| variable_of(job, VOLUME)) {
            Some(name) => volume.metadata.name.as_deref() != Some(name),
            None => last_success(self.cron_job)
                .is_some_and(|success| created(&volume.metadata) > Some(success)),
        }
    }
}

/// Whether the CronJob has a backup's template. Its Jobs are then started by [`super::BackupTurns`].
pub fn takes_turns(cron_job: &CronJob) -> bool {
    let spec = cron_job.spec.job_template.spec.as_ref();
    let pod = spec.and_then(|spec| spec.template.metadata.as_ref());
    super::is_schedule(cron_job)
        && pod.is_some_and(|pod| annotation(pod, PAUSING_CONTAINER).is_some())
}

pub fn jobs_of<'a>(
    state: &'a ClusterState,
    cron_job: &'a CronJob,
) -> impl Iterator<Item = &'a Job> {
    let uid = cron_job.metadata.uid.as_deref().unwrap_or_default();
    let owned = state.jobs.owned_by(uid).map(AsRef::as_ref);
    owned.filter(move |job: &&Job| job.metadata.namespace == cron_job.metadata.namespace)
}

/// A claim's own schedule runs in its namespace, where admission judges its mounts. The cluster's does not.
fn as_trusted<'a>(
    state: &ClusterState,
    cron_job: &CronJob,
    claim: &'a PersistentVolumeClaim,
) -> Cow<'a, PersistentVolumeClaim> {
    if !is_the_clusters(cron_job) {
        return Cow::Borrowed(claim);
    }
    let (name, _) = key(&claim.metadata);
    let namespace = state.namespaces.get(&(String::new(), name));
    let namespace = namespace.map(|namespace| &namespace.metadata);
    Cow::Owned(with_trusted_binds(claim, namespace))
}

fn lacking_mounts(state: &ClusterState, claim: &PersistentVolumeClaim) -> Option<String> {
    // Decoding Deployments takes time, and only a project needs it.
    claim.metadata.labels.as_ref()?.get(PROJECT)?;

    let (name, _) = key(&claim.metadata);
    let packed = state.deployments.in_namespace(&name);
    let deployments: Vec<Value> = packed
        .filter_map(|deployment| Some(json!(deployment.unpack().ok()?)))
        .collect();
    let namespace = state.namespaces.get(&(String::new(), name.clone()));
    let namespace = namespace.map(|namespace| json!({"metadata": namespace.metadata}));

    let mounts =
        coverage::lacking_mounts(&json!(claim), &namespace.unwrap_or_default(), &deployments);
    (!mounts.is_empty()).then_some(mounts)
}

fn declares(node: &Node, name: &str) -> bool {
    let features = node
        .status
        .iter()
        .flat_map(|status| &status.declared_features);
    features.flatten().any(|feature| feature == name)
}

/// The exit code for which a Job has failed without another try.
pub fn exit_code(job: &Job) -> Option<i32> {
    final_exit_code(end_condition(job)?.message.as_deref()?)
}

/// Orders finished Jobs whatever the clock did, because a Job's end is its last write.
pub fn revision(job: &Job) -> Option<u64> {
    job.metadata.resource_version.as_deref()?.parse().ok()
}

/// Whether the Job has stored a backup, even one that does not count as good.
pub fn has_saved(job: &Job) -> bool {
    end_condition(job).is_some_and(|end| end.type_ == "Complete")
        || matches!(exit_code(job), Some(EXIT_SAME_DISK | EXIT_LACKS_MOUNTS))
}

pub fn variable_of<'a>(job: &'a Job, name: &str) -> Option<&'a str> {
    let pod = job.spec.as_ref()?.template.spec.as_ref()?;
    let mut variables = pod.containers.first()?.env.iter().flatten();
    let variable = variables.find(|variable| variable.name == name)?;
    variable.value.as_deref()
}
