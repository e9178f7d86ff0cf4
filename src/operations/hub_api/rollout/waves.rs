//! Decides which sites get the candidate next, and when its rollout stops or is complete. No I/O.

use super::observed::{Contact, Exclusion, Observed, Standing, Wave};
use super::soak::SiteTimer;
use super::state::{Admission, Rollout, RolloutState, Stop};
use crate::report::ApplicationState;
use coracle_channel::summary::{Listed, Summary};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Without labels, the second step ends at one in this many sites.
const SECOND_STEP_DIVISOR: usize = 10;
/// The stored start of a soak may be off by this much, so that rounding causes no writes.
const SOAK_TOLERANCE_SECONDS: u64 = 2;

#[derive(Debug, Clone, Copy)]
pub struct Now {
    /// On the leader's monotonic clock.
    pub steady: Duration,
    pub unix_seconds: i64,
}

/// They live in the leader's memory, so a new leader begins the soak of the open wave again.
#[derive(Debug, Clone, Default)]
pub struct Timers {
    /// The candidate's.
    serial: u64,
    sites: BTreeMap<String, SiteTimer>,
}

impl Timers {
    /// Whether time alone can change a decision.
    pub fn are_running(&self) -> bool {
        self.sites.values().any(SiteTimer::is_running)
    }
}

/// A site that takes part in the rollout.
struct Member<'a> {
    site: &'a Observed<'a>,
    standing: Standing,
    has_failed: bool,
    /// Its application has worked for the soak time, and did so at its last report.
    is_done: bool,
}

/// The inputs of one decision.
struct Round<'a> {
    sites: &'a [Observed<'a>],
    channel: &'a Summary,
    candidate: Listed,
    /// A serial, or 0.
    stable: u64,
    soak: Duration,
    is_paused: bool,
    now: Now,
}

pub fn advance(state: &mut RolloutState, timers: &mut Timers, sites: &[Observed<'_>], now: Now) {
    let stable = state.stable().next().unwrap_or(0);
    let candidate = state.candidate().map(|(release, _)| release);
    let (Some(candidate), Some(channel), Some(rollout)) =
        (candidate, &state.channel, state.rollouts.first_mut())
    else {
        return timers.sites.clear();
    };
    if std::mem::replace(&mut timers.serial, candidate.serial) != candidate.serial {
        timers.sites.clear();
    }

    let round = Round {
        sites,
        channel,
        candidate,
        stable,
        soak: Duration::from_secs(state.timing.soak_seconds),
        is_paused: state.paused_at.is_some(),
        now,
    };
    round.decide(rollout, &mut timers.sites);

    // After a stop, the open wave soaks again.
    timers
        .sites
        .retain(|name, _| rollout.stop.is_none() && rollout.admitted.contains_key(name));
    rollout.soaking_since = soaking_since(rollout, &timers.sites, now);
}

/// Converts the timers to cluster time, so that any server can show when the soak ends.
fn soaking_since(rollout: &Rollout, timers: &BTreeMap<String, SiteTimer>, now: Now) -> Option<i64> {
    let soaking = rollout
        .admitted
        .iter()
        .filter(|(_, admission)| !admission.has_passed);
    let worked = soaking.map(|(name, _)| {
        let timer = timers.get(name)?;
        timer.working_at.and(Some(timer.worked))
    });

    let since = now
        .unix_seconds
        .saturating_sub_unsigned(worked.min()??.as_secs());
    let stored = rollout
        .soaking_since
        .filter(|stored| stored.abs_diff(since) <= SOAK_TOLERANCE_SECONDS);
    stored.or(Some(since))
}

impl<'a> Round<'a> {
    fn decide(&self, rollout: &mut Rollout, timers: &mut BTreeMap<String, SiteTimer>) {
        let members = self.judge(rollout, timers);
        if rollout.stop.is_some() {
            return;
        }
        let Some(last_wave) = members.iter().map(|member| member.site.wave).max() else {
            rollout.wave = None;
            return;
        };

        if record_passes(rollout, &members) || rollout.wave.is_none() {
            rollout.progress_at = self.now.unix_seconds;
        }
        let open = open_wave(&members, last_wave);
        // The stored wave only advances, so that unsteady links cause no writes.
        rollout.wave = rollout.wave.max(Some(open.unwrap_or(last_wave)));
        if self.is_paused || members.iter().any(|member| member.has_failed) {
            return;
        }

        let done = members.iter().filter(|member| member.is_done).count();
        let was_everywhere = rollout.admitted.is_empty()
            && members.iter().all(|member| {
                member.site.runs(rollout.serial)
                    && member.site.report.application_state() == ApplicationState::Working
            });
        // Absent sites get a complete release unwatched, so they must not be the majority.
        if was_everywhere || open.is_none() && 2 * done >= members.len() {
            *rollout = Rollout {
                serial: rollout.serial,
                completed_share: self.candidate.share.max(rollout.completed_share),
                ..Rollout::default()
            };
        } else if let Some(wave) = open {
            self.admit(rollout, &members, wave);
            // After a restore of the hub, a site may have undone the release already.
            self.judge(rollout, timers);
        }
    }

    /// Stops the rollout if an admitted site has failed, and forgets the sites that have left it.
    fn judge(
        &self,
        rollout: &mut Rollout,
        timers: &mut BTreeMap<String, SiteTimer>,
    ) -> Vec<Member<'a>> {
        let mut members = Vec::new();
        let mut remaining = BTreeSet::new();
        for site in self.sites {
            let standing = site.standing(self.candidate, rollout, self.channel);
            if matches!(
                standing,
                Standing::Excluded(Exclusion::Skipped | Exclusion::NewerRelease)
            ) {
                continue;
            }

            let mut member = Member {
                site,
                standing,
                has_failed: false,
                is_done: false,
            };
            if let Some(admission) = rollout.admitted.get_mut(site.name) {
                remaining.insert(site.name);
                let timer = timers.entry(site.name.to_owned()).or_default();
                if let Some(reason) = self.judge_site(&mut member, admission, timer) {
                    admission.has_passed = false;
                    rollout.stop.get_or_insert(Stop {
                        site: site.name.to_owned(),
                        reason,
                    });
                }
            }
            if standing.is_member() {
                members.push(member);
            }
        }

        rollout
            .admitted
            .retain(|name, _| remaining.contains(name.as_str()));
        members
    }

    /// Returns why this site stops the rollout, if it does.
    fn judge_site(
        &self,
        member: &mut Member<'_>,
        admission: &mut Admission,
        timer: &mut SiteTimer,
    ) -> Option<String> {
        let Member { site, standing, .. } = *member;
        let running = site.running_serial();

        admission.was_failing &= standing != Standing::WORKING;
        member.has_failed = admission.has_failed(standing);
        timer.has_run |= admission.has_passed || running == self.candidate.serial;
        timer.update(
            site,
            standing,
            member.has_failed,
            self.soak,
            self.now.steady,
        );

        // A site's turn ends with its soak, so it may be switched off afterwards.
        admission.has_passed |= timer.has_soaked && standing == Standing::Silent;
        member.is_done =
            standing == Standing::WORKING && (admission.has_passed || timer.has_soaked);

        // A site that lacks the stable release, such as a new board, gets that first.
        let lacks_stable = running < self.stable || self.channel.withdrawn.contains(&running);
        admission.may_retry =
            (admission.may_retry || standing == Standing::Undone) && !lacks_stable;

        if standing == Standing::Undone || timer.keeps_failing(self.now.steady) {
            return Some(standing.to_string());
        }
        let went_back = timer.has_run && standing == Standing::Excluded(Exclusion::Pinned);
        went_back.then(|| "has gone back to an older release".to_owned())
    }

    /// The most sites that may have had their turn, in all waves together.
    fn admission_limit(&self, rollout: &Rollout, members: &[Member<'_>], wave: Wave) -> usize {
        let has_passed = |member: &&Member<'_>| {
            rollout
                .admitted
                .get(member.site.name)
                .is_some_and(|admission| admission.has_passed)
        };
        let passed = members.iter().filter(has_passed).count();
        let second_step = members.len().div_ceil(SECOND_STEP_DIVISOR);

        match self.sites.iter().map(|site| site.wave).min() {
            Some(first @ Wave::Number(_)) if first == wave => usize::MAX,
            // Nobody is labelled, or the first wave takes no part.
            _ if passed == 0 => 1,
            Some(Wave::Last) if passed < second_step => second_step,
            _ => usize::MAX,
        }
    }

    fn admit(&self, rollout: &mut Rollout, members: &[Member<'_>], wave: Wave) {
        let serial = rollout.serial;
        let limit = self.admission_limit(rollout, members, wave);
        let mut waiting: Vec<&Observed<'_>> = members
            .iter()
            .filter(|member| member.site.wave == wave && !member.standing.is_admitted())
            .map(|member| member.site)
            .collect();

        // The canary of an abandoned rollout stays the canary. Otherwise each bad release would break one more site.
        let is_ahead = |site: &Observed<'_>| {
            let trying = site.release().and_then(|release| release.trying);
            site.running_serial().max(trying.map_or(0, |id| id.serial)) > self.stable
        };
        if limit == 1 && waiting.iter().any(|site| is_ahead(site)) {
            waiting.retain(|site| is_ahead(site));
        }
        waiting.retain(|site| site.contact == Contact::Current);

        // A known rollback settles the matter. Otherwise a healthy site makes the best canary.
        waiting.sort_by_key(|site| {
            let is_delayed = site
                .release()
                .is_some_and(|release| release.delay.is_some());
            (
                !site.has_undone(serial),
                !is_ahead(site),
                is_delayed,
                !is_healthy(site),
                site.name,
            )
        });

        let admitted = members
            .iter()
            .filter(|member| member.standing.is_admitted())
            .count();
        for site in waiting.into_iter().take(limit.saturating_sub(admitted)) {
            rollout.admitted.insert(
                site.name.to_owned(),
                Admission {
                    was_failing: site.report.application_state() == ApplicationState::Failing,
                    ..Admission::default()
                },
            );
        }
    }
}

/// The report of an earlier rollback does not count, so a mended release goes to the same canary.
fn is_healthy(site: &Observed<'_>) -> bool {
    let has_undone = site
        .release()
        .is_some_and(|release| release.undone.is_some());
    site.report.urgent_count <= u32::from(has_undone)
}

/// Stores the passes once all admitted sites are done, so they share one write. Returns whether any is new.
fn record_passes(rollout: &mut Rollout, members: &[Member<'_>]) -> bool {
    if members
        .iter()
        .any(|member| member.standing.is_admitted() && !member.is_done)
    {
        return false;
    }

    let mut has_changed = false;
    for member in members {
        if let Some(admission) = rollout.admitted.get_mut(member.site.name) {
            has_changed |= !std::mem::replace(&mut admission.has_passed, true);
        }
    }
    has_changed
}

/// The first wave that is not done. Absent sites hold up later waves only if nobody in their wave is done.
fn open_wave(members: &[Member<'_>], last_wave: Wave) -> Option<Wave> {
    let done = members.iter().filter(|member| member.is_done);
    let proven: BTreeSet<Wave> = done
        .map(|member| member.site.wave)
        .chain([last_wave])
        .collect();
    members
        .iter()
        .filter(|member| !member.is_done)
        .filter(|member| member.standing != Standing::Absent || !proven.contains(&member.site.wave))
        .map(|member| member.site.wave)
        .min()
}
