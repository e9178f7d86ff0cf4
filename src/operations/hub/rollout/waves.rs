//! Decides which sites get a release next, and when its rollout stops or is complete. No I/O.

use super::observed::{Baseline, Contact, Exclusion, Observed, Standing, Wave};
use super::state::{Admission, Rollout, RolloutState, Stop};
use coracle_releases::hub::Summary;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A new problem holds a rollout at once, and stops it after this time.
pub(super) const PROBLEM_GRACE: Duration = Duration::from_mins(1);
/// Without labels, the second step ends at one in this many sites.
const SECOND_STEP_DIVISOR: usize = 10;
/// The stored start of a soak may be off by this much, so that rounding causes no writes.
const SOAK_TOLERANCE_SECONDS: u64 = 2;

#[derive(Debug, Clone, Copy)]
pub(super) struct Now {
    /// On the leader's monotonic clock.
    pub steady: Duration,
    pub unix_seconds: i64,
}

#[derive(Debug, Clone, Copy, Default)]
struct SiteTimer {
    well_since: Option<Duration>,
    unwell_since: Option<Duration>,
    has_run: bool,
    has_soaked: bool,
}

/// By serial and site. They live in the leader's memory, so a new leader begins the soak of the open wave again.
#[derive(Debug, Clone, Default)]
pub(super) struct Timers(BTreeMap<u64, BTreeMap<String, SiteTimer>>);

impl Timers {
    /// Whether time alone can change a decision.
    pub fn are_running(&self) -> bool {
        let mut timers = self.0.values().flat_map(BTreeMap::values);
        timers.any(|timer| {
            timer.unwell_since.is_some() || timer.well_since.is_some() && !timer.has_soaked
        })
    }
}

/// A site that takes part in a rollout.
struct Member<'a> {
    site: &'a Observed<'a>,
    standing: Standing<'a>,
    /// It has stayed well for the soak time, and is connected.
    is_done: bool,
}

/// The inputs of one decision.
struct Round<'a> {
    sites: &'a [Observed<'a>],
    channel: &'a Summary,
    /// By serial.
    stops: BTreeMap<u64, Stop>,
    soak: Duration,
    is_paused: bool,
    now: Now,
}

pub(super) fn advance(
    state: &mut RolloutState,
    timers: &mut Timers,
    sites: &[Observed<'_>],
    now: Now,
) {
    let mut earlier = std::mem::take(&mut timers.0);
    let Some(channel) = &state.channel else {
        return;
    };
    let round = Round {
        sites,
        channel,
        stops: state
            .rollouts
            .iter()
            .filter_map(|rollout| Some((rollout.serial, rollout.stop.clone()?)))
            .collect(),
        soak: Duration::from_secs(state.timing.soak_seconds),
        is_paused: state.paused_at.is_some(),
        now,
    };

    for rollout in &mut state.rollouts {
        let Some(release) = channel
            .releases
            .iter()
            .find(|release| release.serial == rollout.serial)
        else {
            continue;
        };
        let mut own = earlier.remove(&rollout.serial).unwrap_or_default();
        round.decide(rollout, release.share, &mut own);

        // After a stop, the open wave soaks again.
        own.retain(|name, _| rollout.stop.is_none() && rollout.admitted.contains_key(name));
        rollout.soaking_since = soaking_since(rollout, &own, now);
        timers.0.insert(rollout.serial, own);
    }
}

/// Converts the timers to cluster time, so that any server can show when the soak ends.
fn soaking_since(rollout: &Rollout, timers: &BTreeMap<String, SiteTimer>, now: Now) -> Option<i64> {
    let mut latest = None;
    for (name, admission) in &rollout.admitted {
        if !admission.has_passed {
            latest = latest.max(Some(timers.get(name)?.well_since?));
        }
    }

    let elapsed = now.steady.saturating_sub(latest?);
    let since = now.unix_seconds.saturating_sub_unsigned(elapsed.as_secs());
    let stored = rollout
        .soaking_since
        .filter(|stored| stored.abs_diff(since) <= SOAK_TOLERANCE_SECONDS);
    stored.or(Some(since))
}

impl<'a> Round<'a> {
    fn decide(&self, rollout: &mut Rollout, share: u8, timers: &mut BTreeMap<String, SiteTimer>) {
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
        if self.is_paused || members.iter().any(|member| member.standing.is_failure()) {
            return;
        }

        let done = members.iter().filter(|member| member.is_done).count();
        let was_everywhere = rollout.admitted.is_empty()
            && members
                .iter()
                .all(|member| member.site.runs(rollout.serial));
        // Absent sites get a complete release unwatched, so they must not be the majority.
        if was_everywhere || open.is_none() && 2 * done >= members.len() {
            *rollout = Rollout {
                serial: rollout.serial,
                completed_share: share.max(rollout.completed_share),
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
            let standing = site.standing(rollout, self.channel);
            if matches!(
                standing,
                Standing::Excluded(Exclusion::Skipped | Exclusion::NewerRelease)
            ) {
                continue;
            }

            let mut is_done = false;
            if let Some(admission) = rollout.admitted.get_mut(site.name) {
                remaining.insert(site.name);
                let timer = timers.entry(site.name.to_owned()).or_default();
                timer.has_run |= admission.has_passed || site.runs(rollout.serial);
                self.update_timer(timer, site, standing);

                if let Some(reason) = self.failure(timer, site, standing, rollout.serial) {
                    admission.has_passed = false;
                    admission.may_retry |= standing == Standing::Undone;
                    rollout.stop.get_or_insert(Stop {
                        site: site.name.to_owned(),
                        reason,
                        baseline: admission.baseline.clone(),
                    });
                }
                is_done = standing == Standing::Running
                    && (admission.has_passed || timer.has_soaked)
                    && matches!(site.contact, Contact::Current | Contact::Lagging);
            }
            if standing.is_member() {
                members.push(Member {
                    site,
                    standing,
                    is_done,
                });
            }
        }

        rollout
            .admitted
            .retain(|name, _| remaining.contains(name.as_str()));
        members
    }

    fn update_timer(&self, timer: &mut SiteTimer, site: &Observed<'_>, standing: Standing<'_>) {
        let now = self.now.steady;
        let is_unwell = matches!(standing, Standing::Unwell(_));
        timer.unwell_since = is_unwell.then(|| timer.unwell_since.unwrap_or(now));
        timer.well_since = (standing == Standing::Running).then(|| timer.well_since.unwrap_or(now));

        let has_lasted = timer
            .well_since
            .is_some_and(|since| now.saturating_sub(since) >= self.soak);
        timer.has_soaked = has_lasted && (timer.has_soaked || site.contact == Contact::Current);
    }

    /// Continues the site's name.
    fn failure(
        &self,
        timer: &SiteTimer,
        site: &Observed<'_>,
        standing: Standing<'_>,
        serial: u64,
    ) -> Option<String> {
        let is_recent = timer
            .unwell_since
            .is_some_and(|since| self.now.steady.saturating_sub(since) < PROBLEM_GRACE);
        if standing.is_failure() && !is_recent {
            return Some(standing.to_string());
        }

        let went_back = timer.has_run && site.release().is_some() && !site.runs(serial);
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

    /// Leaves out the problems that this release or a stopped one may have caused.
    fn baseline(&self, site: &Observed<'_>, serial: u64) -> Baseline {
        if site.runs(serial) || site.tries(serial) {
            return Baseline::default();
        }

        let stop = self
            .stops
            .iter()
            .find(|(stopped, stop)| stop.site == site.name && site.runs(**stopped));
        stop.map_or_else(
            || Baseline::of(site.report),
            |(_, stop)| stop.baseline.clone(),
        )
    }

    fn admit(&self, rollout: &mut Rollout, members: &[Member<'_>], wave: Wave) {
        let serial = rollout.serial;
        let mut candidates: Vec<&Observed<'_>> = members
            .iter()
            .filter(|member| member.standing == Standing::Waiting)
            .map(|member| member.site)
            .filter(|site| site.wave == wave && site.contact == Contact::Current)
            .collect();
        // A known rollback settles the matter. Otherwise a healthy site makes the best canary.
        candidates.sort_by_key(|site| {
            let is_delayed = site
                .release()
                .is_some_and(|release| release.delay.is_some());
            (
                !site.has_undone(serial),
                is_delayed,
                !is_healthy(site),
                site.name,
            )
        });

        let admitted = members
            .iter()
            .filter(|member| member.standing.is_admitted())
            .count();
        let room = self
            .admission_limit(rollout, members, wave)
            .saturating_sub(admitted);
        for site in candidates.into_iter().take(room) {
            let baseline = self.baseline(site, serial);
            rollout.admitted.insert(
                site.name.to_owned(),
                Admission {
                    baseline,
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
