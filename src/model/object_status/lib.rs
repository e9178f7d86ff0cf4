//! Says of any object whether it has what it asks for, is on its way, or has failed.
//!
//! Inputs are an object as the API serves it, the cluster time, and what is known of its pods. Everything is pure.
//!
//! - No cause is needed for a failure: an object fails when it has made no progress for its time.
//! - Every served kind has a rule or is listed as passive ([`kinds`]). Custom kinds are judged by their conditions,
//!   and by a table for common [`add_ons`].

pub mod add_ons;
mod ages;
pub mod compose;
pub mod conditions;
mod jobs;
pub mod kinds;
mod pod;
pub mod rollout;
mod single;
#[cfg(test)]
mod tests;
mod workload;

pub use pod::{first_initialisation, is_finished_batch, keeps_ending};

use coracle_object::json_fields::{present, text};
use serde_json::Value;

/// Time for one ordinary step, such as scheduling a pod or assigning an address.
pub const STEP_SECONDS: i64 = 60;
/// Time for work whose progress cannot be seen. It is a Deployment's default `progressDeadlineSeconds`.
pub const LONG_STEP_SECONDS: i64 = 600;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    Current,
    InProgress,
    Failed,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Assessment {
    pub state: State,
    /// What the object lacks, as a clause: "1 of 3 pods are available". Empty if it is current.
    pub message: String,
    /// It has failed, and nothing will try again.
    pub is_final: bool,
    /// It has failed in a way that may need nobody, like a run that is kept for the record.
    pub is_minor: bool,
    /// It has failed at its start, perhaps only until its database or its settings are there.
    pub may_recover: bool,
    /// The pod runs, and its readiness probe has never succeeded.
    pub may_be_standby: bool,
    /// It is in progress for longer than an ordinary step, for a good reason.
    pub is_delayed: bool,
    /// Its progress is seen, or its author has allowed the time. That outweighs its owner's deadline.
    is_excused: bool,
}

impl Assessment {
    pub fn is_current(&self) -> bool {
        self.state == State::Current
    }

    pub fn has_failed(&self) -> bool {
        self.state == State::Failed
    }

    fn new(state: State, message: impl Into<String>) -> Assessment {
        Assessment {
            state,
            message: message.into(),
            is_final: false,
            is_minor: false,
            may_recover: false,
            may_be_standby: false,
            is_delayed: false,
            is_excused: false,
        }
    }

    fn current() -> Assessment {
        Assessment::new(State::Current, "")
    }

    fn in_progress(message: impl Into<String>) -> Assessment {
        Assessment::new(State::InProgress, message)
    }

    fn failed(message: impl Into<String>) -> Assessment {
        Assessment::new(State::Failed, message)
    }

    fn failed_for_good(message: impl Into<String>) -> Assessment {
        Assessment {
            is_final: true,
            ..Assessment::failed(message)
        }
    }

    /// In progress for `limit` seconds, and then failed.
    fn waiting(seconds: i64, limit: i64, message: impl Into<String>) -> Assessment {
        if seconds > limit {
            Assessment::failed(message)
        } else {
            Assessment::in_progress(message)
        }
    }
}

/// A summary of the pods that an object waits for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Pods {
    in_progress: usize,
    excused: usize,
    /// Seconds since the last change of any.
    quiet_seconds: Option<i64>,
}

impl Pods {
    pub fn add(&mut self, pod: &Value, assessment: &Assessment, now: i64) {
        self.in_progress += usize::from(assessment.state == State::InProgress);
        self.excused += usize::from(assessment.is_excused);

        let quiet = pod::quiet_seconds(pod, now);
        self.quiet_seconds = Some(self.quiet_seconds.map_or(quiet, |known| known.min(quiet)));
    }
}

/// What an object does not show by itself.
#[derive(Debug, Clone, Copy, Default)]
pub struct Context<'a> {
    /// Its pods; of a CronJob, those of its oldest running Job; of an autoscaler, those of its target. While they are
    /// unknown, a workload's time does not run out.
    pub pods: Option<Pods>,
    /// A CronJob's Jobs.
    pub jobs: &'a [Value],
    /// For how long the cluster is known to run. No schedule is kept while it is switched off.
    pub uptime_seconds: Option<i64>,
}

/// Judges an object by itself. `now` is in Unix seconds. The kind is an argument, because the items of a list lack it.
pub fn assess(kind: &str, object: &Value, now: i64) -> Assessment {
    assess_in(kind, object, &Context::default(), now)
}

/// Judges an object with its context. Its `managedFields`, if present, tell when it last changed.
pub fn assess_in(kind: &str, object: &Value, context: &Context<'_>, now: i64) -> Assessment {
    if kind != "Pod" && present(object, "/metadata/deletionTimestamp") {
        return single::deletion(object, context, now);
    }

    let rule = kinds::rule(text(object, "/apiVersion"), kind);
    rule(object, context, now)
}
