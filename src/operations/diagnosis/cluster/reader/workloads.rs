//! Reads pods, Jobs and the other workloads.

use super::{Reader, owner_of};
use crate::cluster::backups::{
    self, backup_problems, explain_failed_job, is_explained_by_schedule,
};
use crate::cluster::compose::Projects;
use crate::cluster::failed_jobs::{failed_jobs, template_hash};
use crate::cluster::objects::{inactive_problem, is_ignored, name_of};
use crate::cluster::references::References;
use crate::cluster::replacements;
use crate::cluster::resources::Resource;
use crate::cluster::routing::Routing;
use crate::cluster::unhealthy_pods::PodSurvey;
use crate::cluster::volumes::VolumeStates;
use crate::gather::events;
use crate::problem::{ObjectName, Problem, controller};
use coracle_client::object_path;
use coracle_object::conditions::has_condition;
use coracle_object::json_fields::{Fields, FieldsMut, integer, text};
use serde_json::Value;
use std::collections::BTreeMap;

/// Version, resource and kind of what has a pod template, except Jobs.
const WORKLOADS: [[&str; 3]; 6] = [
    ["apps/v1", "deployments", "Deployment"],
    ["apps/v1", "statefulsets", "StatefulSet"],
    ["apps/v1", "daemonsets", "DaemonSet"],
    ["apps/v1", "replicasets", "ReplicaSet"],
    ["batch/v1", "cronjobs", "CronJob"],
    ["v1", "replicationcontrollers", "ReplicationController"],
];

/// All its pods exist and are up to date, and exactly one is ready, as after an election.
fn has_one_active_pod(workload: &Value) -> bool {
    let counts =
        ["/status/replicas", "/status/updatedReplicas"].map(|count| integer(workload, count));
    counts == [integer(workload, "/spec/replicas"); 2]
        && integer(workload, "/status/readyReplicas") == 1
}

impl Reader<'_> {
    pub(super) async fn workloads(
        &mut self,
        nodes: &[Value],
        volumes: &mut VolumeStates,
    ) -> Option<Routing> {
        let now = self.now;
        let mut routing = Routing::default();
        let mut references = References::default();
        let mut projects = Projects::default();
        let [services, pods] = ["services", "pods"]
            .map(|plural| object_path("", "v1", plural, self.namespace, None, None));
        let mut is_complete = self
            .read(&services, &mut |service| {
                routing.add_service(&service);
            })
            .await;

        let mut survey = PodSurvey::new(nodes);
        let mut ignored = Vec::new();
        let knows_nodes = self.namespace.is_none();
        let mut take = |pod: Value| {
            routing.add_pod(&pod);
            if knows_nodes {
                projects.add_pod(&pod, nodes);
            }
            survey.add(&pod, now);
            if is_ignored(&pod) {
                ignored.push(name_of("Pod", &pod));
            } else if controller(&pod).is_none() && text(&pod, "/spec/restartPolicy") == "Always" {
                references.add("Pod", &pod, now);
            }
        };
        let has_pods = self.read(&pods, &mut take).await;
        self.ignored.extend(ignored);
        self.problems
            .extend(Box::pin(survey.problems(self.client)).await);
        self.pods = has_pods.then_some(survey);

        let jobs = self.read_jobs().await;
        let mut schedules = Vec::new();
        let mut templates = BTreeMap::new();
        for [api_version, plural, kind] in WORKLOADS {
            let mut visit = |workload: &Value, problems: &mut Vec<Problem>| {
                routing.add_workload(kind, workload);
                projects.add_workload(kind, workload);
                if !is_ignored(workload) && !backups::is_the_clusters(workload) {
                    references.add(kind, workload, now);
                }
                if kind == "CronJob" {
                    volumes.add_cron_job(workload);
                    let template = workload.field(["spec", "jobTemplate", "spec", "template"]);
                    templates.insert(name_of(kind, workload), template_hash(template));
                    if let Some(schedule) = backups::schedule(workload) {
                        schedules.push(schedule);
                        return false;
                    }
                }
                if !has_one_active_pod(workload) {
                    let name = name_of(kind, workload);
                    for problem in problems.iter_mut() {
                        problem.may_be_standby = problem.may_be_standby && !problem.concerns(&name);
                    }
                }
                problems.extend(inactive_problem(kind, workload));
                true
            };
            is_complete &= self
                .assess_all(&Resource::new(api_version, plural, kind), &mut visit)
                .await;
        }

        self.problems.extend(projects.stranded());
        self.problems.extend(projects.outdated());
        self.projects = is_complete.then_some(projects);

        Box::pin(self.judge_jobs(jobs, &schedules, &templates)).await;
        self.problems
            .extend(Box::pin(references.problems(self.client)).await);
        (is_complete && has_pods).then_some(routing)
    }

    /// Assesses the Jobs that have not given up, and returns all.
    async fn read_jobs(&mut self) -> Vec<Value> {
        let mut jobs = Vec::new();
        let mut visit = |job: &Value, _: &mut Vec<Problem>| {
            let mut kept = job.clone();
            kept.set(
                ["spec", "template"],
                template_hash(job.field(["spec", "template"])),
            );
            jobs.push(kept);
            !has_condition(job, "Failed") && !replacements::is_reported_by_operation(job)
        };
        self.assess_all(&Resource::new("batch/v1", "jobs", "Job"), &mut visit)
            .await;

        for job in &jobs {
            if let Some(owner) = owner_of(job) {
                self.jobs.entry(owner).or_default().push(job.clone());
            }
        }
        jobs
    }

    async fn judge_jobs(
        &mut self,
        mut jobs: Vec<Value>,
        schedules: &[Value],
        templates: &BTreeMap<ObjectName, u64>,
    ) {
        // The runs of one CronJob get stuck for the same reason, so the first stands for all.
        let owners: BTreeMap<_, _> = jobs
            .iter()
            .filter_map(|job| Some((name_of("Job", job), owner_of(job)?)))
            .collect();
        let mut first_runs = BTreeMap::new();
        for problem in self.problems.iter_mut().filter(|problem| !problem.is_early) {
            if let Some((job, owner)) = problem
                .object
                .as_ref()
                .and_then(|job| owners.get_key_value(job))
            {
                let first = *first_runs.entry(owner).or_insert(job);
                problem
                    .depends_on
                    .extend((first != job).then(|| first.clone()));
                problem.affected.push(owner.clone());
                problem
                    .backup_of
                    .extend(backups::claim_of(owner, schedules));
                if self.ignored.contains(owner) {
                    self.ignored.insert(job.clone());
                }
            }
        }

        let is_queued = backups::is_any_running(schedules, &jobs);
        let mut problems = Vec::new();
        for schedule in schedules {
            problems.extend(backup_problems(schedule, &jobs, is_queued, self.now));
        }
        backups::drop_earlier_runs(&mut jobs, schedules);
        jobs.retain(|job| {
            !is_explained_by_schedule(job, schedules)
                && !replacements::is_reported_by_operation(job)
        });
        let unstarted = self.unstarted_backups(&jobs, schedules).await;
        for problem in failed_jobs(jobs, templates, self.pods.as_ref(), self.now) {
            problems.push(explain_failed_job(problem, schedules, &unstarted, self.now));
        }
        self.problems
            .extend(backups::merge_alike(problems, schedules));
    }

    /// The pods of these Jobs are gone, so only their events say what they waited for.
    async fn unstarted_backups(&self, jobs: &[Value], schedules: &[Value]) -> backups::Unstarted {
        let mut unstarted = backups::Unstarted::new();
        let mut warnings = BTreeMap::new();
        for job in jobs
            .iter()
            .filter(|job| backups::is_unstarted(job, schedules))
        {
            let namespace = text(job, "/metadata/namespace");
            if !warnings.contains_key(namespace) {
                let selector = "type=Warning,involvedObject.kind=Pod";
                warnings.insert(namespace, events(self.client, namespace, selector).await);
            }

            let warning = warnings
                .get(namespace)
                .and_then(|all| backups::last_warning(job, all));
            unstarted.extend(owner_of(job).map(|schedule| (schedule, warning)));
        }
        unstarted
    }
}
