//! The report about one pod.

use super::pod_facts::PodFacts;
use super::{finished, notes, was_stopped};
use crate::cause::{Cause, report};
use coracle_object::conditions::has_condition;
use coracle_object::json_fields::{boolean, list, present, text};
use coracle_object::time;

/// The report about a pod.
pub fn pod_report(facts: &PodFacts, causes: &[Cause]) -> String {
    report(&headline(facts, causes.is_empty()), causes, notes(facts))
}

fn headline(facts: &PodFacts, healthy: bool) -> String {
    let pod = format!("pod/{} in namespace {}", facts.name(), facts.namespace());
    if healthy && was_stopped(&facts.pod) {
        return format!("{pod} was stopped, and stays for its log: nothing is wrong.");
    }
    if healthy && finished(facts) {
        return format!("{pod} has finished successfully: nothing is wrong.");
    }
    if healthy {
        return format!("{pod} is Running and Ready: nothing is wrong.");
    }
    let age = facts
        .since("/metadata/creationTimestamp")
        .map_or_else(String::new, |age| {
            format!(", {} old", time::human_duration(age))
        });
    let statuses = list(&facts.pod, "/status/containerStatuses");
    let ready = statuses
        .iter()
        .filter(|status| boolean(status, "/ready"))
        .count();
    let all = list(&facts.pod, "/spec/containers").len();
    let phase = match text(&facts.pod, "/status/phase") {
        _ if present(&facts.pod, "/metadata/deletionTimestamp") => "Terminating",
        "" => "Unknown",
        phase => phase,
    };
    let lack = if phase == "Running" && has_condition(&facts.pod, "Ready") {
        "healthy"
    } else if phase == "Running" {
        "Ready"
    } else {
        "Running"
    };
    format!("{pod} is not {lack}: {phase}, {ready} of {all} containers ready{age}.")
}
