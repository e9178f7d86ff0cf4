//! Runs the cluster without further disturbances until nothing is left to do, then checks it.

use super::{Simulation, Step, actors, rules, user};
use crate::action::Action;
use crate::cluster_state::{ClusterState, Key, streams};
use crate::runner::NextPlan;
use coracle_store::Revision;
use futures::StreamExt;
use std::time::Duration;
use tokio::time::Instant;

/// Index of the controller, and the object's key.
pub type WorkKey = (usize, Key);

/// Maximum number of rounds with writes until the cluster converges. A rollout of a few pods needs several.
const ROUNDS_MAX: usize = 120;
/// Maximum number of plans in one round. More of them indicate a hot loop.
const PLANS_MAX: usize = 1500;
/// How long the watches may lag behind the API server.
const WATCH_LAG_MAX: Duration = Duration::from_secs(20);
/// Some controllers always retry or measure, for example with a quota that refuses objects. There, no writes for this
/// long count as converged: it is longer than any delay of a controller.
const IDLE_TIME: Duration = Duration::from_mins(15);
/// Maximum time step. Autoscalers need regular measurements.
const TIME_STEP_MAX: Duration = Duration::from_mins(1);

impl Simulation {
    /// Waits until the leader's cluster state matches the API server.
    pub async fn catch_up(&mut self) {
        let deadline = Instant::now() + WATCH_LAG_MAX;
        loop {
            self.apply_all_events().await;
            let mut listed = ClusterState::default();
            let mut tables = streams(&self.client);
            // The ownership graph has no table.
            tables.pop();
            for mut stream in tables {
                listed.apply(stream.next().await.unwrap());
            }
            if listed.versions() == self.runner.cluster_state.versions() {
                // Metadata for the ownership graph arrives with the objects or right after them.
                return self.apply_all_events().await;
            }
            assert!(Instant::now() < deadline, "the watches do not catch up");
        }
    }

    pub async fn apply_all_events(&mut self) {
        for index in 0..self.watches.len() {
            while self.apply_next_event(index).await {}
        }
    }

    /// Reconciles everything that is due.
    async fn run_due(&mut self) {
        for _ in 0..PLANS_MAX {
            match self.runner.next_plan(self.instant, self.clock) {
                NextPlan::Execute(key, plan) => {
                    let outcome = self.execute(&key, plan.actions).await;
                    self.runner.finish(&key, outcome, self.instant);
                }
                NextPlan::Yield => {}
                NextPlan::Idle => return,
            }
        }
        panic!("hot loop: {PLANS_MAX} plans in one round\n{}", self.trail);
    }

    pub async fn converge(&mut self) {
        self.silent.clear();
        user::suspend_cron_jobs(&self.admin).await;
        let (mut rounds, mut quiet) = (0, Duration::ZERO);
        let mut revision = Revision(0);
        loop {
            while !self.pending_results.is_empty() {
                self.step(&Step::ApplyResults).await;
            }
            if self.server.raft.store.revision() != revision {
                self.catch_up().await;
                revision = self.server.raft.store.revision();
            }
            self.run_due().await;
            actors::work(&self.admin, self.clock).await;
            if self.server.raft.store.revision() != revision {
                (rounds, quiet) = (rounds + 1, Duration::ZERO);
                assert!(
                    rounds < ROUNDS_MAX,
                    "does not converge in {ROUNDS_MAX} rounds\n{}",
                    self.trail
                );
                continue;
            }
            let measured = self
                .runner
                .cluster_state
                .autoscalers
                .iter()
                .next()
                .is_some();
            let wait = match self.runner.next_due() {
                None if !measured => return,
                wake => wake.map_or(TIME_STEP_MAX, |at| {
                    at.saturating_duration_since(self.instant)
                }),
            };
            if quiet >= IDLE_TIME {
                return;
            }
            let wait = wait.min(TIME_STEP_MAX);
            quiet += wait;
            self.advance(wait);
        }
    }

    /// Checks that a new leader writes nothing and that the rules hold. The leader may repeat events, which are counted
    /// in memory, and writes that are refused again.
    pub async fn check(&mut self) {
        let before = self.server.raft.store.revision();
        self.start_leader().await;
        self.update_usage();
        for _ in 0..PLANS_MAX {
            match self.runner.next_plan(self.instant, self.clock) {
                NextPlan::Execute(_, plan) if plan.actions.iter().all(writes_nothing) => {}
                NextPlan::Execute(key, plan) => {
                    let outcome = self.execute(&key, plan.actions).await;
                    let is_refused = outcome.failure.is_some() || outcome.outdated;
                    assert!(
                        is_refused && self.server.raft.store.revision() == before,
                        "a new leader still writes\n{}",
                        self.trail
                    );
                    self.runner.finish(&key, outcome, self.instant);
                }
                NextPlan::Yield => {}
                NextPlan::Idle => break,
            }
        }
        let broken = rules::violations(&self.runner.cluster_state);
        assert!(broken.is_empty(), "{broken:#?}\n{}", self.trail);
    }
}

fn writes_nothing(action: &Action) -> bool {
    matches!(action, Action::Event { .. } | Action::RecordScaling(_))
}
