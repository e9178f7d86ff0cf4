//! The problems of rollouts and of the hub's channel, for `coracle status`. No I/O.

use super::observed::{Contact, Standing, WAVE_LABEL, wave_label};
use super::state::{Rollout, RolloutState};
use super::status::{Phase, by_wave};
use crate::Site;
use coracle_channel::summary::Listed;
use coracle_diagnosis::cause::Cause;
use coracle_diagnosis::problem::{Code, Problem, Severity};
use coracle_object::clock::age_seconds;

/// A pause that holds a release back for this long may have been forgotten.
const PAUSE_ALARM_SECONDS: u64 = 24 * 3600;
/// Time to copy a channel.
pub(super) const COPY_ALARM_SECONDS: u64 = 600;
const NAMED_SITES_MAX: usize = 3;

pub fn severity(since: i64, limit_seconds: u64, now: i64) -> Severity {
    if age_seconds(since, now).unsigned_abs() >= limit_seconds {
        Severity::Act
    } else {
        Severity::Watch
    }
}

impl RolloutState {
    pub fn problems(&self, sites: &[&Site], now: i64) -> Vec<Problem> {
        let of_candidate = self.candidate().and_then(|(release, rollout)| {
            let problem = self.rollout_problem(release, rollout, sites, now)?;
            Some(problem.with_subject(release.number.to_string()))
        });
        of_candidate
            .into_iter()
            .chain(self.refusal_problem().or_else(|| self.channel_problem(now)))
            .chain(self.replica_problem(now))
            .chain(signature_problem(sites))
            .chain(label_problem(sites))
            .collect()
    }

    fn rollout_problem(
        &self,
        release: Listed,
        rollout: &Rollout,
        sites: &[&Site],
        now: i64,
    ) -> Option<Problem> {
        let cause = Cause::new(format!(
            "release {} {}",
            release.number,
            self.describe(release, rollout)
        ));
        match self.phase(release, rollout) {
            Phase::Stopped => {
                let cause = cause
                    .mend("publish a mended release or withdraw this one; if the cause was at that site, mend or skip it, and resume")
                    .command("coracle site rollout status");
                Some(Problem::without_object(
                    Code::SiteRolloutStopped,
                    Severity::Act,
                    cause,
                ))
            }
            Phase::Paused => {
                let since = self.paused_at?.max(rollout.progress_at);
                let cause = cause
                    .mend("resume the rollout, or withdraw the release")
                    .command("coracle site rollout resume");
                Some(Problem::without_object(
                    Code::SiteRolloutWaits,
                    severity(since, PAUSE_ALARM_SECONDS, now),
                    cause,
                ))
            }
            Phase::Progressing => self.stall_problem(release, rollout, sites, now),
            Phase::Idle | Phase::Complete | Phase::Superseded => None,
        }
    }

    /// Whether the open wave has taken so long that somebody must act.
    pub fn is_stalled(&self, now: i64) -> bool {
        let limit = self
            .timing
            .alarm_after_seconds
            .saturating_add(self.timing.soak_seconds);
        self.candidate().is_some_and(|(release, rollout)| {
            self.phase(release, rollout) == Phase::Progressing
                && severity(rollout.progress_at, limit, now) == Severity::Act
        })
    }

    fn stall_problem(
        &self,
        release: Listed,
        rollout: &Rollout,
        sites: &[&Site],
        now: i64,
    ) -> Option<Problem> {
        if !self.is_stalled(now) {
            return None;
        }

        let channel = self.channel.as_ref()?;
        let mut late = by_wave(sites.iter().copied());
        late.retain(|site| {
            !matches!(
                site.standing(release, rollout, channel),
                Standing::Excluded(_) | Standing::Waiting | Standing::WORKING
            )
        });
        late.sort_by_key(|site| !rollout.admitted.contains_key(site.name));
        let named: Vec<String> = late
            .iter()
            .take(NAMED_SITES_MAX)
            .map(|site| {
                format!(
                    "site {} {}",
                    site.name,
                    site.standing(release, rollout, channel)
                )
            })
            .collect();

        let mut cause = Cause::new(format!(
            "the rollout of release {} makes no progress",
            release.number
        ));
        if !named.is_empty() {
            cause = cause.because(named.join("; "));
        }
        let cause = cause
            .mend("mend the sites that it waits for, or leave them out with `coracle site rollout skip`")
            .command("coracle site rollout status");
        Some(Problem::without_object(
            Code::SiteRolloutStalled,
            Severity::Act,
            cause,
        ))
    }

    fn channel_problem(&self, now: i64) -> Option<Problem> {
        let errors = self.channel_errors();
        if errors.is_empty() {
            return None;
        }

        let is_served = errors.len() < self.servers.len();
        let (title, severity) = if is_served {
            (
                "some servers lack the hub's channel, and fetch its files from the others",
                Severity::Watch,
            )
        } else {
            let since = self.servers.values().map(|copy| copy.since).max()?;
            (
                "no server has a complete and current copy of the hub's channel",
                severity(since, COPY_ALARM_SECONDS, now),
            )
        };
        let details: Vec<String> = errors
            .iter()
            .map(|(server, error)| format!("on {server}, {error}"))
            .collect();
        let cause = Cause::new(title)
            .because(details.join("; "))
            .mend("if --hub-channel is a directory, copy the newest channel there on each server; otherwise check its web server or registry");
        Some(Problem::without_object(
            Code::HubChannelUnreadable,
            severity,
            cause,
        ))
    }
}

/// One problem for all sites that refuse the channel's signature.
pub fn signature_problem(sites: &[&Site]) -> Option<Problem> {
    let mut followers = by_wave(sites.iter().copied());
    // A silent site's report may be about an earlier channel.
    followers.retain(|site| site.release().is_some() && site.contact != Contact::Silent);
    let refusing = followers
        .iter()
        .filter(|site| site.report.refuses_channel());

    let named: Vec<&str> = refusing
        .clone()
        .take(NAMED_SITES_MAX)
        .map(|site| site.name)
        .collect();
    let names = named.join(", ");
    let who = match refusing.count() {
        0 => return None,
        1 => format!("site {names} refuses"),
        count => format!(
            "{count} of {} sites, among them {names}, refuse",
            followers.len()
        ),
    };

    let cause = Cause::new(format!("{who} the hub's channel"))
        .because("it is signed with a key that is not trusted there, so the running release stays")
        .mend("check who has changed the channel, publish any change to the right one, and copy that to the hub")
        .mend("if other sites accept it, correct --release-key at those that refuse")
        .command("coracle site ls");
    Some(Problem::without_object(
        Code::HubChannelRefused,
        Severity::Act,
        cause,
    ))
}

fn label_problem(sites: &[&Site]) -> Option<Problem> {
    let is_invalid = |text: &str| text.parse::<u32>().is_err();
    let name = sites
        .iter()
        .find(|site| wave_label(site).is_some_and(is_invalid))?
        .name();
    let cause = Cause::new(format!(
        "site {name} gets releases last, because its label {WAVE_LABEL} is no number"
    ))
    .mend("give it a number")
    .command(format!(
        "coracle label site {name} {WAVE_LABEL}=1 --overwrite"
    ));
    Some(
        Problem::without_object(Code::SiteRolloutWaits, Severity::Watch, cause)
            .with_subject("label"),
    )
}
