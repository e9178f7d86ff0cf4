//! Whether the objects of a site's running release work. A rollout goes by that, and by no other problem. Pure.

use super::{Report, Verdict};
use coracle_diagnosis::cluster::Progress;
use coracle_diagnosis::cluster::release::ReleaseStatus;
use coracle_diagnosis::problem::{Code, ObjectName, Problem, Severity};
use coracle_node_health::HostCode;
use serde::{Deserialize, Serialize};

const UNCHECKED_CODES: [Code; 3] = [Code::MoreProblems, Code::NoQuorum, Code::Unknown];

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ApplicationState {
    Failing,
    Working,
    /// It is starting, cannot be checked, or is down for a cause outside the release.
    #[serde(other)]
    Unproven,
}

pub fn is_among(code: &str, codes: &[Code]) -> bool {
    codes.iter().any(|known| known.as_str() == code)
}

impl ApplicationState {
    pub fn worst(states: impl Iterator<Item = ApplicationState>) -> ApplicationState {
        states.fold(ApplicationState::Working, |worst, state| {
            match (worst, state) {
                (ApplicationState::Failing, _) | (_, ApplicationState::Working) => worst,
                _ => state,
            }
        })
    }

    /// Returns the best state that is possible with this problem. Silencing it repairs nothing.
    pub fn with(problem: &Problem, release: &ReleaseStatus) -> ApplicationState {
        // A claim's problems are mostly about backups. One that cannot be used affects a workload.
        let is_own = |object: &ObjectName| {
            object.kind != "PersistentVolumeClaim" && release.objects.contains(object)
        };
        let is_cause = problem.object.iter().any(is_own)
            || problem.code == HostCode::ReleaseUpgradeFailed.as_str();
        let is_urgent = problem.severity == Severity::Act || problem.silenced_until.is_some();

        if !is_urgent && !problem.may_be_standby || problem.is_of_replaced_template {
            ApplicationState::Working
        } else if is_cause && !problem.may_recover {
            ApplicationState::Failing
        } else if is_cause
            || problem.affected.iter().any(is_own)
            || is_among(&problem.code, &UNCHECKED_CODES)
        {
            ApplicationState::Unproven
        } else {
            ApplicationState::Working
        }
    }
}

/// Whether a workload of the release still waits for its pods.
pub fn is_starting(in_progress: &[Progress], release: &ReleaseStatus) -> bool {
    in_progress.iter().any(|Progress { object, .. }| {
        matches!(
            object.kind.as_str(),
            "Deployment" | "StatefulSet" | "DaemonSet"
        ) && release.objects.contains(object)
    })
}

impl Report {
    pub fn application_state(&self) -> ApplicationState {
        if self.verdict == Verdict::Unknown {
            return ApplicationState::Unproven;
        }

        self.application.unwrap_or(ApplicationState::Unproven)
    }
}
