//! What hubs and sites refuse a peer that is older than the previous release. Pure.
//!
//! An outdated site keeps its link and may read the channel, because an unattended site gets its upgrade from there.
//! Each release names a minimum version, so the site installs the channel's binary before it changes an object.

use crate::report::{ApplicationState, Report, ReportedProblem};
use coracle_records::skew::{self, OLDEST_PEER, SkewError};

/// The code of the problem that the hub adds to a report.
pub const OUTDATED: &str = "Outdated";

/// Hubs of this release send no version. Those before it cannot be told from them.
const UNVERSIONED_HUB: &str = "0.4.0";

/// `version` is the one that the hub has sent.
pub fn check_hub(version: Option<&str>) -> Result<(), SkewError> {
    skew::check(version.unwrap_or(UNVERSIONED_HUB))
}

/// How an outdated site gets forward, also if nobody is there.
pub fn site_remedy() -> String {
    format!(
        "publish a release with the --binary of {OLDEST_PEER}, which a site with a channel installs by itself; \
         otherwise run `coracle upgrade --cluster` at the site"
    )
}

impl Report {
    /// A site with one supported node is in the middle of its upgrade, or has a node that is switched off.
    pub fn is_outdated(&self) -> bool {
        let is_too_old =
            |version: &String| matches!(skew::check(version), Err(SkewError::TooOld(_)));
        !self.versions.is_empty() && self.versions.iter().all(is_too_old)
    }

    /// Makes an outdated site unwell, so that lists show it, and no wave passes by its word.
    pub fn with_skew_checked(mut self) -> Report {
        if !self.is_outdated() {
            return self;
        }

        let problem = ReportedProblem {
            code: OUTDATED.to_owned(),
            urgent: true,
            title: format!("it {}", SkewError::Unversioned),
            ..ReportedProblem::default()
        };
        self.problems.insert(0, problem);
        self.urgent_count = self.urgent_count.saturating_add(1);
        self.application = self.application.and(Some(ApplicationState::Unproven));
        self.sanitized()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_site_without_a_supported_node_is_outdated() {
        let oldest = OLDEST_PEER.to_string();
        for (versions, expected) in [
            (&["0.0.1", "0.0.2+20260101000000"][..], true),
            (&["0.0.1", &oldest], false),
            (&[&oldest], false),
            (&[], false),
        ] {
            let report = Report {
                versions: versions.iter().map(ToString::to_string).collect(),
                ..Report::default()
            };
            assert_eq!(report.is_outdated(), expected, "{versions:?}");
        }
    }

    #[test]
    fn a_site_refuses_a_hub_that_names_an_older_version() {
        let results = [None, Some(skew::OWN_RELEASE), Some("0.0.1")].map(check_hub);
        assert_eq!(results.map(|result| result.is_ok()), [true, true, false]);
    }
}
