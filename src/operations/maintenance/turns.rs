//! Takes each node's turn one step further. Pure.

use crate::facts::{Facts, NodeFacts};
use crate::hazards::{Hazard, hazards, sentences};
use crate::plan::Plan;
use coracle_diagnosis::host_step::Failure;
use coracle_records::maintenance::{Maintenance, Phase, Purpose, REBOOT_TIMEOUT, Subject, Turn};
use coracle_upgrade::cluster::next_node;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// For each phase of a reboot but the boot itself. A pod may have to pull its image, and a copy to catch up.
pub const PHASE_TIMEOUT: Duration = Duration::from_mins(30);
/// After a boot, pods and copies still show their earlier state for a moment.
pub const SETTLE_TIME: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    SetCordon(bool),
    Evict {
        namespace: String,
        name: String,
        uid: String,
    },
    Reboot {
        boot_id: String,
    },
    /// Until when the node keeps its pods although it is away.
    SetRebootsUntil(Option<i64>),
}

/// What the leader knows about one turn, besides the cluster.
#[derive(Debug, Clone, Default)]
pub struct Observation {
    /// In this phase, on the present leader's monotonic clock.
    pub elapsed: Duration,
    /// In the phase `Cordoning`.
    pub plan: Option<Plan>,
    /// Whether the board could reboot, once its pods have gone.
    pub host: Option<Result<(), Failure>>,
    /// Of the last round's actions.
    pub failure: Option<Failure>,
    /// For the workloads that have fewer working pods than before.
    pub replicas: BTreeMap<Subject, usize>,
}

/// Returns each node's actions, which are due once the record is stored.
pub fn advance(
    record: &mut Maintenance,
    facts: &Facts,
    observations: &BTreeMap<String, Observation>,
    now: i64,
) -> Vec<(String, Action)> {
    let mut actions = Vec::new();
    let names: Vec<String> = record.turns.keys().cloned().collect();
    for name in names {
        let Some(mut turn) = record
            .turns
            .get(&name)
            .filter(|turn| turn.is_open())
            .cloned()
        else {
            continue;
        };
        let Some(seen) = observations.get(&name) else {
            continue;
        };
        if turn.phase == Phase::Waiting && !is_next(record, facts, &name) {
            continue;
        }

        if let Some(node) = facts.nodes.get(&name) {
            let hazards = hazards(&name, turn.purpose, record, facts);
            let step = Step {
                name: &name,
                node,
                facts,
                hazards,
                seen,
                now,
            };
            actions.extend(
                step.take(&mut turn)
                    .into_iter()
                    .map(|action| (name.clone(), action)),
            );
        } else {
            turn.holds_cordon = false;
            turn.enter(Phase::Cancelled, "The node has left the cluster.", now);
        }

        store(record, name, turn, now);
    }
    actions
}

/// A reboot that does not succeed stops the later ones.
fn store(record: &mut Maintenance, name: String, turn: Turn, now: i64) {
    let had_ended = (record.turns.get(&name)).is_some_and(|old| old.phase.has_ended());
    let is_aborted = !had_ended && matches!(turn.phase, Phase::Failed | Phase::Cancelled);
    if is_aborted && turn.purpose == Purpose::Reboot {
        let message =
            format!("It was not rebooted, because the reboot of {name} has not succeeded.");
        cancel_waiting(record, &message, now);
    }
    record.turns.insert(name, turn);
}

/// The leader cannot read what the node's turn depends on. So the board is not safe, and a reboot's time runs on.
pub fn interrupt(record: &mut Maintenance, node: &str, error: &str, elapsed: Duration, now: i64) {
    let open = record
        .turns
        .get(node)
        .filter(|turn| !turn.phase.has_ended());
    let Some(mut turn) = open.cloned() else {
        return;
    };

    let reason = format!("The leader cannot read the cluster: {error}");
    match turn.phase {
        Phase::Safe | Phase::Needed => withdraw_safety(&mut turn, &reason, now),
        // Nothing tells whether it waits for an earlier turn.
        Phase::Waiting => turn.message = reason,
        _ => wait(&mut turn, reason, elapsed, now),
    }
    store(record, node.to_owned(), turn, now);
}

pub fn withdraw_safety(turn: &mut Turn, reason: &str, now: i64) {
    let message = format!("It is not safe to switch off. {reason}");
    turn.enter(Phase::Needed, message, now);
}

/// Stays in the phase. A reboot fails once it has done so for too long.
fn wait(turn: &mut Turn, reason: String, elapsed: Duration, now: i64) {
    let limit = match turn.phase {
        Phase::Rebooting => REBOOT_TIMEOUT,
        _ => PHASE_TIMEOUT,
    };
    if turn.purpose == Purpose::Reboot && elapsed >= limit {
        let minutes = limit.as_secs() / 60;
        let message = format!("Its reboot was given up after {minutes} minutes. {reason}");
        turn.enter(Phase::Failed, message, now);
    } else {
        turn.message = reason;
    }
}

/// A reboot that has begun on the board goes on. A turn that has ended is forgotten, which ends its report.
pub fn cancel(record: &mut Maintenance, node: &str, now: i64) {
    let Some(turn) = record.turns.get_mut(node) else {
        return;
    };
    if !turn.is_open() {
        record.turns.remove(node);
        return;
    }

    if !turn.phase.has_ended() && !matches!(turn.phase, Phase::Rebooting | Phase::Recovering) {
        match turn.purpose {
            Purpose::SwitchOff => turn.enter(Phase::Done, "Its maintenance has ended.", now),
            Purpose::Reboot => turn.enter(Phase::Cancelled, "Its reboot was cancelled.", now),
        }
    }
    if turn.purpose == Purpose::Reboot {
        cancel_waiting(record, "Its reboot was cancelled.", now);
    }
}

fn cancel_waiting(record: &mut Maintenance, message: &str, now: i64) {
    for turn in record.turns.values_mut() {
        if (turn.purpose, turn.phase) == (Purpose::Reboot, Phase::Waiting) {
            turn.enter(Phase::Cancelled, message, now);
        }
    }
}

/// Reboots take turns in the order of an upgrade.
pub fn is_next(record: &Maintenance, facts: &Facts, node: &str) -> bool {
    let mut waiting = Vec::new();
    let mut is_busy = false;
    for (name, turn) in record.turns.iter().filter(|(_, turn)| turn.is_open()) {
        match (turn.purpose, turn.phase) {
            (Purpose::SwitchOff, _) if name == node => return true,
            (Purpose::SwitchOff, _) => {}
            (Purpose::Reboot, Phase::Waiting) => waiting.push(name.as_str()),
            (Purpose::Reboot, _) => is_busy = true,
        }
    }
    !is_busy && next_node(&waiting, &facts.members, false) == Some(node)
}

struct Step<'a> {
    name: &'a str,
    node: &'a NodeFacts,
    facts: &'a Facts,
    hazards: Vec<Hazard>,
    seen: &'a Observation,
    now: i64,
}

impl Step<'_> {
    fn take(&self, turn: &mut Turn) -> Vec<Action> {
        let needs_cordon = matches!(turn.phase, Phase::Draining | Phase::Safe | Phase::Needed);
        if needs_cordon && !self.node.is_cordoned {
            turn.enter(
                Phase::Cancelled,
                "Somebody has uncordoned the node.",
                self.now,
            );
        }

        let mut actions = match turn.phase {
            Phase::Waiting => self.begin(turn),
            Phase::Cordoning => self.cordon(turn),
            Phase::Draining => self.drain(turn),
            Phase::Safe | Phase::Needed => self.judge_safety(turn),
            Phase::Rebooting => self.reboot(turn),
            Phase::Recovering => self.recover(turn),
            Phase::Done | Phase::Failed | Phase::Cancelled => Vec::new(),
        };

        // Pods that have stayed may need new successors on the node.
        if turn.phase.has_ended() || turn.phase == Phase::Recovering {
            turn.holds_cordon &= self.node.is_cordoned;
            actions = Vec::from_iter(turn.holds_cordon.then_some(Action::SetCordon(false)));
        }
        let until = turn.since.saturating_add(REBOOT_TIMEOUT.as_secs() as i64);
        let until = (turn.phase == Phase::Rebooting).then_some(until);
        if until != self.node.reboots_until {
            actions.insert(0, Action::SetRebootsUntil(until));
        }

        if turn.phase.has_ended() {
            (turn.working, turn.moving, turn.claims) = Default::default();
        }
        actions
    }

    fn wait(&self, turn: &mut Turn, reason: String) -> Vec<Action> {
        wait(turn, reason, self.seen.elapsed, self.now);
        Vec::new()
    }

    fn failure(&self) -> Option<String> {
        Some(self.seen.failure.as_ref()?.sentence.clone())
    }

    fn needs(&self) -> Option<String> {
        (!self.hazards.is_empty()).then(|| sentences(self.name, &self.hazards).join(" "))
    }

    /// What speaks against a reboot, as far as the cluster knows.
    fn reboot_obstacle(&self) -> Option<String> {
        let absence = (!self.node.is_ready).then(|| "The node is not ready.".to_owned());
        absence.or_else(|| self.needs())
    }

    fn begin(&self, turn: &mut Turn) -> Vec<Action> {
        if turn.purpose == Purpose::Reboot
            && let Some(obstacle) = self.reboot_obstacle()
        {
            return self.wait(turn, obstacle);
        }

        turn.holds_cordon = !self.node.is_cordoned;
        turn.enter(Phase::Cordoning, "It takes no new pods.", self.now);
        Vec::from_iter(turn.holds_cordon.then_some(Action::SetCordon(true)))
    }

    fn cordon(&self, turn: &mut Turn) -> Vec<Action> {
        if !self.node.is_cordoned {
            turn.holds_cordon = true;
            let failure = self.failure();
            self.wait(
                turn,
                failure.unwrap_or_else(|| "It is being cordoned.".to_owned()),
            );
            return vec![Action::SetCordon(true)];
        }
        let Some(plan) = &self.seen.plan else {
            return Vec::new();
        };
        if let Some(loss) = plan.losses.difference(&turn.accepted).next() {
            let message = format!("{loss} The preview did not have that, so order it again.");
            turn.enter(Phase::Failed, message, self.now);
            return Vec::new();
        }

        let working = self.facts.pods_on(self.name).filter(|pod| pod.is_working);
        let workloads: BTreeSet<&Subject> = working.map(|pod| &pod.workload).collect();
        let count = |workload: &Subject| (workload.clone(), self.facts.count_working(workload));
        turn.working = workloads.into_iter().map(count).collect();
        let failing = (self.facts.pods_on(self.name))
            .filter(|pod| pod.restarts_always && !pod.is_working && !pod.is_terminating);
        turn.failing = failing.map(|pod| pod.workload.clone()).collect();
        turn.moving = plan.moving.keys().cloned().collect();
        turn.staying = plan.staying.keys().cloned().collect();
        turn.enter(Phase::Draining, "Its pods move.", self.now);
        Vec::new()
    }

    /// The workloads with fewer working pods than before, unless somebody has scaled them down or deleted them meanwhile.
    fn unsettled<'t>(&self, turn: &'t Turn) -> Vec<&'t Subject> {
        let is_unsettled = |(workload, before): &&(Subject, usize)| {
            // Their pods do not move, and those on other nodes do not count.
            if matches!(workload.kind.as_str(), "Pod" | "DaemonSet" | "Node") {
                let mut here = self.facts.pods_on(self.name);
                return here.any(|pod| pod.workload == *workload && !pod.is_working);
            }
            let replicas = self.seen.replicas.get(workload).unwrap_or(before);
            self.facts.count_working(workload) < *before.min(replicas)
        };
        let unsettled = turn.working.iter().filter(is_unsettled);
        unsettled.map(|(workload, _)| workload).collect()
    }

    fn drain(&self, turn: &mut Turn) -> Vec<Action> {
        // A dead node never confirms that a pod has stopped.
        let left: Vec<_> = (self.facts.pods_on(self.name))
            .filter(|pod| {
                turn.moving.contains(&pod.uid) && (self.node.is_ready || !pod.is_terminating)
            })
            .collect();
        turn.moving = left.iter().map(|pod| pod.uid.clone()).collect();

        let unsettled = self.unsettled(turn);
        let awaited = unsettled
            .first()
            .map(|workload| format!("{workload} has fewer working pods than before."));
        let mut busy: BTreeSet<&Subject> = unsettled
            .into_iter()
            .filter(|_| self.node.is_ready)
            .collect();
        busy.extend(
            left.iter()
                .filter(|pod| pod.is_terminating)
                .map(|pod| &pod.workload),
        );
        let due = left.iter().filter(|pod| busy.insert(&pod.workload));
        let evictions: Vec<Action> = due
            .map(|pod| Action::Evict {
                namespace: pod.workload.namespace.clone(),
                name: pod.name.clone(),
                uid: pod.uid.clone(),
            })
            .collect();

        if !left.is_empty() {
            let reason = self.failure().or(awaited);
            self.wait(turn, reason.unwrap_or_else(|| "Its pods move.".to_owned()));
            return evictions;
        }
        if let Some(awaited) = awaited.filter(|_| self.node.is_ready) {
            return self.wait(turn, awaited);
        }
        self.end_drain(turn)
    }

    fn end_drain(&self, turn: &mut Turn) -> Vec<Action> {
        if turn.purpose == Purpose::SwitchOff {
            let passes = |hazard: &Hazard| {
                matches!(
                    hazard,
                    Hazard::LastCopy {
                        is_catching_up: true,
                        ..
                    }
                )
            };
            return match self.needs() {
                Some(needs) if self.hazards.iter().all(passes) => {
                    self.wait(turn, format!("{needs} Another copy is catching up."))
                }
                _ => self.judge_safety(turn),
            };
        }

        match (self.reboot_obstacle(), &self.seen.host) {
            (Some(obstacle), _) => self.wait(turn, obstacle),
            (None, Some(Err(refusal))) => self.wait(turn, refusal.sentence.clone()),
            (None, None) => Vec::new(),
            (None, Some(Ok(()))) => {
                let volumes = self.facts.volumes.iter();
                // Also a copy that is behind, as it is just after its pod has moved.
                let with_copy = volumes.filter(|(_, volume)| {
                    volume.is_held_by(self.name) && volume.failure(self.name).is_none()
                });
                turn.claims = with_copy.map(|(claim, _)| claim.clone()).collect();
                turn.boot_id.clone_from(&self.node.boot_id);
                turn.enter(Phase::Rebooting, "It reboots.", self.now);
                vec![Action::Reboot {
                    boot_id: turn.boot_id.clone(),
                }]
            }
        }
    }

    fn judge_safety(&self, turn: &mut Turn) -> Vec<Action> {
        if let Some(needs) = self.needs() {
            withdraw_safety(turn, &needs, self.now);
            return Vec::new();
        }

        let staying: Vec<String> = turn.staying.iter().map(ToString::to_string).collect();
        let message = if staying.is_empty() {
            "It is safe to switch off.".to_owned()
        } else {
            format!(
                "It is safe to switch off. These cannot move, and stop with it: {}.",
                staying.join(", ")
            )
        };
        turn.was_safe = true;
        turn.enter(Phase::Safe, message, self.now);
        Vec::new()
    }

    fn reboot(&self, turn: &mut Turn) -> Vec<Action> {
        let has_booted = self.node.boot_id != turn.boot_id;
        if has_booted && self.node.is_ready {
            turn.enter(
                Phase::Recovering,
                "It is back, and its pods start.",
                self.now,
            );
            return Vec::new();
        }
        if has_booted || !self.node.is_ready {
            return self.wait(turn, "It has not come back yet.".to_owned());
        }

        if let Some(refusal) = self
            .seen
            .failure
            .as_ref()
            .filter(|failure| failure.is_refusal)
        {
            turn.enter(Phase::Failed, &refusal.sentence, self.now);
            return Vec::new();
        }

        // The request may not have arrived. The errors of a board that is going down are no news, so they only explain a failure.
        let is_late = self.seen.elapsed >= REBOOT_TIMEOUT;
        let obstacle = self.needs().or_else(|| self.failure()).filter(|_| is_late);
        self.wait(turn, obstacle.unwrap_or_else(|| "It reboots.".to_owned()));
        let boot_id = turn.boot_id.clone();
        Vec::from_iter(
            self.hazards
                .is_empty()
                .then_some(Action::Reboot { boot_id }),
        )
    }

    fn recover(&self, turn: &mut Turn) -> Vec<Action> {
        let is_behind = |(claim, volume): &&(Subject, coracle_replication::Record)| {
            turn.claims.contains(claim)
                && volume.is_held_by(self.name)
                && !volume.is_current(self.name)
        };
        let awaited = if !self.node.is_ready {
            "The node is not ready.".to_owned()
        } else if let Some(workload) = self.unsettled(turn).first() {
            format!("{workload} has fewer working pods than before.")
        } else if let Some((claim, _)) = self.facts.volumes.iter().find(is_behind) {
            format!("Its copy of {claim} is not current yet.")
        } else {
            if self.seen.elapsed >= SETTLE_TIME {
                turn.enter(Phase::Done, "It has rebooted, and its pods work.", self.now);
            }
            return Vec::new();
        };
        self.wait(turn, awaited)
    }
}
