//! A fleet in memory, for the tests of the rollout's decisions.

mod scenarios;
mod simulation;

use coracle_channel::Blob;
use coracle_channel::summary::{Listed, Summary};
use coracle_diagnosis::problem::Severity;
use coracle_hub_api::report::{ApplicationState, Report, ReportedProblem, Verdict};
use coracle_hub_api::rollout::observed::{Contact, Observed};
use coracle_hub_api::rollout::waves::{Now, Timers, advance};
use coracle_hub_api::rollout::{Phase, ReleaseId, ReleaseReport, RolloutState, WAVE_LABEL};
use coracle_hub_api::site::{Condition, SILENT};
use coracle_hub_api::{Approval, Site};
use std::collections::BTreeSet;
use std::time::Duration;

const SOAK: u64 = 600;
const DAY: u64 = 24 * 3600;

fn name(site: usize) -> String {
    format!("s{site:04}")
}

fn id(serial: u64) -> ReleaseId {
    ReleaseId {
        number: serial,
        serial,
    }
}

#[derive(Default)]
struct Fleet {
    state: RolloutState,
    timers: Timers,
    sites: Vec<Site>,
    /// The leader does not see them, but they are not silent yet.
    unseen: BTreeSet<usize>,
    seconds: u64,
    writes: usize,
}

impl Fleet {
    /// An empty label is none.
    fn new(labels: &[&str]) -> Fleet {
        let mut fleet = Fleet::default();
        for label in labels {
            fleet.approve(label);
        }
        fleet
    }

    fn approve(&mut self, label: &str) {
        let mut site = Site::default();
        site.metadata.name = Some(name(self.sites.len()));
        site.spec.approval = Approval::Approved;
        site.status.report = Some(Report {
            verdict: Verdict::Well,
            release: Some(ReleaseReport {
                follows_hub: true,
                min_share: 50,
                ..ReleaseReport::default()
            }),
            application: Some(ApplicationState::Working),
            ..Report::default()
        });
        self.sites.push(site);
        self.label(self.sites.len() - 1, label);
    }

    fn label(&mut self, site: usize, label: &str) {
        self.sites[site].metadata.labels =
            (!label.is_empty()).then(|| [(WAVE_LABEL.to_owned(), label.to_owned())].into());
    }

    fn report(&mut self, site: usize) -> &mut Report {
        self.sites[site].status.report.as_mut().unwrap()
    }

    fn release(&mut self, site: usize) -> &mut ReleaseReport {
        self.report(site).release.as_mut().unwrap()
    }

    fn set_problems(&mut self, site: usize, codes: &[&str]) {
        let problem = |code: &&str| ReportedProblem {
            code: (*code).to_owned(),
            urgent: true,
            ..ReportedProblem::default()
        };
        let report = self.report(site);
        report.problems = codes.iter().map(problem).collect();
        report.urgent_count = codes.len() as u32;
        report.application = Some(if codes.contains(&"PodsNotReady") {
            ApplicationState::Failing
        } else if codes.contains(&"NodeNotReady") {
            ApplicationState::Unproven
        } else {
            ApplicationState::Working
        });
        report.verdict = if codes.is_empty() {
            Verdict::Well
        } else {
            Verdict::Unwell
        };
    }

    fn set_silent(&mut self, site: usize, is_silent: bool) {
        let condition = Condition {
            kind: SILENT.to_owned(),
            status: "True".to_owned(),
            ..Condition::default()
        };
        self.sites[site].status.conditions = Vec::from_iter(is_silent.then_some(condition));
    }

    fn change_channel(&mut self, change: impl FnOnce(&mut Summary)) {
        let empty = Summary::default();
        let mut channel = self.state.channel.clone().unwrap_or(empty);
        channel.serial += 1;
        channel.index = Blob::of(&channel.serial.to_le_bytes());
        change(&mut channel);
        self.state
            .record_copy("a", Ok(&channel), self.seconds as i64);
        self.wait(0);
    }

    fn publish(&mut self, serial: u64, share: u8) {
        self.change_channel(|channel| {
            channel.releases.insert(
                0,
                Listed {
                    number: serial,
                    serial,
                    share,
                },
            );
        });
    }

    fn withdraw_newest(&mut self) {
        self.change_channel(|channel| channel.withdrawn.push(channel.releases.remove(0).serial));
    }

    /// The leader decides before and after.
    fn wait(&mut self, seconds: u64) {
        self.decide();
        self.seconds += seconds;
        self.decide();
    }

    fn decide(&mut self) {
        let observe = |(at, site)| {
            let mut site = Observed::of(site)?;
            if site.contact == Contact::Unknown && !self.unseen.contains(&at) {
                site.contact = Contact::Current;
            }
            Some(site)
        };
        let sites: Vec<_> = self.sites.iter().enumerate().filter_map(observe).collect();
        let now = Now {
            steady: Duration::from_secs(self.seconds),
            unix_seconds: self.seconds as i64,
        };

        let before = self.state.clone();
        advance(&mut self.state, &mut self.timers, &sites, now);
        self.writes += usize::from(self.state != before);
    }

    fn change_leader(&mut self) {
        self.state = serde_json::from_slice(&serde_json::to_vec(&self.state).unwrap()).unwrap();
        self.timers = Timers::default();
        self.unseen = (0..self.sites.len()).collect();
    }

    fn allowed(&mut self, serial: u64) -> Vec<usize> {
        (0..self.sites.len())
            .filter(|site| {
                self.state
                    .allowance(&name(*site))
                    .target(self.release(*site).min_share)
                    == Some(serial)
            })
            .collect()
    }

    /// The allowed sites keep the release, and the soak time passes.
    fn pass_wave(&mut self, serial: u64) {
        for site in self.allowed(serial) {
            self.release(site).running = Some(id(serial));
        }
        self.wait(SOAK);
    }

    fn phase(&self) -> Phase {
        self.state.status(self.sites.iter()).releases[0].phase
    }

    fn alarms(&self) -> Vec<String> {
        let problems = self
            .state
            .problems(&Vec::from_iter(&self.sites), self.seconds as i64);
        problems
            .into_iter()
            .filter(|problem| problem.severity == Severity::Act)
            .map(|problem| problem.code)
            .collect()
    }
}
