//! Measures for how long a site's application has worked or failed with the candidate. No I/O.

use super::observed::{Contact, Observed, Standing};
use std::time::Duration;

/// A failure holds a rollout at once, and stops it after this time.
pub const FAILURE_GRACE: Duration = Duration::from_mins(1);
/// The end of a soak must be unbroken, because a restart hides a crash that comes late. The time before it adds up, so
/// a soak may be longer than a shop's day.
const UNBROKEN: Duration = Duration::from_mins(10);

/// Times are on the leader's monotonic clock.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct SiteTimer {
    pub worked: Duration,
    /// The last update, if the site was connected and working then.
    pub working_at: Option<Duration>,
    failing_since: Option<Duration>,
    pub has_run: bool,
    pub has_soaked: bool,
}

impl SiteTimer {
    pub fn update(
        &mut self,
        site: &Observed<'_>,
        standing: Standing,
        has_failed: bool,
        soak: Duration,
        now: Duration,
    ) {
        let is_working = standing == Standing::WORKING && site.is_connected();
        self.worked += now.saturating_sub(self.working_at.unwrap_or(now));
        self.working_at = is_working.then_some(now);
        self.failing_since =
            (has_failed && site.is_connected()).then(|| self.failing_since.unwrap_or(now));

        if standing == Standing::FAILING {
            self.worked = Duration::ZERO;
            self.has_soaked = false;
        } else if is_working {
            self.has_soaked |= self.worked >= soak && site.contact == Contact::Current;
        } else {
            self.worked = self.worked.min(soak.saturating_sub(UNBROKEN));
        }
    }

    pub fn keeps_failing(&self, now: Duration) -> bool {
        self.failing_since
            .is_some_and(|since| now.saturating_sub(since) >= FAILURE_GRACE)
    }

    /// Whether time alone can change its result.
    pub fn is_running(&self) -> bool {
        self.failing_since.is_some() || self.working_at.is_some() && !self.has_soaked
    }
}
