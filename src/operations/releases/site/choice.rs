//! Decides whether a site tries its target now, and says why it does not. No I/O.

use super::judge::Judge;
use super::state::{
    AWAITS_FINALIZER, Attempt, Failure, Nodes, RETRY_SECONDS_MAX, Retry, State, Verdict, table_of,
};
use coracle_channel::channel::{Channel, Release};
use coracle_channel::requests::{Inputs, Requests};
use coracle_channel::target::Allowance;

/// The inputs of a choice, besides the state.
#[derive(Clone)]
pub struct Situation {
    /// `None`: it cannot be read.
    pub channel: Option<Channel>,
    pub requests: Requests,
    pub nodes: Nodes,
    pub now: i64,
}

/// Why a site that has nothing to try is not where it should be.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum BlockedReason {
    #[error("is pinned to release {0}, which its channel does not offer")]
    UnknownPin(u64),
    #[error("runs release {0}, which was withdrawn, and has no other release to go to")]
    Withdrawn(u64),
    #[error(
        "runs release {0}, which was withdrawn, and cannot go back to release {1}, because {2}"
    )]
    DowngradeFailed(u64, u64, String),
    #[error(
        "cannot get the fleet's release, because the channel no longer offers it; publish it again"
    )]
    TargetMissing,
    #[error("has postponed release {number}, because {reason}")]
    Postponed { number: u64, reason: String },
}

/// Whether the site would still choose the release that is on trial.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    Wanted,
    /// By a newer release, a pin or other values.
    Superseded,
    Withdrawn,
}

impl Standing {
    /// Combines it with the judge's verdict on one round.
    pub fn overrule(self, verdict: Option<Verdict>, judge: &Judge<'_>) -> Option<Verdict> {
        match self {
            Standing::Wanted => verdict,
            Standing::Superseded => verdict.or_else(|| judge.give_way()),
            Standing::Withdrawn => Some(Verdict::failed("it was withdrawn".to_owned())),
        }
    }
}

impl Situation {
    fn listed(&self) -> &[Release] {
        self.channel
            .as_ref()
            .map_or(&[], |channel| &channel.releases)
    }
}

impl State {
    /// Whether the failure happened under the present requests.
    fn applies(&self, failure: &Failure, inputs: &Inputs) -> bool {
        failure.inputs.values == inputs.values
            && failure.inputs.retry == inputs.retry
            && (failure.inputs.repair == inputs.repair || failure.serial != self.running_serial())
    }

    fn is_barred(&self, release: &Release, situation: &Situation) -> bool {
        // Without a checksum, nothing can show that the objects have changed.
        let may_be_corrected = |failure: &Failure| {
            release.serial != self.running_serial()
                && !failure.checksum.is_empty()
                && failure.table != table_of(release)
        };
        self.barring_failure(release, situation)
            .is_some_and(|failure| !may_be_corrected(failure))
    }

    /// Whether a trial of objects with this checksum would only repeat a failure.
    pub fn has_failed_with(
        &self,
        release: &Release,
        situation: &Situation,
        checksum: &str,
    ) -> bool {
        let failure = self.barring_failure(release, situation);
        failure.is_some_and(|failure| {
            failure.checksum == checksum && failure.table != table_of(release)
        })
    }

    fn barring_failure(&self, release: &Release, situation: &Situation) -> Option<&Failure> {
        self.failures.iter().find(|failure| {
            let is_due = match &failure.retry {
                Retry::Never => false,
                // A time beyond the longest pause is from before the clock was set back.
                Retry::At(time) => {
                    !(1..=RETRY_SECONDS_MAX).contains(&time.saturating_sub(situation.now))
                }
                Retry::WithNodes(names) => names
                    .iter()
                    .any(|name| situation.nodes.get(name) != Some(&false)),
            };
            failure.serial == release.serial
                && self.applies(failure, &situation.requests.inputs)
                && !is_due
        })
    }

    fn is_withdrawn(&self, release: &Release, channel: &Channel) -> bool {
        channel.is_withdrawn(release) || self.seen.history.is_withdrawn(release.serial)
    }

    /// The target's serial, without regard to a pin.
    fn target_serial(&self, channel: &Channel) -> Option<u64> {
        let Some(allowance) = &channel.allowance else {
            return Allowance::of(channel).target(self.wave());
        };

        // A hub only delays. It can neither end a trial, nor keep the site on a withdrawn release by naming none.
        let on_trial = self
            .trial
            .as_ref()
            .map(|trial| trial.attempt.release.serial);
        let last_kept = || {
            let mut kept = self.kept.range(..=self.running_serial()).copied();
            kept.rfind(|serial| self.offered(*serial, channel).is_some())
        };
        allowance
            .target(self.wave())
            .max(on_trial)
            .or_else(last_kept)
    }

    /// The release with this serial, if the publisher offers it to this site.
    fn offered<'a>(&self, serial: u64, channel: &'a Channel) -> Option<&'a Release> {
        channel.releases.iter().find(|release| {
            release.serial == serial
                && self.wave() <= release.share
                && !self.is_withdrawn(release, channel)
        })
    }

    /// The target, if the site has to change to it. Only a pin or a withdrawal leads to an older release.
    fn next_release<'a>(&self, situation: &'a Situation) -> Option<&'a Release> {
        let channel = situation.channel.as_ref()?;
        if let Some(number) = situation.requests.pin {
            let pinned = channel
                .releases
                .iter()
                .rfind(|release| release.number == number);
            return pinned.filter(|release| release.serial != self.running_serial());
        }

        self.offered(self.target_serial(channel)?, channel)
            .filter(|target| !self.is_downgrade(target) || self.withdrawn(situation).is_some())
    }

    /// The number of the site's newest release, if the hub does not allow it.
    pub fn withheld(&self, channel: &Channel) -> Option<u64> {
        let newest = channel.release_for(self.wave().saturating_sub(1))?;
        (self.target_serial(channel) != Some(newest.serial) && !self.is_downgrade(newest))
            .then_some(newest.number)
    }

    /// The target's number, if the site stays ahead of it.
    pub fn older_target(&self, channel: &Channel) -> Option<u64> {
        let running = &self.running.as_ref()?.release;
        let target = self.offered(self.target_serial(channel)?, channel)?;
        (target.serial < running.serial && !self.is_withdrawn(running, channel))
            .then_some(target.number)
    }

    /// The release to try now: the target unless it has failed here, or the running one with new inputs.
    pub fn choose(&self, situation: &Situation) -> Option<Attempt> {
        let Requests { inputs, values, .. } = &situation.requests;
        let listed = situation.listed();

        let other = self
            .next_release(situation)
            .filter(|release| !self.is_barred(release, situation));
        let again = self.running.as_ref().filter(|running| {
            running.inputs != *inputs && !self.is_barred(&running.release, situation)
        });

        let release = match again {
            // A repair does not wait behind a release that may be blocked, as long as the channel has its files.
            Some(running)
                if other.is_none()
                    || running.inputs.repair != inputs.repair
                        && running.inputs.repair != AWAITS_FINALIZER
                        && listed
                            .iter()
                            .any(|release| release.serial == running.release.serial) =>
            {
                let current = listed.iter().find(|release| {
                    release.serial == running.release.serial
                        && release.images == running.release.images
                });
                current.unwrap_or(&running.release)
            }
            None if other.is_none() => return self.fallback(situation),
            _ => other?,
        };
        Some(Attempt {
            release: release.clone(),
            inputs: inputs.clone(),
            values: values.clone(),
            is_fallback: false,
            checksum: String::new(),
        })
    }

    /// Values with which even the running release has failed must not block a new release or a repair.
    fn fallback(&self, situation: &Situation) -> Option<Attempt> {
        let Requests { inputs, values, .. } = &situation.requests;
        let running = self.running.as_ref()?;
        if running.values == *values || !self.is_barred(&running.release, situation) {
            return None;
        }

        let target = self.next_release(situation).into_iter();
        let repair = (running.inputs.repair != inputs.repair).then_some(&running.release);
        let release = target.chain(repair).find(|release| {
            self.failures.iter().any(|failure| {
                failure.serial == release.serial
                    && failure.retry == Retry::Never
                    && !failure.is_fallback
            })
        })?;
        Some(Attempt {
            release: release.clone(),
            inputs: inputs.clone(),
            values: running.values.clone(),
            is_fallback: true,
            checksum: String::new(),
        })
    }

    /// The running release, if it was withdrawn.
    fn withdrawn(&self, situation: &Situation) -> Option<&Release> {
        let release = &self.running.as_ref()?.release;
        self.is_withdrawn(release, situation.channel.as_ref()?)
            .then_some(release)
    }

    pub fn standing(&self, situation: &Situation) -> Standing {
        let Some((trial, channel)) = self.trial.as_ref().zip(situation.channel.as_ref()) else {
            return Standing::Wanted;
        };
        let Attempt {
            release, values, ..
        } = &trial.attempt;
        let is_same =
            |next: Attempt| next.release.serial == release.serial && next.values == *values;

        if self.is_withdrawn(release, channel)
            && release.serial != self.running_serial()
            && situation.requests.pin != Some(release.number)
        {
            Standing::Withdrawn
        } else if self.choose(situation).is_some_and(is_same) {
            Standing::Wanted
        } else {
            Standing::Superseded
        }
    }

    /// The failure that keeps the site from the release that it should run.
    pub fn failure(&self, requests: &Requests) -> Option<&Failure> {
        let matters = |failure: &&Failure| match requests.pin {
            Some(number) => failure.number == number,
            None => failure.serial >= self.running_serial(),
        };
        let failures = self.failures.iter().filter(matters);
        failures
            .filter(|failure| self.applies(failure, &requests.inputs))
            .max_by_key(|failure| failure.serial)
    }

    /// For a site for which [`State::choose`] has nothing.
    pub fn blocked_reason(&self, situation: &Situation) -> Option<BlockedReason> {
        let failure = self.failure(&situation.requests);
        if let Some(Failure {
            number,
            reason,
            retry: Retry::WithNodes(_),
            ..
        }) = failure
        {
            return Some(BlockedReason::Postponed {
                number: *number,
                reason: reason.clone(),
            });
        }

        let running = self.running.as_ref().map(|running| running.release.number);
        if let Some(pin) = situation.requests.pin {
            return (failure.is_none() && running != Some(pin))
                .then_some(BlockedReason::UnknownPin(pin));
        }

        let channel = situation.channel.as_ref()?;
        let target = self.target_serial(channel);
        if let Some(withdrawn) = self.withdrawn(situation) {
            let failure = self.failures.iter().find(|failure| {
                Some(failure.serial) == target && failure.serial < withdrawn.serial
            });
            return Some(
                failure.map_or(BlockedReason::Withdrawn(withdrawn.number), |failure| {
                    BlockedReason::DowngradeFailed(
                        withdrawn.number,
                        failure.number,
                        failure.reason.clone(),
                    )
                }),
            );
        }

        let target = target?;
        let is_listed = channel
            .releases
            .iter()
            .any(|release| release.serial == target);
        (target > self.running_serial() && !is_listed).then_some(BlockedReason::TargetMissing)
    }
}
