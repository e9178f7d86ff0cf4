//! The changes that an operator makes to rollouts. No I/O.

use super::observed::Observed;
use super::state::RolloutState;
use crate::Site;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    #[error(
        "release {number} would stop again, because site {site} {reason}. Mend that, or go on without it: coracle site rollout skip {site}"
    )]
    StillFailing {
        number: u64,
        site: String,
        reason: String,
    },
    #[error("there is no approved site {0:?}")]
    UnknownSite(String),
    #[error("no rollout is under way")]
    NoRollout,
}

impl RolloutState {
    /// It also holds for releases that are published later.
    pub fn pause(&mut self, now: i64) {
        self.paused_at.get_or_insert(now);
    }

    /// Ends the pause, or else the stop. So nobody lifts a stop that they have not seen.
    pub fn resume(&mut self, sites: &[Site], now: i64) -> Result<(), CommandError> {
        let was_paused = self.paused_at.take().is_some();
        if !was_paused {
            self.check_recovery(sites)?;
        }

        if let Some(rollout) = self.candidate_mut()
            && (was_paused || rollout.stop.take().is_some())
        {
            rollout.progress_at = now;
        }
        Ok(())
    }

    fn check_recovery(&self, sites: &[Site]) -> Result<(), CommandError> {
        let stopped = self
            .candidate()
            .filter(|(_, rollout)| rollout.stop.is_some());
        let Some(((release, rollout), channel)) = stopped.zip(self.channel.as_ref()) else {
            return Ok(());
        };

        for site in sites.iter().filter_map(Observed::of) {
            let standing = site.standing(release, rollout, channel);
            if rollout
                .admitted
                .get(site.name)
                .is_some_and(|admission| admission.has_failed(standing))
            {
                return Err(CommandError::StillFailing {
                    number: release.number,
                    site: site.name.to_owned(),
                    reason: standing.to_string(),
                });
            }
        }
        Ok(())
    }

    /// Gives a renamed site its skips, turns and stops. The old name keeps its skips and turns.
    pub fn copy_site(&mut self, from: &str, to: &str) {
        if let Some(rollout) = self.candidate_mut() {
            if rollout.skipped.contains(from) {
                rollout.skipped.insert(to.to_owned());
            }
            if let Some(admission) = rollout.admitted.get(from).cloned() {
                rollout.admitted.insert(to.to_owned(), admission);
            }
            if let Some(stop) = rollout.stop.as_mut().filter(|stop| stop.site == from) {
                to.clone_into(&mut stop.site);
            }
        }
    }

    /// Ends the skips of a removed site, so that a later one with its name takes part.
    pub fn forget_site(&mut self, name: &str) {
        if let Some(rollout) = self.candidate_mut() {
            rollout.skipped.remove(name);
        }
    }

    /// Leaves sites out of the rollout. They get the candidate once that is complete.
    pub fn skip(&mut self, names: &[String], sites: &[Site], now: i64) -> Result<(), CommandError> {
        let is_known = |name: &str| {
            sites
                .iter()
                .any(|site| site.name() == name && site.is_approved())
        };
        if let Some(name) = names.iter().find(|name| !is_known(name)) {
            return Err(CommandError::UnknownSite(name.clone()));
        }

        let is_under_way = self
            .candidate()
            .is_some_and(|(release, rollout)| !rollout.is_complete(release));
        let rollout = self
            .candidate_mut()
            .filter(|_| is_under_way)
            .ok_or(CommandError::NoRollout)?;

        rollout.admitted.retain(|name, _| !names.contains(name));
        rollout.skipped.extend(names.iter().cloned());
        rollout.progress_at = now;
        Ok(())
    }
}
