//! Makes a site's reports from the checks that also feed its alerts.

#[cfg(test)]
mod tests;

use coracle_diagnosis::cluster::ClusterStatus;
use coracle_diagnosis::cluster::release::{DelayKind, ReleaseStatus};
use coracle_diagnosis::cluster::sites::is_fleet_code;
use coracle_diagnosis::health::Health;
use coracle_diagnosis::problem::{Code, ObjectName, Problem, Severity};
use coracle_hub_api::report::application::{ApplicationState, is_among, is_starting};
use coracle_hub_api::report::{Report, ReportedProblem, Verdict};
use coracle_node_health::HostCode;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// Checks begin at least once a minute, and end within 25 s.
const CHECK_TIMEOUT: Duration = Duration::from_secs(150);
/// How often the last check is read again while a problem is clearing.
const TICK: Duration = Duration::from_secs(5);
/// How long a problem must be gone. Each return doubles it, because each change costs traffic and a write at the hub.
const CLEAR_TIME: Duration = Duration::from_secs(15);
/// The limit of that time. A problem that is gone for as long is forgotten.
const CLEAR_TIME_MAX: Duration = Duration::from_mins(15);
/// How long a problem must have another title before the report shows it.
const RETITLE_TIME: Duration = Duration::from_mins(2);
/// After a boot, the node and its pods are not ready yet. Problems are reported only if they outlast this time.
const START_TIME: Duration = Duration::from_secs(30);
/// Three times as many as a status has.
const TRACKED_MAX: usize = 300;

/// Keeps `reports` current. This server checks the cluster for as long as this runs.
pub async fn publish(health: &Health, reports: &watch::Sender<Option<Report>>) {
    let start_ends_at = Instant::now() + START_TIME.saturating_sub(health.uptime());
    follow(health.subscribe(), reports, start_ends_at).await;
}

/// Withdraws the report when nobody keeps it current any more.
struct Publication<'a>(&'a watch::Sender<Option<Report>>);

impl Drop for Publication<'_> {
    fn drop(&mut self) {
        self.0.send_replace(None);
    }
}

/// The server is still starting until `start_ends_at`.
pub(super) async fn follow(
    mut checks: watch::Receiver<ClusterStatus>,
    reports: &watch::Sender<Option<Report>>,
    start_ends_at: Instant,
) {
    let _publication = Publication(reports);
    let mut reporter = Reporter::default();
    let mut checked = Instant::now();

    loop {
        let pause = if reporter.is_clearing {
            TICK
        } else {
            CHECK_TIMEOUT
                .checked_sub(checked.elapsed())
                .unwrap_or(CHECK_TIMEOUT)
                .max(TICK)
        };
        match timeout(pause, checks.changed()).await {
            Ok(Ok(())) => checked = Instant::now(),
            Ok(Err(_)) => return,
            Err(_) => {}
        }

        let report = if checked < start_ends_at
            && checked.elapsed() < CHECK_TIMEOUT
            && may_be_starting(&checks.borrow())
        {
            let last = reports.borrow().clone();
            last.map(|last| Report {
                application: last.application.and(Some(ApplicationState::Unproven)),
                ..last
            })
        } else if checked.elapsed() < CHECK_TIMEOUT {
            Some(reporter.observe(&checks.borrow(), Instant::now()))
        } else {
            Some(reporter.unknown())
        };
        if *reports.borrow() != report {
            reports.send_replace(report);
        }
    }
}

/// Whether it has an urgent problem that a boot may have caused.
fn may_be_starting(status: &ClusterStatus) -> bool {
    const LASTING: [Code; 5] = [
        Code::IngressBackendMissing,
        Code::ObjectMissing,
        Code::ReferenceMissing,
        Code::ReleaseRefused,
        Code::ReleaseUndone,
    ];

    status
        .urgent()
        .any(|problem| !is_about_hub(problem, status) && !is_among(&problem.code, &LASTING))
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ProblemId {
    code: String,
    object: Option<ObjectName>,
    subject: String,
}

#[derive(Debug)]
struct Tracked {
    problem: ReportedProblem,
    /// Its effect on the running release.
    application: ApplicationState,
    /// When the status last had this title, apart from its figures.
    title_seen: Instant,
    gone_since: Option<Instant>,
    clear_time: Duration,
}

impl Tracked {
    fn is_reported(&self, now: Instant) -> bool {
        self.gone_since
            .is_none_or(|since| now - since < self.clear_time)
    }

    fn update(&mut self, found: ReportedProblem, now: Instant) {
        let has_returned = !self.is_reported(now);
        if has_returned {
            self.clear_time = CLEAR_TIME_MAX.min(self.clear_time * 2);
        }
        self.gone_since = None;

        let wording = |title: &str| title.replace(char::is_numeric, "");
        if wording(&found.title) == wording(&self.problem.title) {
            self.title_seen = now;
        }

        let has_changed =
            found.urgent != self.problem.urgent || found.silenced != self.problem.silenced;
        if has_returned || has_changed || now - self.title_seen >= RETITLE_TIME {
            self.problem = found;
            self.title_seen = now;
        }
    }
}

/// Turns a series of checks into reports that rarely change. Pure.
#[derive(Debug, Default)]
pub(crate) struct Reporter {
    tracked: BTreeMap<ProblemId, Tracked>,
    last: Report,
    /// The last report has a problem that is gone.
    is_clearing: bool,
}

impl Reporter {
    pub fn observe(&mut self, status: &ClusterStatus, now: Instant) -> Report {
        // A check that has failed as a whole has no nodes.
        if status.nodes.is_empty() {
            return self.unknown();
        }
        self.track(status, now);

        let reported = self
            .tracked
            .values()
            .filter(|tracked| tracked.is_reported(now));
        self.is_clearing = reported.clone().any(|tracked| tracked.gone_since.is_some());
        let problems = most_telling_first(reported.map(|tracked| tracked.problem.clone()));

        let nodes = status.nodes.iter().filter(|node| !node.witness);
        let versions: BTreeSet<String> = nodes
            .clone()
            .map(|node| coracle_version(&node.version))
            .collect();
        let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
        let release = status.release.as_ref();
        let report = Report {
            verdict: verdict(&problems),
            problems,
            nodes: count(nodes.clone().count()),
            ready_nodes: count(nodes.filter(|node| node.ready).count()),
            versions: versions.into_iter().collect(),
            release: release.map(Into::into),
            application: self.application(status, now),
            sealing_key: release.map_or_default(|release| release.site_key.clone()),
            ..Report::default()
        };

        // This also counts the problems.
        self.last = report.sanitized();
        self.last.clone()
    }

    fn application(&mut self, status: &ClusterStatus, now: Instant) -> Option<ApplicationState> {
        let release = status.release.as_ref()?;
        let serial = release.hub?.running_serial;

        // Problems that are gone, and only still reported, were those of the previous release or of the trial.
        let before = self
            .last
            .release
            .as_ref()
            .and_then(|release| release.running);
        if before.map_or(0, |id| id.serial) != serial {
            for tracked in self
                .tracked
                .values_mut()
                .filter(|tracked| tracked.gone_since.is_some())
            {
                tracked.application = ApplicationState::Working;
            }
        }

        // Once it works, only problems count. Otherwise each scaling would cost two reports.
        let is_waiting = self.last.application != Some(ApplicationState::Working)
            && is_starting(&status.in_progress, release);
        let reported = self
            .tracked
            .values()
            .filter(|tracked| tracked.is_reported(now));
        let states = reported.map(|tracked| tracked.application);
        Some(ApplicationState::worst(
            states.chain(is_waiting.then_some(ApplicationState::Unproven)),
        ))
    }

    /// Keeps what was last known, so that a rollout does not take it for a change.
    fn unknown(&self) -> Report {
        Report {
            verdict: Verdict::Unknown,
            ..self.last.clone()
        }
    }

    fn track(&mut self, status: &ClusterStatus, now: Instant) {
        let mut found = BTreeMap::new();
        for problem in status
            .problems
            .iter()
            .filter(|problem| !is_about_hub(problem, status))
        {
            let id = ProblemId {
                code: problem.code.clone(),
                object: problem.object.clone(),
                subject: problem.subject.clone(),
            };
            found.entry(id).or_insert(problem);
        }

        let release = status.release.as_ref();
        let effect = |problem: &Problem| {
            release.map_or(ApplicationState::Working, |release| {
                ApplicationState::with(problem, release)
            })
        };

        let is_full = self.tracked.len() + found.len() > TRACKED_MAX;
        self.tracked.retain(|id, tracked| {
            // A pod in a crash loop is in progress after each start.
            let is_retrying = tracked.is_reported(now)
                && status
                    .in_progress
                    .iter()
                    .any(|progress| id.object.as_ref() == Some(&progress.object));
            match found.remove(id) {
                Some(problem) => {
                    tracked.update(reported(problem, release), now);
                    tracked.application = effect(problem);
                }
                None if is_full => return false,
                None if is_retrying => tracked.gone_since = None,
                None => return now - *tracked.gone_since.get_or_insert(now) < CLEAR_TIME_MAX,
            }
            true
        });

        for (id, problem) in found {
            let tracked = Tracked {
                problem: reported(problem, release),
                application: effect(problem),
                title_seen: now,
                gone_since: None,
                clear_time: CLEAR_TIME,
            };
            self.tracked.insert(id, tracked);
        }
    }
}

/// These problems would appear at every site after an outage of the hub or a mistake there.
fn is_about_hub(problem: &Problem, status: &ClusterStatus) -> bool {
    let from_hub = status
        .release
        .as_ref()
        .filter(|release| release.hub.is_some());
    let delay = from_hub.and_then(|release| release.delay.as_ref());
    let is_unreadable = delay.is_some_and(|delay| delay.kind == DelayKind::Unreadable);
    let is_untrusted = from_hub.is_some_and(ReleaseStatus::refuses_hub_channel);

    is_fleet_code(&problem.code)
        || (is_unreadable && problem.code == Code::ReleaseWaits)
        || (is_untrusted && problem.code == Code::ReleaseRefused)
}

/// `1.2.3` for a kubelet of `v1.37.0+coracle1.2.3`.
fn coracle_version(kubelet_version: &str) -> String {
    kubelet_version
        .rsplit("+coracle")
        .next()
        .unwrap_or_default()
        .to_owned()
}

/// Lists each code once before any is repeated, because the report is cut.
fn most_telling_first(problems: impl Iterator<Item = ReportedProblem>) -> Vec<ReportedProblem> {
    let mut seen = BTreeSet::new();
    let (mut first, repeated): (Vec<_>, Vec<_>) =
        problems.partition(|problem| seen.insert((problem.urgent, problem.code.clone())));
    first.sort_by_key(|problem| problem.code != Code::NoQuorum);
    first.extend(repeated);
    first
}

fn verdict(problems: &[ReportedProblem]) -> Verdict {
    // Without a quorum the other findings are out of date, even if that problem is silenced.
    let is_unchecked = |problem: &ReportedProblem| problem.urgent || problem.code == Code::NoQuorum;
    if problems
        .iter()
        .any(|problem| problem.urgent && problem.code != Code::Unknown)
    {
        Verdict::Unwell
    } else if problems.iter().any(is_unchecked) {
        Verdict::Unknown
    } else {
        Verdict::Well
    }
}

/// Leaves out reasons and commands: they quote programs' output and objects' values, which may be secret.
fn reported(problem: &Problem, release: Option<&ReleaseStatus>) -> ReportedProblem {
    ReportedProblem {
        code: problem.code.clone(),
        urgent: problem.severity == Severity::Act,
        silenced: problem.silenced_until.is_some(),
        object: problem.object.as_ref().map_or_default(ToString::to_string),
        title: release_title(problem, release).unwrap_or_else(|| stable_title(&problem.title)),
    }
}

/// Replaces the titles that quote errors, which may contain a release's values.
fn release_title(problem: &Problem, release: Option<&ReleaseStatus>) -> Option<String> {
    let code = &problem.code;
    let delay = release.and_then(|release| release.delay.as_ref());
    let is_held = delay.is_some_and(|delay| delay.kind == DelayKind::Held);

    let summary = if *code == Code::ReleaseUndone {
        let summary =
            release.and_then(|release| Some(release.undone.as_ref()?.summary(release.running)));
        summary.unwrap_or_else(|| "has undone a release".to_owned())
    } else if *code == Code::ReleaseRefused {
        "refuses its channel, or lacks a value or secret".to_owned()
    } else if *code == Code::ReleaseBehind || *code == Code::ReleaseWaits && !is_held {
        "cannot follow its release channel".to_owned()
    } else if code == HostCode::ReleaseUpgradeFailed.as_str() {
        "cannot upgrade its nodes to the binary of its release".to_owned()
    } else {
        return None;
    };
    Some(format!("The site {summary}."))
}

/// The title without its durations and URLs.
fn stable_title(title: &str) -> String {
    let mut kept: Vec<String> = Vec::new();
    let mut words = title.split(' ').peekable();
    while let Some(word) = words.next() {
        let bare = word.trim_end_matches(['.', ',', ';', ':', ')']);
        let is_time = kept
            .last()
            .is_some_and(|before| matches!(before.as_str(), "for" | "in"))
            || words
                .peek()
                .is_some_and(|after| after.starts_with("ago") || *after == "after");
        kept.push(if bare.contains("://") {
            word.replace(bare, "(URL)")
        } else if is_time && is_duration(bare) {
            word.replace(bare, "some time")
        } else {
            word.to_owned()
        });
    }
    kept.join(" ")
}

/// Such as `5m30s`.
fn is_duration(word: &str) -> bool {
    const UNITS: [char; 5] = ['s', 'm', 'h', 'd', 'y'];

    word.ends_with(UNITS)
        && word
            .split_terminator(UNITS)
            .all(|number| number.parse::<u32>().is_ok())
}
