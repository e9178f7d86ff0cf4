//! Plans the next steps of a StatefulSet: create or repair replicas, scale down, then update.

use super::claims::{self, ClaimState};
use super::{identity, is_in_range, ordinals, pods, rolling_update, status};
use crate::action::{Action, Plan, Target};
use crate::cluster_state::{ClusterState, PodView};
use crate::controller_revisions::{self, NewestRevision};
use crate::replacement_back_off::Delays;
use coracle_client::recorder::Kind;
use coracle_client::status_texts::REPLACEMENT_BACK_OFF;
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{ControllerRevision, StatefulSet};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Pods handled in one plan with parallel management (as in other controllers). The next plan handles the rest.
const BURST_MAX: usize = 500;
/// Label on revisions that holds their hash.
const HASH: &str = "controller.kubernetes.io/hash";

pub fn plan(
    state: &ClusterState,
    set: &Arc<StatefulSet>,
    owned: &[Arc<PodView>],
    history: &[Arc<ControllerRevision>],
    now: Timestamp,
) -> Plan {
    let target = Target::of::<StatefulSet>(&set.metadata);
    let old = set.status.clone().unwrap_or_default();
    let is_ending = set.metadata.deletion_timestamp.is_some();
    let newest = controller_revisions::newest::<StatefulSet>(
        state,
        &set.metadata,
        &set.spec.template,
        old.collision_count,
        history,
        HASH,
    );
    let newest = match newest {
        NewestRevision::Current(revision) => revision,
        _ if is_ending => return Plan::default(),
        NewestRevision::Wait => return Plan::default(),
        NewestRevision::Write(action) => return Plan::of(vec![action]),
        NewestRevision::Collides(count) => {
            return Plan::of(vec![Action::Patch {
                target,
                subresource: Some("status"),
                resource_version: None,
                patch: json!({"status": {"collisionCount": count}}),
            }]);
        }
    };
    let current = history
        .iter()
        .find(|r| Some(controller_revisions::name(r)) == old.current_revision.as_deref())
        .unwrap_or(&newest);
    let mut plan = Plan::default();
    let mut is = status::of(set, owned, current, &newest, now, &mut plan);
    let delays = state.replacements.of(&set.metadata, &mut plan);
    delays.set_condition(&mut is.conditions, REPLACEMENT_BACK_OFF, now);
    if status::differ(&old, &is) {
        plan.actions.push(Action::SetStatus {
            target,
            resource_version: set.metadata.resource_version.clone(),
            status: json!(is),
        });
    }
    if is_ending {
        return plan;
    }
    let work = SyncContext {
        world: state,
        delays,
        set,
        current,
        newest: &newest,
        is_ordered: set.spec.pod_management_policy.as_deref() != Some("Parallel"),
        now,
    };
    plan.actions.extend(work.steps(owned));
    plan.actions.extend(delete_unused_revisions(
        set,
        owned,
        history,
        [current, &newest],
    ));
    plan
}

/// Deletes revisions that are no longer used.
fn delete_unused_revisions(
    set: &StatefulSet,
    owned: &[Arc<PodView>],
    history: &[Arc<ControllerRevision>],
    current: [&Arc<ControllerRevision>; 2],
) -> Vec<Action> {
    let is_live = |revision: &ControllerRevision| {
        let name = controller_revisions::name(revision);
        current
            .iter()
            .any(|r| controller_revisions::name(r) == name)
            || owned.iter().any(|pod| pods::revision(pod) == name)
    };
    let dead: Vec<_> = history.iter().filter(|r| !is_live(r)).collect();
    controller_revisions::delete_old(&dead, set.spec.revision_history_limit, |_| false)
}

/// Combines actions so that each runs only after the previous one succeeded.
fn chain(actions: Vec<Action>) -> Option<Action> {
    actions
        .into_iter()
        .rev()
        .reduce(|rest, action| Action::WithFollowUp {
            action: Box::new(action),
            on_success: vec![rest],
            on_failure: Vec::new(),
        })
}

struct SyncContext<'a> {
    world: &'a ClusterState,
    delays: Delays<'a>,
    set: &'a Arc<StatefulSet>,
    current: &'a Arc<ControllerRevision>,
    newest: &'a Arc<ControllerRevision>,
    is_ordered: bool,
    now: Timestamp,
}

/// The actions for one pod.
#[derive(Default)]
struct PodStep {
    actions: Vec<Action>,
    /// With ordered management, the following pods have to wait.
    blocks: bool,
}

impl PodStep {
    fn wait() -> PodStep {
        PodStep {
            actions: Vec::new(),
            blocks: true,
        }
    }
}

impl SyncContext<'_> {
    fn steps(&self, owned: &[Arc<PodView>]) -> Vec<Action> {
        let name = self.set.metadata.name.as_deref().unwrap_or_default();
        let by_ordinal: BTreeMap<i32, &Arc<PodView>> = owned
            .iter()
            .filter_map(|pod| Some((identity::ordinal(name, &pod.metadata)?, pod)))
            .collect();
        let (start, count) = ordinals(self.set);
        let mut steps = Vec::new();
        let mut budget = crate::creation_budget::CreationBudget::default();
        // Ordered: stop at the first pod that is not ready. Parallel: stop after enough steps.
        for ordinal in start..start.saturating_add(count) {
            let step = self.replica(ordinal, by_ordinal.get(&ordinal).copied());
            if self.is_ordered {
                steps.extend(step.actions);
                if step.blocks {
                    return steps;
                }
            } else {
                steps.extend(chain(step.actions).inspect(|action| budget.charge(action)));
                if steps.len() >= BURST_MAX || budget.is_spent() {
                    return self.at_once(steps);
                }
            }
        }
        let (kept, condemned): (Vec<_>, Vec<_>) = by_ordinal
            .into_iter()
            .rev()
            .partition(|(ordinal, _)| is_in_range(self.set, *ordinal));
        let mut all = self.at_once(steps);
        for (ordinal, pod) in &condemned {
            all.extend(claims::apply_retention(self.world, self.set, pod, *ordinal));
        }
        let (mut steps, blocks) = self.delete_surplus(&condemned);
        if !blocks && rolling_update::is_rolling(self.set) {
            let newest = controller_revisions::name(self.newest);
            let is_available = |pod: &PodView| self.is_available(pod);
            let kept: Vec<_> = kept.into_iter().map(|(_, pod)| pod).collect();
            steps.extend(rolling_update::delete_outdated(
                self.set,
                &kept,
                newest,
                is_available,
            ));
        }
        all.extend(self.at_once(steps));
        all
    }

    /// Runs the steps concurrently.
    fn at_once(&self, mut steps: Vec<Action>) -> Vec<Action> {
        if self.is_ordered || steps.len() < 2 {
            return steps;
        }
        steps.truncate(BURST_MAX);
        vec![Action::Batch(steps)]
    }

    fn is_available(&self, pod: &PodView) -> bool {
        let wait = self.set.spec.min_ready_seconds.unwrap_or(0);
        pods::is_ready(pod) && pod.available(wait, self.now).is_ok()
    }

    fn replica(&self, ordinal: i32, pod: Option<&Arc<PodView>>) -> PodStep {
        let Some(pod) = pod else {
            return self.create(ordinal);
        };
        if pod.is_finished() {
            // It stays during the back-off, so that users can see why it failed.
            let name = pod.metadata.name.as_deref().unwrap_or_default();
            if pod.is_terminating() || self.delays.waiting(name) > 0 {
                return PodStep::wait();
            }
            return PodStep {
                actions: vec![self.recreate_event(pod), pods::delete(self.set, pod)],
                blocks: true,
            };
        }
        let mut actions = Vec::new();
        if pod.phase() == "Pending"
            && !pod.is_terminating()
            && let ClaimState::Missing(missing) =
                claims::claim_state(self.world, self.set, ordinal, Some(pod))
        {
            actions.extend(missing);
        }
        let blocks = pod.is_terminating() || !self.is_available(pod);
        if !blocks || !self.is_ordered {
            actions.extend(pods::add_identity_labels(self.set, pod, ordinal));
            actions.extend(claims::apply_retention(self.world, self.set, pod, ordinal));
        }
        PodStep { actions, blocks }
    }

    fn create(&self, ordinal: i32) -> PodStep {
        let meta = &self.set.metadata;
        let name = identity::pod_name(meta.name.as_deref().unwrap_or_default(), ordinal);
        if self.delays.waiting(&name) > 0 {
            return PodStep::wait();
        }
        let key = (meta.namespace.clone().unwrap_or_default(), name);
        if self.world.pods.get(&key).is_some() {
            // Another owner's pod has this name. Its deletion triggers the next reconcile.
            return PodStep::wait();
        }
        let ClaimState::Missing(mut actions) =
            claims::claim_state(self.world, self.set, ordinal, None)
        else {
            return PodStep::wait();
        };
        let revision = if rolling_update::uses_current_revision(self.set, ordinal) {
            self.current
        } else {
            self.newest
        };
        actions.extend(pods::create(self.set, revision, ordinal));
        PodStep {
            actions,
            blocks: true,
        }
    }

    /// Deletes surplus pods, highest ordinal first. Also returns whether the following steps have to wait.
    fn delete_surplus(&self, condemned: &[(i32, &Arc<PodView>)]) -> (Vec<Action>, bool) {
        let lowest_ill = condemned.iter().rev().find(|(_, p)| !pods::is_healthy(p));
        let mut steps = Vec::new();
        for (ordinal, pod) in condemned {
            if pod.is_terminating() {
                if self.is_ordered {
                    return (steps, true);
                }
                continue;
            }
            let is_lowest_ill = lowest_ill.is_some_and(|(ill, _)| ill == ordinal);
            if self.is_ordered && !self.is_available(pod) && !is_lowest_ill {
                return (steps, true);
            }
            steps.push(pods::delete(self.set, pod));
            if self.is_ordered {
                return (steps, true);
            }
        }
        (steps, false)
    }

    fn recreate_event(&self, pod: &PodView) -> Action {
        let target = Target::of::<StatefulSet>(&self.set.metadata);
        let (kind, reason, phase) = match pod.phase() {
            "Failed" => (Kind::Warning, "RecreatingFailedPod", "failed"),
            _ => (Kind::Normal, "RecreatingTerminatedPod", "terminated"),
        };
        let name = pod.metadata.name.as_deref().unwrap_or_default();
        let message = format!(
            "StatefulSet {}/{} is recreating {phase} Pod {name}",
            target.namespace, target.name
        );
        Action::event(&target, kind, reason, message)
    }
}
