//! Starts the Jobs of all backup schedules, one at a time on each node, and the one that is due longest first.
//!
//! Invariants: a run that waits has no Job, and stays due. A backup that is held, is refused or cannot start lets the next one pass.
//! So does one that takes very long, but only one: after that `coracle status` reports the others as overdue.

use super::cluster::is_the_clusters;
use super::schedule::{exit_code, jobs_of, variable_of};
use super::{HELD_RECHECK, is_backup, is_held, order, runs, takes_turns};
use crate::action::{Action, Plan, Target};
use crate::clock;
use crate::cluster_state::{Change, ClusterState, Key, PackedCronJob, PodView, key};
use crate::cron_job::{CronJobs, create_job, job_from_template};
use crate::job::end_condition;
use crate::runner::Controller;
use crate::storage::{pods_with_claims_in, uses_claim};
use coracle_backup_jobs::jobs::set_variable;
use coracle_backup_jobs::schedule::{
    HOST_LABEL, annotation, created, last_success, nodes_with_data, served_claim,
};
use coracle_client::recorder::Kind;
use coracle_object::json_fields::FieldsMut;
use coracle_records::backup_run::{BACKUP_RUN, LastRun, Outcome};
use coracle_records::cluster_backup::Order;
use jiff::Timestamp;
use k8s_openapi::Resource;
use k8s_openapi::api::batch::v1::{CronJob, Job};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// When the API last refused the schedule's Job. Other backups pass it for a while.
/// - On: Backup CronJob
/// - Set by: The backup controller; editor
/// - Section: Names that Coracle sets
const BACKUP_REFUSED: &str = "coracle.dev/backup-refused";
const REFUSAL_SECONDS: i64 = 15 * 60;

/// After this time the next backup runs beside a slow one.
const TURN_SECONDS: i64 = 2 * 3600;
/// For a pod to get its node, its volumes and a working image. A pull or a hook that is under way does not count.
const START_SECONDS: i64 = 300;

/// After this many failures in a row on a node, the cause is likely to be the repository. Its next backups get one short try.
const FAILURES_BEFORE_SHORT_TRIES: usize = 2;
/// Longer than two Jobs that wait for an absent server three times.
const FAILURE_WINDOW_SECONDS: i64 = 30 * 60;
/// The variable that limits the wait for the repository.
const OPEN_SECONDS: &str = "OPEN_SECONDS";
const SHORT_OPEN_SECONDS: &str = "20";
const SHORT_START_SECONDS: i64 = 60;

/// No event tells that a pod has not started.
const START_RECHECK: Duration = Duration::from_secs(20);
/// The end of one Job changes several objects.
const DEBOUNCE: Duration = Duration::from_millis(200);

/// It has one key, for all schedules.
pub struct BackupTurns(pub CronJobs);

/// A schedule that is due.
struct Waiting<'a> {
    since: Timestamp,
    cron_job: &'a PackedCronJob,
    /// The `Order::run` that its Job will serve.
    run: Option<u64>,
}

impl Controller for BackupTurns {
    fn name(&self) -> &'static str {
        "cronjob-controller"
    }

    fn affected_keys(&self, state: &ClusterState, change: &Change) -> Vec<Key> {
        let matters = match change {
            Change::CronJob(diff) => diff.latest().is_some_and(|one| takes_turns(one)),
            Change::Job(diff) => {
                let [was_active, is_active] = [&diff.old, &diff.new]
                    .map(|job| job.as_ref().is_some_and(|job| end_condition(job).is_none()));
                let owners = diff.controllers(CronJob::KIND);
                let mut owners = owners.iter().filter_map(|key| state.cron_jobs.get(key));
                was_active != is_active && owners.any(|owner| takes_turns(owner))
            }
            Change::BackupSecret(_) => true,
            _ => order::has_changed(change),
        };
        Vec::from_iter(matters.then(Key::default))
    }

    fn debounce(&self, _: &ClusterState, _: &Change) -> Duration {
        DEBOUNCE
    }

    fn reconcile(&self, state: &ClusterState, _: &Key, now: Timestamp) -> Plan {
        let mut plan = Plan::default();
        let all = state.cron_jobs.iter().map(AsRef::as_ref);
        let schedules: Vec<&PackedCronJob> = all
            .filter(|one: &&PackedCronJob| takes_turns(one))
            .collect();
        if schedules.is_empty() {
            return plan;
        }
        plan.requeue_in(HELD_RECHECK);

        let mut busy = busy_nodes(state, &schedules, now, &mut plan);
        let order = order::order(state).ok().flatten();
        let mut queue: Vec<Waiting<'_>> = schedules
            .iter()
            .filter_map(|cron_job| self.waiting(state, cron_job, order.as_ref(), now, &mut plan))
            .collect();
        queue.sort_by_key(|waiting| waiting.since);

        for waiting in queue {
            let node = node_of(state, waiting.cron_job);
            if busy.contains(&node) || lacks_secret(state, waiting.cron_job) {
                continue;
            }
            // The CronJobs' controller reports one that cannot be unpacked.
            let complete = waiting.cron_job.unpack().ok();
            let job = complete
                .filter(|cron_job| !is_held(state, cron_job, now))
                .and_then(|cron_job| self.job(state, &cron_job, waiting.run, now));
            let Some(mut job) = job else {
                continue;
            };

            if is_the_clusters(waiting.cron_job) {
                prefer_node(&mut job, &node);
                if keeps_failing(state, &schedules, &node, now) {
                    job.set(["spec", "backoffLimit"], 0);
                    set_variable(job.field_mut("spec"), OPEN_SECONDS, SHORT_OPEN_SECONDS);
                }
            }
            let refusal = note_refusal(&waiting, now);
            plan.actions
                .push(create_job(waiting.cron_job, job, Some(refusal)));
            busy.insert(node);
        }

        if !busy.is_empty() {
            plan.requeue_in(START_RECHECK);
        }
        plan
    }
}

impl BackupTurns {
    fn waiting<'a>(
        &self,
        state: &ClusterState,
        cron_job: &'a PackedCronJob,
        order: Option<&Order>,
        now: Timestamp,
        plan: &mut Plan,
    ) -> Option<Waiting<'a>> {
        let refused = annotation(&cron_job.metadata, BACKUP_REFUSED).and_then(|at| at.parse().ok());
        if cron_job.spec.suspend == Some(true)
            || cron_job.metadata.deletion_timestamp.is_some()
            || !has_passed(refused, REFUSAL_SECONDS, now)
        {
            return None;
        }

        let ordered = order.and_then(|order| runs::due_time(cron_job, order, now));
        let scheduled = self.0.next_time(state, cron_job, now);
        let since = ordered.into_iter().chain(scheduled).min()?;
        if since > now {
            plan.requeue_at(since, now);
            return None;
        }

        let order = order.filter(|_| ordered.is_some_and(|at| at <= now));
        Some(Waiting {
            since,
            cron_job,
            run: order.map(|order| order.run),
        })
    }

    /// One Job serves both a scheduled time and the order.
    fn job(
        &self,
        state: &ClusterState,
        cron_job: &CronJob,
        run: Option<u64>,
        now: Timestamp,
    ) -> Option<Value> {
        let scheduled = self.0.due_job(state, cron_job, now);
        let Some(run) = run else {
            return scheduled;
        };

        let mut job = scheduled.unwrap_or_else(|| job_from_template(cron_job, None));
        job.set(["metadata", "annotations", BACKUP_RUN], run.to_string());
        Some(job)
    }
}

/// After an order all schedules are held for this reason, and unpacking each of them would take long.
fn lacks_secret(state: &ClusterState, cron_job: &CronJob) -> bool {
    is_the_clusters(cron_job) && state.backup_secrets.get(&key(&cron_job.metadata)).is_none()
}

/// A time that is missing, or that a wrong clock has written, has passed.
fn has_passed(since: Option<Timestamp>, seconds: i64, now: Timestamp) -> bool {
    since.is_none_or(|at| clock::is_ahead(at, now) || clock::after(at, seconds) <= now)
}

/// The nodes on which no backup may start. It also fails the cluster's Jobs that cannot start, or they would pile up.
fn busy_nodes(
    state: &ClusterState,
    schedules: &[&PackedCronJob],
    now: Timestamp,
    plan: &mut Plan,
) -> BTreeSet<String> {
    let mut busy = BTreeSet::new();
    let mut slow: BTreeMap<String, usize> = BTreeMap::new();
    for cron_job in schedules {
        for job in jobs_of(state, cron_job).filter(|job| end_condition(job).is_none()) {
            if cannot_start(state, job, now) {
                if is_the_clusters(cron_job) && runs::is_automatic(job) {
                    plan.actions.extend(fail(job));
                }
                continue;
            }

            let node = node_of(state, cron_job);
            let is_slow = has_passed(created(&job.metadata), TURN_SECONDS, now);
            let slow_ones = slow.entry(node.clone()).or_default();
            *slow_ones += usize::from(is_slow);
            if !is_slow || *slow_ones > 1 {
                busy.insert(node);
            }
        }
    }
    busy
}

fn cannot_start(state: &ClusterState, job: &Job, now: Timestamp) -> bool {
    let limit = match variable_of(job, OPEN_SECONDS) {
        Some(_) => SHORT_START_SECONDS,
        None => START_SECONDS,
    };
    let is_stuck = |pod: &PodView| {
        let first = pod.status.init_container_statuses.first();
        let first = first.map(|status| &status.state);
        let has_begun = first.is_some_and(|one| one.running.is_some() || one.terminated.is_some());
        let sandbox = pod.condition("PodReadyToStartContainers");
        let is_preparing = sandbox.is_some_and(crate::cluster_state::Condition::is_true)
            && !first.is_some_and(|one| one.cannot_start);
        pod.phase() == "Pending"
            && !has_begun
            && !is_preparing
            && has_passed(created(&pod.metadata), limit, now)
    };

    let uid = job.metadata.uid.as_deref().unwrap_or_default();
    let mut pods = state.pods.owned_by(uid).peekable();
    if pods.peek().is_some() {
        return pods.any(|pod| is_stuck(pod));
    }
    let failures = job.status.as_ref().and_then(|status| status.failed);
    failures.unwrap_or(0) == 0 && has_passed(created(&job.metadata), limit, now)
}

fn fail(job: &Job) -> Vec<Action> {
    let spec = job.spec.as_ref();
    if spec.and_then(|spec| spec.active_deadline_seconds) == Some(1) {
        return Vec::new();
    }

    let target = Target::of::<Job>(&job.metadata);
    let message = "The backup is ended, because its pod cannot start".to_owned();
    let event = Action::event(&target, Kind::Warning, "FailedBackup", message);
    let patch = Action::Patch {
        target,
        subresource: None,
        resource_version: job.metadata.resource_version.clone(),
        patch: json!({"spec": {"activeDeadlineSeconds": 1}}),
    };
    vec![patch, event]
}

/// The node on which the schedule's backup runs. Those that can run anywhere share the empty name.
fn node_of(state: &ClusterState, cron_job: &CronJob) -> String {
    let Some((namespace, name)) = served_claim(&cron_job.metadata) else {
        return String::new();
    };
    let claim = state.claims.get(&(namespace.to_owned(), name.to_owned()));
    let volume = claim.and_then(|claim| claim.spec.as_ref()?.volume_name.clone());
    let volume = volume.and_then(|volume| state.volumes.get(&(String::new(), volume)));
    let holders = volume.and_then(|volume| nodes_with_data(volume));

    let of_user = || {
        let mut pods = pods_with_claims_in(state, namespace);
        let user = pods.find(|pod| uses_claim(pod, name) && !is_backup(pod))?;
        user.spec.node_name.clone()
    };
    let only_node = || {
        let node = state
            .nodes
            .iter()
            .next()
            .filter(|_| state.nodes.count() == 1)?;
        node.metadata.name.clone()
    };
    let holder = holders.and_then(|holders| holders.into_iter().next());
    holder
        .or_else(of_user)
        .or_else(only_node)
        .unwrap_or_default()
}

/// Only pods on the backup's node are paused, and the scheduler does not tie a driver's volume to its user.
fn prefer_node(job: &mut Value, node: &str) {
    let path = [
        "spec",
        "template",
        "spec",
        "affinity",
        "nodeAffinity",
        "preferredDuringSchedulingIgnoredDuringExecution",
    ];
    if !node.is_empty() {
        let host = json!({"key": HOST_LABEL, "operator": "In", "values": [node]});
        job.set(
            path,
            json!([{"weight": 100, "preference": {"matchExpressions": [host]}}]),
        );
    }
}

/// Whether the node's last backups to the cluster's repository have all failed, and not for a reason of their own.
fn keeps_failing(
    state: &ClusterState,
    schedules: &[&PackedCronJob],
    node: &str,
    now: Timestamp,
) -> bool {
    let is_recent = |time: &Timestamp| !has_passed(Some(*time), FAILURE_WINDOW_SECONDS, now);
    let failure_time = |job: &Job| {
        let end = end_condition(job).filter(|end| end.type_ == "Failed")?;
        let time = end.last_transition_time.as_ref()?.0;
        Some(time).filter(|time| is_recent(time) && exit_code(job).is_none())
    };
    let shared = || schedules.iter().filter(|one| is_the_clusters(one));

    let mut failures = Vec::new();
    for cron_job in shared() {
        let times = jobs_of(state, cron_job).filter_map(failure_time);
        failures.extend(times.filter(|_| node_of(state, cron_job) == node));
    }
    failures.sort_unstable();
    let Some(first) = failures.iter().nth_back(FAILURES_BEFORE_SHORT_TRIES - 1) else {
        return false;
    };

    // The status may not have the last success yet.
    let completed = |job: &Job| Some(job.status.as_ref()?.completion_time.as_ref()?.0);
    !shared().any(|cron_job| {
        let successes = jobs_of(state, cron_job).filter_map(completed);
        let mut successes = successes.chain(last_success(cron_job));
        successes.any(|at| at >= *first) && node_of(state, cron_job) == node
    })
}

fn note_refusal(waiting: &Waiting<'_>, now: Timestamp) -> Action {
    let mut annotations = json!({BACKUP_REFUSED: format!("{now:.0}")});
    if let Some(number) = waiting.run {
        let outcome = Outcome::Failed;
        annotations.set(BACKUP_RUN, LastRun { number, outcome }.to_string());
    }

    Action::Patch {
        target: Target::of::<CronJob>(&waiting.cron_job.metadata),
        subresource: None,
        resource_version: None,
        patch: json!({"metadata": {"annotations": annotations}}),
    }
}
