//! What a site tells its hub about itself. It has no times, so it changes only when the site does.

pub mod application;
mod sanitize;

pub use application::ApplicationState;
pub use sanitize::plain_text;

use crate::rollout::ReleaseReport;
use serde::{Deserialize, Serialize};

/// The default is the report of a site that has not checked itself. Fields of later versions are dropped.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Report {
    pub verdict: Verdict,
    /// The first few, with the urgent ones first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<ReportedProblem>,
    /// All problems for which somebody must act, also those that are not listed.
    pub urgent_count: u32,
    /// All other problems.
    pub watch_count: u32,
    pub nodes: u32,
    pub ready_nodes: u32,
    /// The versions of Coracle on the nodes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub versions: Vec<String>,
    /// Missing unless the site follows a release channel.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub release: Option<ReleaseReport>,
    /// Missing unless the site follows the hub's channel.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub application: Option<ApplicationState>,
    /// The public key to which the secrets of the site's releases are sealed.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub sealing_key: String,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    /// Nobody has to act.
    Well,
    Unwell,
    /// The site cannot check itself, or has sent a verdict of a later version.
    #[default]
    #[serde(other)]
    Unknown,
}

/// A problem of `coracle status`, without the output of programs and without commands.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ReportedProblem {
    /// It is text, because other versions have other codes.
    pub code: String,
    /// Somebody must act.
    pub urgent: bool,
    /// It is silenced at the site.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub silenced: bool,
    /// Such as `deployment/web in namespace shop`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub object: String,
    pub title: String,
}

impl Report {
    pub fn refuses_channel(&self) -> bool {
        self.release
            .as_ref()
            .is_some_and(|release| release.refuses_channel)
    }

    pub fn is_well(&self) -> bool {
        self.verdict == Verdict::Well
    }
}
