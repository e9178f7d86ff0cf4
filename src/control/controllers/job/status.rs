//! The next status of a Job, and the pods whose finalizer may be removed. Pods are counted in two steps, so that a
//! crash neither loses a pod nor counts it twice: first the pod's uid (or its index) is written to the status, then its
//! finalizer is removed. When that is seen, the uid is replaced by a higher count.

use super::failure_policy;
use super::job_state::{JobState, count};
use super::pods;
use super::termination::{self, SUCCESS_CRITERIA_MET};
use crate::clock;
use crate::cluster_state::PodView;
use k8s_openapi::api::batch::v1::{JobCondition, JobStatus};
use std::collections::BTreeSet;

/// Maximum number of uids in the status (upstream's `MaxUncountedPods`): 20 KB.
const UNCOUNTED_MAX: usize = 500;

pub struct NextStatus<'a> {
    pub status: JobStatus,
    /// Pods whose finalizer is removed after the status was written.
    pub countable: Vec<&'a PodView>,
    /// The condition with which the Job has ended.
    pub ended: Option<JobCondition>,
    /// The event reason if the Job was suspended or resumed.
    pub suspension_event: Option<&'static str>,
}

/// `over`: the interim condition of a Job that will end once its active pods are deleted.
pub fn next_status<'a>(view: &JobState<'a>, over: Option<&JobCondition>) -> NextStatus<'a> {
    let mut next = NextStatus {
        status: view.spec.status().into_owned(),
        countable: Vec::new(),
        ended: None,
        suspension_event: None,
    };
    start(view, &mut next.status);
    count_released(view, &mut next.status);
    let is_full = record_ended(view, over, &mut next);
    if over.is_none() && !view.spec.is_ending() {
        suspension(view, &mut next);
    }
    let status = &mut next.status;
    let some = |number: i32| (number > 0).then_some(number);
    let ready = view.active.iter().filter(|pod| pod.is_ready());
    status.active = some(count(view.active.iter()));
    status.ready = Some(count(ready));
    status.terminating = Some(view.terminating());
    if let Some(over) = over {
        set(status, over.clone());
        let waiting = status.uncounted_terminated_pods.as_ref().is_some_and(|w| {
            let lists = [w.succeeded.as_ref(), w.failed.as_ref()];
            lists.into_iter().flatten().any(|list| !list.is_empty())
        });
        let is_left = waiting || is_full || !next.countable.is_empty() || !view.active.is_empty();
        if !is_left && view.terminating() == 0 {
            end(view, over, &mut next);
        }
    }
    next
}

fn start(view: &JobState<'_>, status: &mut JobStatus) {
    if view.spec.is_suspended {
        return;
    }
    // A start time in the future comes from a clock that was set back since. The deadline would come far too late.
    let usable = status.start_time.as_ref();
    if usable.is_none_or(|at| clock::is_ahead(at.0, view.now)) {
        status.start_time = Some(clock::to_time(view.now));
    }
}

/// The second step: counts the pods whose finalizer is gone, and removes their uids.
fn count_released(view: &JobState<'_>, status: &mut JobStatus) {
    let tracked = view.pods.iter().filter(|pod| pods::is_tracked(pod));
    let tracked: BTreeSet<&str> = tracked.map(|pod| pods::uid(pod)).collect();
    let waiting = status.uncounted_terminated_pods.get_or_insert_default();
    let settle = |list: &mut Option<Vec<String>>, number: &mut Option<i32>| {
        let uids = list.take().unwrap_or_default();
        let all = uids.len();
        let left: Vec<String> = uids
            .into_iter()
            .filter(|uid| tracked.contains(uid.as_str()))
            .collect();
        let released = i32::try_from(all - left.len()).unwrap_or(i32::MAX);
        *list = Some(left).filter(|left| !left.is_empty());
        *number = Some(number.unwrap_or(0).saturating_add(released)).filter(|n| *n > 0);
    };
    settle(&mut waiting.succeeded, &mut status.succeeded);
    settle(&mut waiting.failed, &mut status.failed);
}

/// The first step: records ended pods in the status. Returns whether some did not fit.
fn record_ended<'a>(
    view: &JobState<'a>,
    over: Option<&JobCondition>,
    next: &mut NextStatus<'a>,
) -> bool {
    let spec = &view.spec;
    // The pods that the Job stops then have not failed.
    let is_policy_met = over.is_some_and(|c| c.reason.as_deref() == Some("SuccessPolicy"));
    let fails_all = over.is_some_and(|c| c.type_ != SUCCESS_CRITERIA_MET);
    let waiting = next
        .status
        .uncounted_terminated_pods
        .get_or_insert_default();
    let (mut succeeded, mut failed) = (
        waiting.succeeded.take().unwrap_or_default(),
        waiting.failed.take().unwrap_or_default(),
    );
    let mut indexes = Vec::new();
    let mut is_full = false;
    for pod in view.pods.iter().filter(|pod| pods::is_tracked(pod)) {
        if succeeded.len() + failed.len() + indexes.len() >= UNCOUNTED_MAX {
            is_full = true;
            break;
        }
        let has_failed = pods::has_failed(spec, pod);
        if !can_release(view, over, pod, has_failed) {
            continue;
        }
        next.countable.push(pod);
        let uid = pods::uid(pod);
        let index = pods::valid_index(spec, pod);
        if pods::has_succeeded(pod) && !view.uncounted_failed.contains(uid) {
            match index {
                // The index in the status is enough; no uid is needed.
                Some(index) if spec.is_indexed && !view.counted_indexes.contains(index) => {
                    indexes.push(index);
                }
                _ if spec.is_indexed => {}
                _ if !view.uncounted_succeeded.contains(uid) => succeeded.push(uid.to_owned()),
                _ => {}
            }
        } else if (has_failed || fails_all)
            && !(is_policy_met && pod.is_terminating())
            && !view.uncounted_failed.contains(uid)
            && (!spec.is_indexed || index.is_some())
            && failure_policy::evaluate(spec, pod).counts()
        {
            failed.push(uid.to_owned());
        }
    }
    let filled = |list: Vec<String>| Some(list).filter(|list| !list.is_empty());
    waiting.succeeded = filled(succeeded);
    waiting.failed = filled(failed);
    if spec.is_indexed {
        let all = view
            .counted_indexes
            .union(&super::indexes::Indexes::of(indexes));
        next.status.succeeded = Some(all.count()).filter(|n| *n > 0);
        next.status.completed_indexes = Some(all.to_string()).filter(|text| !text.is_empty());
        next.status.failed_indexes = view.failed_indexes.as_ref().map(ToString::to_string);
    }
    is_full
}

fn can_release(
    view: &JobState<'_>,
    over: Option<&JobCondition>,
    pod: &PodView,
    has_failed: bool,
) -> bool {
    if view.spec.is_ending() || pods::has_succeeded(pod) {
        return true;
    }
    if over.is_some() {
        // It is deleted first.
        return !pod.is_active();
    }
    let is_held = || {
        let held = pods::index(pod).and_then(|index| view.retained.get(&index));
        held.is_some_and(|held| pods::uid(held) == pods::uid(pod))
    };
    has_failed && !is_held()
}

fn suspension(view: &JobState<'_>, next: &mut NextStatus<'_>) {
    let now = view.now;
    let suspended = super::spec::condition(&next.status, "Suspended").is_some();
    match (view.spec.is_suspended, suspended) {
        (true, false) => {
            let message = "Job suspended".to_owned();
            set(
                &mut next.status,
                termination::new_condition("Suspended", "True", "JobSuspended", message, now),
            );
            next.suspension_event = Some("Suspended");
        }
        (false, true) => {
            let message = "Job resumed".to_owned();
            set(
                &mut next.status,
                termination::new_condition("Suspended", "False", "JobResumed", message, now),
            );
            // The deadline only counts active time, so it starts again.
            next.status.start_time = Some(clock::to_time(now));
            next.suspension_event = Some("Resumed");
        }
        _ => {}
    }
}

fn end(view: &JobState<'_>, over: &JobCondition, next: &mut NextStatus<'_>) {
    let kind = if over.type_ == SUCCESS_CRITERIA_MET {
        next.status.completion_time = Some(clock::to_time(view.now));
        "Complete"
    } else {
        "Failed"
    };
    let (reason, message) = (over.reason.clone(), over.message.clone());
    let ended = termination::new_condition(
        kind,
        "True",
        &reason.unwrap_or_default(),
        message.unwrap_or_default(),
        view.now,
    );
    set(&mut next.status, ended.clone());
    next.ended = Some(ended);
}

/// Sets the condition if it has changed.
fn set(status: &mut JobStatus, condition: JobCondition) {
    let all = status.conditions.get_or_insert_default();
    match all.iter_mut().find(|c| c.type_ == condition.type_) {
        Some(old) if old.status == condition.status && old.reason == condition.reason => {}
        Some(old) => *old = condition,
        None => all.push(condition),
    }
}
