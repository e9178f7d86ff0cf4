//! The changes that an operator makes to rollouts. No I/O.

use super::observed::Observed;
use super::state::RolloutState;
use crate::site::Site;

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

    /// Ends the pause, or else the newest stop. So nobody lifts a stop that they have not seen.
    pub fn resume(&mut self, sites: &[Site], now: i64) -> Result<(), CommandError> {
        if self.paused_at.take().is_some() {
            for rollout in &mut self.rollouts {
                rollout.progress_at = now;
            }
            return Ok(());
        }

        let stopped = self
            .releases()
            .find(|(release, rollout)| rollout.stop.is_some() && !self.is_superseded(*release));
        let Some(((release, rollout), channel)) = stopped.zip(self.channel.as_ref()) else {
            return Ok(());
        };
        for site in sites.iter().filter_map(Observed::of) {
            let standing = site.standing(rollout, channel);
            if standing.is_failure() {
                return Err(CommandError::StillFailing {
                    number: release.number,
                    site: site.name.to_owned(),
                    reason: standing.to_string(),
                });
            }
        }

        if let Some(rollout) = self
            .rollouts
            .iter_mut()
            .find(|rollout| rollout.serial == release.serial)
        {
            rollout.stop = None;
            rollout.progress_at = now;
        }
        Ok(())
    }

    /// Gives a renamed site its skips, turns and stops. The old name keeps its skips and turns.
    pub fn copy_site(&mut self, from: &str, to: &str) {
        for rollout in &mut self.rollouts {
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
        for rollout in &mut self.rollouts {
            rollout.skipped.remove(name);
        }
    }

    /// Leaves sites out of the unfinished rollouts. They may take a release once its rollout is complete.
    pub fn skip(&mut self, names: &[String], sites: &[Site], now: i64) -> Result<(), CommandError> {
        let is_known = |name: &str| {
            sites
                .iter()
                .any(|site| site.name() == name && site.is_approved())
        };
        if let Some(name) = names.iter().find(|name| !is_known(name)) {
            return Err(CommandError::UnknownSite(name.clone()));
        }

        let unfinished: Vec<u64> = self
            .releases()
            .filter(|(release, rollout)| {
                !rollout.is_complete(*release) && !self.is_superseded(*release)
            })
            .map(|(release, _)| release.serial)
            .collect();
        if unfinished.is_empty() {
            return Err(CommandError::NoRollout);
        }

        for rollout in self
            .rollouts
            .iter_mut()
            .filter(|rollout| unfinished.contains(&rollout.serial))
        {
            rollout.admitted.retain(|name, _| !names.contains(name));
            rollout.skipped.extend(names.iter().cloned());
            rollout.progress_at = now;
        }
        Ok(())
    }
}
