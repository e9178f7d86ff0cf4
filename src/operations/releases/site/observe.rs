//! Reads what a trial is judged by: the cluster's status, the release's objects and their pods.

use super::error::SiteError;
use super::evidence::Suspect;
use super::judge::{Baseline, Fault, LAST_RUN, Observation, Pods, ROLLOUT_STOPPED};
use super::nodes::{self, Placement};
use super::{Site, pod_causes};
use coracle_channel::pod_specs::{name, name_of, template};
use coracle_channel::stopped_rollouts;
use coracle_client::reasons::refusal::Refusal;
use coracle_client::{Client, ClientError, object_path};
use coracle_diagnosis::cluster::{Checks, ClusterStatus, is_ignored};
use coracle_diagnosis::gather::{fetch, items};
use coracle_diagnosis::health::PROBING;
use coracle_diagnosis::problem::{Code, ObjectName};
use coracle_manifests::manifest::{ObjectId, RELEASE};
use coracle_manifests::objects::Objects;
use coracle_object::conditions::{condition, has_condition};
use coracle_object::json_fields::{Fields, integer, present, text};
use coracle_object::time::unix_seconds;
use coracle_object::{clock, selector};
use coracle_object_status::assess;
use coracle_records::node::is_ready;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Twice the longest pause of a crash loop.
const RECENT_RESTART_SECONDS: i64 = 600;

pub async fn observe(
    site: &Site,
    objects: &[Value],
    baseline: &Baseline,
) -> Result<Observation, SiteError> {
    let status = site
        .health
        .status(Checks {
            is_itemized: true,
            ..PROBING
        })
        .await;
    if status.nodes.is_empty() {
        return Err(SiteError::NoStatus);
    }
    let mut seen = of_status(&status);

    let mut absent = nodes::list(&site.client).await?;
    absent.retain(|node| !is_ready(node));
    seen.absent_nodes = absent
        .iter()
        .map(|node| nodes::name(node).to_owned())
        .collect();
    for node in &mut absent {
        // Without the taints of its absence.
        node.spec = None;
    }

    let mut api = Objects::new(&site.client, RELEASE);
    let now = clock::now().as_second();
    let mut jobs: BTreeMap<String, Vec<Value>> = BTreeMap::new();
    for object in objects {
        let id = ObjectId::of(object);
        let Some(live) = api.get(&id).await? else {
            seen.faults
                .push(Fault::new(name_of(&id), "it does not exist".to_owned()));
            continue;
        };
        seen.faults.extend(fault_of(&id, &live, now));
        seen.faults
            .extend(stopped_rollouts::cause(&live, object).map(|cause| Fault {
                subject: Some(ROLLOUT_STOPPED.to_owned()),
                ..Fault::new(name_of(&id), cause.to_owned())
            }));

        if id.kind == "CronJob" && !is_ignored(&live) {
            let namespace = text(&live, "/metadata/namespace");
            if !jobs.contains_key(namespace) {
                let path = object_path("batch", "v1", "jobs", Some(namespace), None, None);
                jobs.insert(
                    namespace.to_owned(),
                    items(fetch(&site.client, &path, &[]).await?),
                );
            }
            let jobs = jobs.get(namespace).map_or(&[][..], Vec::as_slice);
            add_failed_run(&mut seen, site, &live, jobs, baseline.began).await?;
        }

        if template(&live).is_some() && id.kind != "CronJob" {
            let found = pods_of(&site.client, &id.kind, &live).await?;
            seen.pod_uids.extend(
                found
                    .iter()
                    .map(|pod| text(pod, "/metadata/uid").to_owned()),
            );
            let mut pods = count(&live, &found, &seen.absent_nodes, &baseline.pod_uids, now);
            let is_missed = id.kind == "DaemonSet"
                && Placement::of(&live)
                    .is_some_and(|placement| absent.iter().any(|node| placement.allows(node)));
            pods.stranded += usize::from(is_missed);
            seen.workloads.insert(name_of(&id), pods);
            seen.faults
                .extend(ended_service(&id, &found, baseline, now));

            // An old pod that still serves explains nothing.
            let involved = found.iter().filter(|pod| {
                !baseline.pod_uids.contains(text(pod, "/metadata/uid"))
                    || !has_condition(pod, "Ready")
            });
            let readable =
                involved.filter(|pod| !seen.absent_nodes.contains(text(pod, "/spec/nodeName")));
            seen.suspects
                .extend(Suspect::among(readable).map(|suspect| (name_of(&id), suspect)));
        }
    }
    Ok(seen)
}

fn of_status(status: &ClusterStatus) -> Observation {
    let normal = |object: &ObjectName| name(&object.kind, &object.namespace, &object.name);
    let mut seen = Observation::default();
    for problem in status.urgent() {
        if problem.code == Code::Unknown.as_str() {
            seen.unknown.insert(problem.title.clone());
        }

        // A CronJob's runs are judged by `add_failed_run`, and the Manifest only repeats its objects.
        let is_past = |object: &ObjectName| {
            object.kind == "CronJob" && problem.code != Code::ReferenceMissing.as_str()
        };
        if let Some(object) = problem
            .object
            .as_ref()
            .filter(|object| object.kind != "Manifest" && !is_past(object))
        {
            let message = [std::slice::from_ref(&problem.title), &problem.reasons]
                .concat()
                .join(" ");
            seen.faults.push(Fault {
                subject: Some(problem.subject.clone()),
                lacks_quota: problem.lacks_quota,
                depends_on: problem.depends_on.iter().map(normal).collect(),
                ..Fault::new(normal(object), message)
            });
        }
    }

    // A new CronJob's missing reference counts as progress at first.
    let is_reference = |object: &ObjectName| {
        [
            "ConfigMap",
            "Secret",
            "ServiceAccount",
            "PersistentVolumeClaim",
        ]
        .contains(&object.kind.as_str())
    };
    let pending = status.in_progress.iter().filter(|progress| {
        progress.object.kind != "CronJob" || progress.depends_on.iter().any(is_reference)
    });
    seen.faults.extend(pending.map(|progress| Fault {
        depends_on: progress.depends_on.iter().map(normal).collect(),
        ..Fault::new(normal(&progress.object), progress.title.clone())
    }));
    seen
}

fn fault_of(id: &ObjectId, live: &Value, now: i64) -> Option<Fault> {
    // Only the status knows whether a pod waits for a claim.
    if matches!(id.kind.as_str(), "CronJob" | "PersistentVolumeClaim") {
        return None;
    }

    if is_ignored(live) && template(live).is_none() {
        return None;
    }

    let assessment = assess(&id.kind, live, now);
    (!assessment.is_current()).then(|| Fault {
        is_final: assessment.is_final,
        ..Fault::new(name_of(id), assessment.message)
    })
}

/// A new pod of a Compose project that has failed, and whose services do not restart. That is like a failed Job.
fn ended_service(id: &ObjectId, pods: &[Value], baseline: &Baseline, now: i64) -> Option<Fault> {
    let mut new = pods.iter().filter(|pod| {
        !baseline.pod_uids.contains(text(pod, "/metadata/uid"))
            && text(pod, "/status/phase") == "Running"
            && coracle_object_status::compose::options(pod).is_some()
    });
    let assessment =
        new.find_map(|pod| Some(assess("Pod", pod, now)).filter(|found| found.is_final))?;
    Some(Fault {
        is_final: true,
        ..Fault::new(name_of(id), assessment.message)
    })
}

async fn add_failed_run(
    seen: &mut Observation,
    site: &Site,
    cron_job: &Value,
    jobs: &[Value],
    began: i64,
) -> Result<(), ClientError> {
    let name = name_of(&ObjectId::of(cron_job));
    for job in pod_causes::unproven_runs(cron_job, jobs, began) {
        let pods = pods_of(&site.client, "Job", job).await?;
        let failed = pods.iter().find(|pod| pod_causes::has_error(pod));
        if failed.is_some() || has_condition(job, "Failed") {
            let cause = failed
                .and_then(pod_causes::of_pod)
                .unwrap_or_else(|| "the Job has failed".to_owned());
            seen.suspects
                .extend(Suspect::among(&pods).map(|suspect| (name.clone(), suspect)));
            seen.faults.push(Fault {
                subject: Some(LAST_RUN.to_owned()),
                ..Fault::new(name, format!("in its last run, {cause}"))
            });
            break;
        }
    }
    Ok(())
}

/// The pods in the namespace of `object` that match a label selector.
async fn select(
    client: &Client,
    object: &Value,
    selector: &Value,
) -> Result<Vec<Value>, ClientError> {
    let namespace = name_of(&ObjectId::of(object)).namespace;
    let path = object_path("", "v1", "pods", Some(&namespace), None, None);
    Ok(items(
        fetch(
            client,
            &path,
            &[("labelSelector", selector::written(selector))],
        )
        .await?,
    ))
}

pub async fn selected_pods(client: &Client, service: &Value) -> Result<Vec<Value>, ClientError> {
    let selector = json!({"matchLabels": service.field(["spec", "selector"])});
    select(client, service, &selector).await
}

pub async fn has_ready_pod(client: &Client, service: &Value) -> Result<bool, ClientError> {
    let pods = selected_pods(client, service).await?;
    Ok(pods
        .iter()
        .any(|pod| has_condition(pod, "Ready") && !present(pod, "/metadata/deletionTimestamp")))
}

pub async fn pods_of(
    client: &Client,
    kind: &str,
    workload: &Value,
) -> Result<Vec<Value>, ClientError> {
    let selector = workload.field(["spec", "selector"]);
    let selector = match kind {
        "Pod" => return Ok(vec![workload.clone()]),
        "ReplicationController" => json!({"matchLabels": selector}),
        _ => selector.clone(),
    };

    // Jobs of the same chart and renamed workloads often have the same labels.
    let name = text(workload, "/metadata/name");
    let mut pods = select(client, workload, &selector).await?;
    pods.retain(|pod| {
        let owner = text(pod, "/metadata/ownerReferences/0/name");
        match text(pod, "/metadata/ownerReferences/0/kind") {
            "ReplicaSet" if kind == "Deployment" => owner
                .rsplit_once('-')
                .is_some_and(|(prefix, _)| prefix == name),
            owner_kind => owner_kind == kind && owner == name,
        }
    });
    Ok(pods)
}

/// `old_uids` tells old pods from new ones, because the clock may jump during a trial.
fn count(
    workload: &Value,
    pods: &[Value],
    absent: &BTreeSet<String>,
    old_uids: &BTreeSet<String>,
    now: i64,
) -> Pods {
    let awaits_deletion = text(workload, "/spec/strategy/type") != "RollingUpdate";
    let is_new = |pod: &Value| !old_uids.contains(text(pod, "/metadata/uid"));
    let new_pods = || pods.iter().filter(|pod| is_new(pod));

    let mut counts = Pods {
        cause: new_pods().find_map(pod_causes::of_pod),
        has_failed: new_pods().any(|pod| assess("Pod", pod, now).has_failed()),
        has_crashed: new_pods()
            .flat_map(pod_causes::statuses)
            .any(pod_causes::has_crashed),
        lacks_room: new_pods().any(pod_causes::lacks_room)
            || Refusal::parse(text(condition(workload, "ReplicaFailure"), "/message"))
                == Some(Refusal::QuotaExceeded),
        ..Pods::default()
    };
    for pod in pods
        .iter()
        .filter(|pod| !coracle_object::pod::is_finished(text(pod, "/status/phase")))
    {
        let node = text(pod, "/spec/nodeName");
        let is_leaving = present(pod, "/metadata/deletionTimestamp");
        if is_leaving && !awaits_deletion {
            continue;
        }
        if absent.contains(node) || node.is_empty() && !absent.is_empty() {
            counts.stranded += 1;
            continue;
        }

        let is_recycling = pod_causes::is_recycling(pod);
        counts.recycling += usize::from(is_recycling);
        if is_leaving || !(is_recycling || assess("Pod", pod, now).is_current()) {
            counts.unready += 1;
        } else if is_new(pod) {
            counts.new += 1;
        } else {
            counts.old += 1;
        }

        for status in
            pod_causes::statuses(pod).filter(|status| !pod_causes::has_finished_batch(pod, status))
        {
            let key = format!("{}/{}", text(pod, "/metadata/uid"), text(status, "/name"));
            counts
                .restarts
                .insert(key, integer(status, "/restartCount"));
            counts.has_restarted_recently |=
                unix_seconds(text(status, "/lastState/terminated/finishedAt"))
                    .is_some_and(|time| clock::age_seconds(time, now) <= RECENT_RESTART_SECONDS);
        }
    }
    counts
}
