//! The last plans in readable form, for debugging.

use crate::action::{Action, Target};
use crate::cluster_state::Key;
use crate::execute::Outcome;
use std::collections::VecDeque;
use std::fmt;

/// Number of plans to keep.
const PLANS: usize = 40;
/// Maximum length of one change.
const CHARS: usize = 400;

#[derive(Debug, Default)]
pub struct PlanLog(VecDeque<String>);

impl PlanLog {
    pub fn add(&mut self, description: String, outcome: &Outcome) {
        if self.0.len() == PLANS {
            self.0.pop_front();
        }
        let end = match &outcome.failure {
            Some(error) => format!(" => {error}"),
            None if outcome.outdated => " => outdated".to_owned(),
            None => String::new(),
        };
        self.0.push_back(description + &end);
    }
}

impl fmt::Display for PlanLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "the last plans:")?;
        self.0.iter().try_for_each(|plan| writeln!(f, "{plan}"))
    }
}

pub fn describe_plan(who: &str, (namespace, name): &Key, actions: &[Action]) -> String {
    let actions = actions.iter().filter_map(describe_action);
    let actions: Vec<String> = actions.collect();
    format!("{who} {namespace}/{name}: {}", actions.join("; "))
}

fn describe_action(action: &Action) -> Option<String> {
    let on = |target: &Target| format!("{} {}/{}", target.kind, target.namespace, target.name);
    let short = |text: String| text.chars().take(CHARS).collect::<String>();
    Some(match action {
        Action::Create { target, .. } => format!("create {}", on(target)),
        Action::Patch {
            target,
            subresource: part,
            patch,
            ..
        } => format!(
            "patch {} {} {}",
            on(target),
            part.unwrap_or_default(),
            short(patch.to_string())
        ),
        Action::PatchKeepingManagers { target, patch, .. }
        | Action::StrategicPatch { target, patch, .. } => {
            format!("patch {} {}", on(target), short(patch.to_string()))
        }
        Action::SetStatus { target, status, .. } => {
            format!("status of {} {}", on(target), short(status.to_string()))
        }
        Action::Delete { target, .. } => format!("delete {}", on(target)),
        Action::ConfirmExists(target) => format!("confirm {}", on(target)),
        Action::ConfirmGone(target) => format!("confirm that {} is gone", on(target)),
        Action::ConfirmUnused(target) => format!("confirm that {} is unused", on(target)),
        Action::WithFollowUp {
            action,
            on_success: done,
            ..
        } => {
            let all = std::iter::once(action.as_ref()).chain(done);
            all.filter_map(describe_action)
                .collect::<Vec<_>>()
                .join(", then ")
        }
        Action::Batch(all) => {
            let all: Vec<_> = all.iter().filter_map(describe_action).collect();
            format!("at once [{}]", all.join(", "))
        }
        Action::Event { .. } | Action::RecordScaling(_) => return None,
        Action::EmptyNamespace(_) | Action::WriteToken { .. } => short(format!("{action:?}")),
    })
}
