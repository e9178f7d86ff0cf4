//! Reads the cluster's objects page by page, and collects their problems. A kind that cannot be read is a problem too.

use super::backups::{backup_problems, explain_failed_job, is_explained_by_schedule};
use super::objects::{
    claim_problem, helm_chart_problem, is_ignored, manifest_problem, workload_problem,
};
use super::replacements;
use super::routing::Routing;
use super::unhealthy_pods::{Unhealthy, failed_jobs, pod_problem};
use super::volumes::VolumeStates;
use super::{PodCounts, Problem};
use crate::cause::Cause;
use crate::claim_conditions;
use crate::gather::{fetch, gather, items};
use crate::replicated_volume;
use coracle_client::{Client, ClientError, object_path};
use coracle_object::json_fields::text;
use serde_json::Value;
use std::collections::BTreeMap;

/// Objects per request, so that thousands of pods are never in memory at once.
const PAGE: &str = "250";
/// Workloads whose pods are examined; others are only counted.
const WORKLOADS_MAX: usize = 20;
/// Group, resource and kind of what has a pod template.
const WORKLOADS: [(&str, &str, &str); 5] = [
    ("apps", "deployments", "Deployment"),
    ("apps", "statefulsets", "StatefulSet"),
    ("apps", "daemonsets", "DaemonSet"),
    ("batch", "cronjobs", "CronJob"),
    ("", "replicationcontrollers", "ReplicationController"),
];

/// ReplicaSets without a Deployment, which would repeat their condition.
const BARE_REPLICA_SETS: &str = "/apis/apps/v1/replicasets?labelSelector=%21pod-template-hash";

/// Passes each object of a collection to `take`.
pub async fn each(
    client: &Client,
    path: &str,
    take: &mut (dyn FnMut(Value) + Send),
) -> Result<(), ClientError> {
    let mut query = vec![("limit", PAGE.to_owned())];
    loop {
        let page = fetch(client, path, &query).await?;
        let after = text(&page, "/metadata/continue").to_owned();
        items(page).into_iter().for_each(&mut *take);
        if after.is_empty() {
            return Ok(());
        }
        query = vec![("limit", PAGE.to_owned()), ("continue", after)];
    }
}

pub struct Reader<'a> {
    client: &'a Client,
    /// `None`: all.
    namespace: Option<&'a str>,
    pub problems: Vec<Problem>,
    pub volumes: VolumeStates,
    /// The CronJobs that back up claims, without their templates.
    schedules: Vec<Value>,
}

impl<'a> Reader<'a> {
    pub fn new(client: &'a Client, namespace: Option<&'a str>) -> Reader<'a> {
        Reader {
            client,
            namespace,
            problems: Vec::new(),
            volumes: VolumeStates::default(),
            schedules: Vec::new(),
        }
    }

    /// Adds the problems that `judge` finds. Returns whether all objects were read.
    async fn judge(
        &mut self,
        path: &str,
        judge: &mut (dyn FnMut(Value) -> Vec<Problem> + Send),
    ) -> bool {
        let problems = &mut self.problems;
        match each(self.client, path, &mut |object| {
            problems.extend(judge(object));
        })
        .await
        {
            // Manifests and HelmCharts are custom kinds, which may not exist.
            Err(error) if !error.is_not_found() => {
                let path = path.split('?').next().unwrap_or(path);
                problems.push(Problem::unknown(
                    path.rsplit('/').next().unwrap_or(path),
                    &error,
                ));
                false
            }
            _ => true,
        }
    }

    async fn read(&mut self, path: &str, mut take: impl FnMut(Value) + Send) -> bool {
        self.judge(path, &mut |object| {
            take(object);
            Vec::new()
        })
        .await
    }

    fn path(&self, group: &str, resource: &str) -> String {
        object_path(group, "v1", resource, self.namespace, None, None)
    }

    /// Judges Services, workloads and Ingresses, and passes each pod to `take`.
    async fn routing(&mut self, is_thorough: bool, take: &mut (dyn FnMut(&Value) + Send)) {
        let (mut routing, mut volumes) = (Routing::default(), VolumeStates::default());
        let has_services = self
            .read(&self.path("", "services"), |service| {
                routing.add_service(&service);
            })
            .await;
        let mut has_pods = self
            .read(&self.path("", "pods"), |pod| {
                routing.add_pod(&pod);
                take(&pod);
            })
            .await;
        let mut schedules = Vec::new();
        for (group, resource, kind) in WORKLOADS {
            let mut judge = |workload| {
                routing.add_workload(&workload);
                if kind == "CronJob" {
                    volumes.add_cron_job(&workload);
                    schedules.extend(super::backups::schedule(&workload));
                }
                Vec::from_iter(workload_problem(kind, &workload))
            };
            has_pods &= self.judge(&self.path(group, resource), &mut judge).await;
        }
        self.volumes = volumes;
        self.schedules = schedules;
        if !has_services || !has_pods {
            return;
        }
        self.problems.extend(routing.service_problems(is_thorough));
        let mut classes = BTreeMap::new();
        let mut add = |class: Value| {
            classes.insert(text(&class, "/metadata/name").to_owned(), class);
        };
        // Users of one namespace may not read them.
        let has_classes = each(
            self.client,
            "/apis/networking.k8s.io/v1/ingressclasses",
            &mut add,
        )
        .await
        .is_ok();
        let mut judge = |ingress| {
            routing.ingress_problems(&ingress, has_classes.then_some(&classes), is_thorough)
        };
        self.judge(&self.path("networking.k8s.io", "ingresses"), &mut judge)
            .await;
    }

    /// Judges all kinds but nodes.
    pub async fn all(&mut self, nodes: &[Value], now: i64) -> PodCounts {
        let (mut counts, mut unhealthy) = (PodCounts::default(), Unhealthy::default());
        let mut count = |pod: &Value| {
            match text(pod, "/status/phase") {
                "Running" => counts.running += 1,
                "Failed" => counts.failed += 1,
                "Succeeded" => {}
                _ => counts.pending += 1,
            }
            unhealthy.add(pod, now);
        };
        self.routing(false, &mut count).await;
        let of_pods = explain(self.client, unhealthy).await;
        self.problems.splice(..0, of_pods);
        self.judge(BARE_REPLICA_SETS, &mut |set| {
            Vec::from_iter(workload_problem("ReplicaSet", &set))
        })
        .await;
        let (mut jobs, mut classes) = (Vec::new(), Vec::new());
        self.read("/apis/batch/v1/jobs", |job| jobs.push(job)).await;
        self.problems
            .extend(jobs.iter().filter_map(|job| workload_problem("Job", job)));
        for schedule in &self.schedules {
            self.problems.extend(backup_problems(schedule, &jobs, now));
        }
        jobs.retain(|job| !is_explained_by_schedule(job, &self.schedules));
        jobs.retain(|job| !replacements::is_reported_by_operation(job));
        for problem in failed_jobs(jobs, now) {
            self.problems
                .push(explain_failed_job(problem, &self.schedules, now));
        }
        let mut filled = replacements::FilledClaims::default();
        if self
            .read("/apis/storage.k8s.io/v1/storageclasses", |class| {
                classes.push(class);
            })
            .await
        {
            self.judge("/api/v1/persistentvolumeclaims", &mut |claim| {
                filled.add(&claim);
                let mut problems = claim_conditions::problems(&claim);
                problems.retain(|_| !is_ignored(&claim));
                let abandoned = replacements::abandoned_problem(&claim);
                problems.extend(abandoned.or_else(|| claim_problem(claim, &classes, now)));
                problems
            })
            .await;
        }
        self.judge(&replacements::collection(), &mut |operation| {
            Vec::from_iter(replacements::operation_problem(&operation, now))
        })
        .await;
        let mut volumes = std::mem::take(&mut self.volumes);
        self.judge("/api/v1/persistentvolumes", &mut |volume| {
            volumes.add_volume(&volume, now);
            if filled.has_replaced(&volume) {
                return Vec::new();
            }
            if replicated_volume::is_replicated(&volume) && !is_ignored(&volume) {
                return replicated_volume::problems(&volume, nodes, now);
            }
            Vec::new()
        })
        .await;
        self.volumes = volumes;
        self.judge(coracle_manifests::manifest::COLLECTION, &mut |manifest| {
            Vec::from_iter(manifest_problem(manifest, now))
        })
        .await;
        self.judge("/apis/helm.cattle.io/v1/helmcharts", &mut |chart| {
            Vec::from_iter(helm_chart_problem(chart, now))
        })
        .await;
        counts
    }
}

/// For `coracle why`: all that keeps the Services and Ingresses of a namespace from answering.
pub async fn routing_problems(client: &Client, namespace: &str) -> Vec<Problem> {
    let mut reader = Reader::new(client, Some(namespace));
    reader.routing(true, &mut |_| {}).await;
    reader.problems
}

async fn explain(client: &Client, unhealthy: Unhealthy) -> Vec<Problem> {
    let mut workloads = Vec::from_iter(unhealthy.into_workloads());
    workloads.sort_by_key(|(_, pods)| pods.severity);
    let rest_severity = workloads.get(WORKLOADS_MAX).map(|(_, pods)| pods.severity);
    let rest = workloads.len().saturating_sub(WORKLOADS_MAX);
    let mut problems = Vec::new();
    for (workload, pods) in workloads.into_iter().take(WORKLOADS_MAX) {
        match gather(client, &workload.namespace, &pods.example).await {
            Ok(facts) => problems.extend(pod_problem(workload, pods.count, &facts)),
            Err(error) if error.is_not_found() => {}
            Err(error) => problems.push(Problem::unknown(&workload.to_string(), &error)),
        }
    }
    if let Some(severity) = rest_severity {
        let cause = Cause::new(format!(
            "{rest} more workloads have pods that are not ready"
        ))
        .mend("list them")
        .command("coracle get pods -A");
        problems.push(Problem::without_object("PodsNotReady", severity, cause));
    }
    problems
}
