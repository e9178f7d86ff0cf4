//! The state machine of a site: who follows, and what the end of a trial changes. No I/O.

use super::plan::Plan;
use super::settings::Settings;
use crate::migration;
use coracle_channel::Blob;
use coracle_channel::channel::{Channel, Release, Role};
use coracle_channel::evidence::Evidence;
use coracle_channel::index::Seen;
use coracle_channel::requests::Inputs;
use coracle_manifests::manifest::ObjectId;
use coracle_records::server_options;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A release whose trial is interrupted this often may be the cause.
const STARTS_MAX: u32 = 3;
/// Power cuts may be the cause too, so it gets another trial after this time, which doubles.
const RETRY_SECONDS: i64 = 3600;
const DOUBLINGS_MAX: u32 = 10;
pub const RETRY_SECONDS_MAX: i64 = RETRY_SECONDS << DOUBLINGS_MAX;
/// Far more than a channel lists.
const RELEASES_MAX: usize = 32;
const FINISHED_JOBS_MAX: usize = 10_000;
const REASON_CHARS_MAX: usize = 1000;
/// Differs from every token of `coracle release repair`.
const NEEDS_REPAIR: &str = "needed";
/// Such a repair may wait for ever, so other releases go first.
pub const AWAITS_FINALIZER: &str = "finalizer";

/// Whether each node is Ready.
pub type Nodes = BTreeMap<String, bool>;

/// Servers of other versions read it, so fields may only be added.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct State {
    /// Those that a server has changed last. `None`: the site has stopped following.
    pub settings: Option<Settings>,
    /// The servers that have options of their own.
    pub servers: BTreeMap<String, Settings>,
    pub follower: String,
    pub random_wave: u8,
    pub site_key: [u8; 32],
    pub seen: Seen,

    pub running: Option<Attempt>,
    pub trial: Option<Trial>,
    pub failures: Vec<Failure>,
    /// Of the last rollback.
    pub evidence: Evidence,
    /// The serials of the releases that were kept. They run no Jobs again.
    pub kept: BTreeSet<u64>,
    /// Checksums, the oldest first.
    pub finished_jobs: Vec<String>,
    /// Objects that existed before a release took them over.
    pub adopted: BTreeSet<ObjectId>,
    /// The objects may be those of a bad release, so their faults excuse nothing.
    pub is_unverified: bool,
    /// Set until the channel was read after a migration: the release that ran before it, or 0.
    pub inherited_number: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Attempt {
    pub release: Release,
    pub(super) inputs: Inputs,
    /// The site's own values.
    #[serde(default)]
    pub values: BTreeMap<String, String>,
    /// These are the last values that worked, instead of the requested ones.
    #[serde(default)]
    pub is_fallback: bool,
    /// Of its objects with this site's values. Empty until its trial begins.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub checksum: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trial {
    pub attempt: Attempt,
    /// The Secrets that hold its [`Plan`].
    pub plan: Vec<String>,
    pub starts: u32,
    /// Stored before it is carried out.
    pub verdict: Option<Verdict>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Verdict {
    Keep,
    Undo { reason: String, retry: Retry },
}

/// When a failed release is tried again without a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Retry {
    Never,
    /// In Unix seconds.
    At(i64),
    /// When one of these nodes is back, or was removed.
    WithNodes(BTreeSet<String>),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Failure {
    pub serial: u64,
    pub number: u64,
    pub(super) inputs: Inputs,
    pub reason: String,
    pub retry: Retry,
    pub count: u32,
    /// It has failed its checks, so it had no trial.
    #[serde(default)]
    pub is_refused: bool,
    #[serde(default)]
    pub is_fallback: bool,
    /// The release's table of values and secrets at that time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub table: Option<Blob>,
    /// That of its [`Attempt`].
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub checksum: String,
}

pub(super) fn table_of(release: &Release) -> Option<Blob> {
    release.file(&Role::Sites).map(|file| file.content.clone())
}

impl Attempt {
    /// One without requests, and with the values of the release alone.
    pub fn inherited(release: Release) -> Attempt {
        Attempt {
            release,
            inputs: Inputs::default(),
            values: BTreeMap::new(),
            is_fallback: false,
            checksum: String::new(),
        }
    }

    /// Names the site's own values that may have caused a failure.
    fn suspect_values(&self, running: Option<&Attempt>) -> Option<String> {
        let before = |name: &str| running.and_then(|running| running.values.get(name));
        let declared = || self.release.values.iter().map(|value| value.name.as_str());
        let changed: Vec<&str> = declared()
            .filter(|name| self.values.get(*name) != before(name))
            .collect();
        if !changed.is_empty() {
            return Some(format!("after the site's change of {}", changed.join(", ")));
        }

        let own: Vec<&str> = declared()
            .filter(|name| self.values.contains_key(*name))
            .collect();
        (!own.is_empty()).then(|| format!("with the site's own {}", own.join(", ")))
    }
}

impl Verdict {
    pub fn failed(reason: String) -> Verdict {
        Verdict::Undo {
            reason,
            retry: Retry::Never,
        }
    }
}

impl State {
    pub fn wave(&self) -> u8 {
        self.settings
            .as_ref()
            .and_then(|settings| settings.wave)
            .unwrap_or(self.random_wave)
    }

    /// Takes a server's options if they are new, so that servers with different options do not fight.
    pub fn configure(&mut self, server: &str, options: &Settings) {
        server_options::record(&mut self.settings, &mut self.servers, server, Some(options));
    }

    /// For a server whose options were removed.
    pub fn unconfigure(&mut self, server: &str, nodes: &Nodes) {
        self.servers.retain(|name, _| nodes.contains_key(name));
        server_options::record(&mut self.settings, &mut self.servers, server, None);
    }

    /// A trial is finished even after the options were removed.
    pub fn is_active(&self) -> bool {
        self.settings.is_some() || self.trial.is_some()
    }

    pub fn has_options(&self, server: &str) -> bool {
        self.servers
            .get(server)
            .is_some_and(|options| Some(options) == self.settings.as_ref())
    }

    /// Lets `server` take over if it should. The follower changes rarely, because its disk has the bases of deltas. A server
    /// with the options is preferred, because a stick may be plugged in there.
    pub fn elect(&mut self, server: &str, nodes: &Nodes) {
        let is_ready = |name: &str| nodes.get(name) == Some(&true);
        let is_preferred =
            self.trial.is_none() && self.has_options(server) && !self.has_options(&self.follower);
        if self.follower.is_empty()
            || is_ready(server) && (is_preferred || !is_ready(&self.follower))
        {
            server.clone_into(&mut self.follower);
        }
    }

    pub fn running_serial(&self) -> u64 {
        self.running
            .as_ref()
            .map_or(0, |running| running.release.serial)
    }

    /// Also true for the running release itself.
    pub fn is_downgrade(&self, release: &Release) -> bool {
        release.serial <= self.running_serial()
    }

    /// Forgets the failures of withdrawn and amended releases, and completes a migration.
    pub fn observe(&mut self, channel: &Channel) {
        migration::site::complete(self, channel);

        // The publisher may have corrected a value of this site. If another attempt would disturb a running release, the
        // preparation first compares the objects.
        self.failures.retain(|failure| {
            let is_amended = |release: &Release| {
                release.serial == failure.serial && table_of(release) != failure.table
            };
            let is_harmless = failure.is_refused || self.running.is_none();
            !(is_harmless && channel.releases.iter().any(is_amended))
        });

        // The running release is tried with new inputs even if it is withdrawn, so its failure must stay.
        let running = self.running_serial();
        self.failures.retain(|failure| {
            failure.serial == running
                || !channel
                    .withdrawn
                    .iter()
                    .any(|withdrawal| withdrawal.serial == failure.serial)
        });
    }

    pub fn begin(&mut self, attempt: Attempt, plan: Vec<String>) {
        self.trial = Some(Trial {
            attempt,
            plan,
            starts: 0,
            verdict: None,
        });
    }

    /// Counts a restart or a takeover during a trial. Returns a verdict if there were too many.
    pub fn resume(&mut self, now: i64) -> Option<Verdict> {
        let trial = self
            .trial
            .as_mut()
            .filter(|trial| trial.verdict.is_none())?;
        trial.starts += 1;

        let earlier = self
            .failures
            .iter()
            .find(|failure| failure.serial == trial.attempt.release.serial);
        let doublings = earlier.map_or(0, |failure| failure.count.min(DOUBLINGS_MAX));
        (trial.starts >= STARTS_MAX).then(|| Verdict::Undo {
            reason: format!(
                "a server has started {} times during its trial",
                trial.starts
            ),
            retry: Retry::At(now + (RETRY_SECONDS << doublings)),
        })
    }

    /// A rollback that goes on after a power cut has stored its evidence with its verdict.
    pub fn keep_evidence(&mut self, verdict: &Verdict, evidence: Evidence) {
        let is_new = self
            .trial
            .as_ref()
            .is_some_and(|trial| trial.verdict.is_none());
        if is_new && *verdict != Verdict::Keep {
            self.evidence = evidence;
        }
    }

    /// `finished_jobs`: those that have completed during the trial.
    pub fn conclude(&mut self, verdict: Verdict, finished_jobs: &[String]) {
        self.remember_jobs(finished_jobs);
        if let Some(trial) = &mut self.trial {
            trial.verdict = Some(verdict);
        }
    }

    pub fn remember_jobs(&mut self, jobs: &[String]) {
        self.finished_jobs.retain(|job| !jobs.contains(job));
        self.finished_jobs.extend_from_slice(jobs);
        self.finished_jobs
            .drain(..self.finished_jobs.len().saturating_sub(FINISHED_JOBS_MAX));
    }

    /// Ends the trial, after its verdict was carried out.
    pub fn finish(&mut self, plan: &Plan) {
        let Some(Trial {
            attempt, verdict, ..
        }) = self.trial.take_if(|trial| trial.verdict.is_some())
        else {
            return;
        };
        if let Some(Verdict::Undo { reason, retry }) = verdict {
            return self.fail(&attempt, &reason, retry);
        }

        // After a fallback, the failure keeps reporting the requested values.
        self.failures
            .retain(|failure| attempt.is_fallback || failure.serial != attempt.release.serial);
        self.kept.insert(attempt.release.serial);
        if self.kept.len() > RELEASES_MAX {
            self.kept.pop_first();
        }

        self.remember_jobs(&plan.skipped_jobs);
        self.adopted.clone_from(&plan.adopted);
        self.is_unverified = false;
        self.running = Some(attempt);
    }

    /// Ends a trial that cannot be rolled back. The running release is applied again instead.
    pub fn abandon(&mut self, reason: &str) {
        if let Some(trial) = self.trial.take() {
            self.fail(&trial.attempt, reason, Retry::Never);
        }
        self.distrust_objects();
    }

    /// Ends a trial whose rollback lacks only objects that are still being deleted. A repair creates them later.
    pub fn await_finalizer(&mut self, reason: &str, retry: Retry) {
        if let Some(trial) = self.trial.take() {
            self.fail(&trial.attempt, reason, retry);
        }
        if let Some(running) = &mut self.running {
            AWAITS_FINALIZER.clone_into(&mut running.inputs.repair);
        }
    }

    pub fn distrust_objects(&mut self) {
        self.is_unverified = true;
        if let Some(running) = &mut self.running {
            NEEDS_REPAIR.clone_into(&mut running.inputs.repair);
        }
    }

    /// The release's new table has no other values for this site.
    pub fn confirm_failure(&mut self, release: &Release) {
        for failure in self
            .failures
            .iter_mut()
            .filter(|failure| failure.serial == release.serial)
        {
            failure.table = table_of(release);
        }
    }

    pub fn refuse(&mut self, attempt: &Attempt, reason: &str) {
        self.fail(attempt, reason, Retry::Never);
        if let Some(failure) = self.failures.last_mut() {
            failure.is_refused = true;
        }
    }

    pub fn fail(&mut self, attempt: &Attempt, reason: &str, retry: Retry) {
        let Release { serial, number, .. } = attempt.release;
        let earlier = self
            .failures
            .iter()
            .position(|failure| failure.serial == serial);
        let count = earlier
            .map_or(0, |at| self.failures.remove(at).count)
            .saturating_add(1);

        let mut reason: String = reason.chars().take(REASON_CHARS_MAX).collect();
        if let Some(values) = attempt.suspect_values(self.running.as_ref()) {
            reason = format!(
                "{} ({values}; see `coracle release values`)",
                reason.trim_end_matches('.')
            );
        }
        self.failures.push(Failure {
            serial,
            number,
            inputs: attempt.inputs.clone(),
            reason,
            retry,
            count,
            is_refused: false,
            is_fallback: attempt.is_fallback,
            table: table_of(&attempt.release),
            checksum: attempt.checksum.clone(),
        });
        self.failures
            .drain(..self.failures.len().saturating_sub(RELEASES_MAX));
    }
}
