//! One shop. The site's own code chooses, judges and reports; its pods and the follower's loop are models.

use super::{Application, Defect};
use crate::reporter::Reporter;
use coracle_channel::channel::Channel;
use coracle_channel::history::History;
use coracle_channel::requests::Requests;
use coracle_diagnosis::cause::Cause;
use coracle_diagnosis::cluster::{ClusterStatus, NodeState};
use coracle_diagnosis::problem::{Code, ObjectName, Problem, Severity};
use coracle_hub_api::report::Report;
use coracle_releases::site::Settings;
use coracle_releases::site::decisions::{
    Fault, Judge, Observation, Plan, Retry, Situation, State, Verdict, describe,
};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

pub const TRIAL_SECONDS: u64 = 120;

fn till() -> ObjectName {
    ObjectName::new("Deployment", "default", "till")
}

pub struct Shop {
    pub state: State,
    pub situation: Situation,
    status: ClusterStatus,
    reporter: Reporter,
    application: Option<Application>,
    pods_started_at: u64,
    trial_ends_at: u64,
    /// When it acts next without news from the hub.
    pub due_at: Option<u64>,
}

impl Shop {
    pub fn new() -> Shop {
        let mut state = State::default();
        let settings = Settings {
            channel: "hub".to_owned(),
            wave: Some(50),
            ..Settings::default()
        };
        state.configure("pi", &settings);

        let mut status = ClusterStatus::default();
        status.nodes.push(NodeState::default());
        status
            .release
            .get_or_insert_default()
            .objects
            .insert(till());

        Shop {
            state,
            situation: Situation {
                channel: None,
                requests: Requests::default(),
                nodes: BTreeMap::new(),
                now: 0,
            },
            status,
            reporter: Reporter::default(),
            application: None,
            pods_started_at: 0,
            trial_ends_at: 0,
            due_at: Some(0),
        }
    }

    pub fn boot(&mut self, now: u64) {
        self.reporter = Reporter::default();
        self.pods_started_at = now;
        self.trial_ends_at = now + TRIAL_SECONDS;
        if self.crashes_at().is_some() {
            self.due_at = Some(now);
        }

        if let Some(verdict) = self.state.resume(now as i64) {
            self.state.conclude(verdict, &[]);
            self.state.finish(&Plan::default());
        }
    }

    pub fn read_channel(&mut self, channel: Channel) {
        let history = &mut self.state.seen.history;
        history.check(&channel).unwrap();
        *history = std::mem::take(history).merged(&History::of(&channel));

        self.state.observe(&channel);
        self.situation.channel = Some(channel);
    }

    fn crashes_at(&self) -> Option<u64> {
        match self.application?.defect? {
            Defect::CrashesAfter(seconds) => Some(self.pods_started_at + seconds),
            Defect::NeverStarts => None,
        }
    }

    fn is_down(&self, now: u64) -> bool {
        self.crashes_at().is_some_and(|time| time <= now)
    }

    /// Returns the serial of the release whose trial it has begun.
    pub fn follow(&mut self, applications: &BTreeMap<u64, Application>, now: u64) -> Option<u64> {
        self.situation.now = now as i64;
        if now >= self.trial_ends_at {
            self.end_trial(applications, now);
        }
        if self.state.trial.is_some() {
            return None;
        }

        let attempt = self.state.choose(&self.situation)?;
        let serial = attempt.release.serial;
        self.state.begin(attempt, Vec::new());
        self.trial_ends_at = now + TRIAL_SECONDS;
        Some(serial)
    }

    fn end_trial(&mut self, applications: &BTreeMap<u64, Application>, now: u64) {
        let Some(trial) = &self.state.trial else {
            return;
        };
        let release = &trial.attempt.release;
        let next = applications[&release.serial];
        let is_changed = self.application != Some(next);
        let observation = |is_down: bool| Observation {
            faults: Vec::from_iter(is_down.then(|| Fault::new(till(), String::new()))),
            ..Observation::default()
        };

        let mut plan = Plan::default();
        plan.baseline.objects.insert(till());
        plan.baseline.changed.extend(is_changed.then(till));
        plan.baseline
            .record(observation(self.is_down(now - TRIAL_SECONDS)));

        let seen = observation(
            next.defect == Some(Defect::NeverStarts) || !is_changed && self.is_down(now),
        );
        let standing = self.state.standing(&self.situation);
        let mut judge = Judge::new(release, &plan.baseline);
        let verdict = (0..2).find_map(|_| {
            let verdict = judge.observe(&seen, Duration::from_secs(TRIAL_SECONDS / 2));
            standing.overrule(verdict, &judge)
        });

        if verdict == Some(Verdict::Keep) && is_changed {
            self.application = Some(next);
            self.pods_started_at = now;
        }
        self.state.conclude(verdict.unwrap(), &[]);
        self.state.finish(&plan);
    }

    pub fn report(&mut self, epoch: Instant, now: u64) -> Report {
        let crash = || {
            Problem::new(
                Code::PodsNotReady,
                Severity::Act,
                till(),
                Cause::new("down"),
            )
        };
        self.status.problems = Vec::from_iter(self.is_down(now).then(crash));
        let release = self.status.release.as_mut().unwrap();
        describe(release, &self.state, &self.situation.requests);
        // An upgrade takes no time.
        release.hub.as_mut().unwrap().is_upgrading = false;
        let report = self
            .reporter
            .observe(&self.status, epoch + Duration::from_secs(now));

        let retries = self
            .state
            .failures
            .iter()
            .filter_map(|failure| match failure.retry {
                Retry::At(time) => Some(time as u64).filter(|time| *time > now),
                _ => None,
            });
        let events = [
            self.state.trial.as_ref().map(|_| self.trial_ends_at),
            self.crashes_at().filter(|time| *time > now),
            retries.min(),
        ];
        self.due_at = events.into_iter().flatten().min();
        report
    }
}
