//! Simulation of all controllers against the real API server, without a clock: the test decides what happens next.
//!
//! A test runs `Step`s in any order: user actions, watch events, reconciles, write results, leader crashes (also in the
//! middle of a plan), kubelet and scheduler work, and time. Then the cluster must converge within a bounded number of
//! rounds and plans, each kind's `rules` must hold, and a new leader that lists everything again must write nothing. On
//! failure the last plans are shown.
//!
//! Every controller has a rule; a test checks that. Not covered: real kubelets and the real scheduler (`actors` and
//! `scheduler` replace them), events, and anything that needs thousands of objects.

mod actors;
mod api_server;
mod compose;
mod converge;
mod convergence;
mod held_ports;
mod manifests;
mod metrics;
mod plan_log;
mod replacements;
mod rivals;
mod rules;
mod scenarios;
mod scheduler;
mod user;

use super::action::Action;
use super::cluster_state::heartbeats::LeaseRound;
use super::cluster_state::pod_usage::Measured;
use super::cluster_state::{ObjectChange, streams};
use super::execute::{Outcome, execute_plan};
use super::runner::{NextPlan, Runner};
use api_server::standalone_server::StandaloneServer;
use axum::body::Body;
use coracle_api::{NodeTransport, User};
use coracle_client::Client;
use coracle_client::recorder::{Recorder, Source};
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use http::{Request, Response};
use jiff::{SignedDuration, Timestamp};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// One step. Numbers select among existing objects.
#[derive(Debug, Clone)]
enum Step {
    User(user::UserAction),
    /// Handles the next watch event of one kind.
    WatchEvent(usize),
    /// Reconciles the next key and executes the plan. The results are applied later.
    Reconcile,
    /// Applies the results of the oldest executed plan.
    ApplyResults,
    /// The leader crashes after this many actions of its next plan, and another one takes over.
    Crash(usize),
    Kubelet(usize, actors::PodOutcome),
    Schedule(usize),
    /// Creates and deletes volumes.
    Provision,
    /// Lets this many seconds pass.
    Advance(u16),
    /// Changes the wall clock by this many minutes; no time passes.
    Jump(i32),
    /// A node stops or resumes its heartbeats.
    Silence(usize, bool),
    /// Sets the load of every application, in thousandths of a processor.
    Load(u16),
}

/// No node has a reachable kubelet.
struct UnreachableNodes;

impl NodeTransport for UnreachableNodes {
    fn call(&self, _: &str, _: Request<Body>) -> BoxFuture<'static, Response<Body>> {
        async { Response::new(Body::from("no kubelet")) }.boxed()
    }
}

struct Simulation {
    /// The client of the controllers.
    client: Client,
    /// The client for users, nodes and the scheduler.
    admin: Client,
    recorder: Recorder,
    runner: Runner,
    watches: Vec<super::cluster_state::Stream>,
    /// Executed plans whose results are not applied yet.
    pending_results: Vec<(convergence::WorkKey, Outcome)>,
    clock: Timestamp,
    instant: Instant,
    /// Number of lease renewals so far.
    beats: u64,
    /// Nodes that do not renew their leases.
    silent: actors::SilentNodes,
    /// The load of every application.
    load: u16,
    /// The last plans, for debugging.
    trail: plan_log::PlanLog,
    server: StandaloneServer,
}

fn controllers() -> Runner {
    Runner::new(super::all(super::Settings::test()))
}

fn client_of(server: &StandaloneServer, name: &str, group: &str) -> Client {
    Client::new(server.api.in_process_transport(User {
        name: name.into(),
        groups: vec![group.into()],
        ..User::default()
    }))
}

impl Simulation {
    async fn new() -> Simulation {
        let server = StandaloneServer::start(Arc::new(UnreachableNodes), 10_000).await;
        let client = |name: &str, group: &str| client_of(&server, name, group);
        let own = client("system:kube-controller-manager", "system:authenticated");
        let source = Source {
            component: "test",
            host: None,
        };
        // Events are not written. The tables of each controller cover their texts.
        let (recorder, _) = Recorder::new(own.clone(), source, CancellationToken::new());
        let mut simulation = Simulation {
            admin: client("admin", "system:masters"),
            recorder,
            runner: controllers(),
            watches: Vec::new(),
            pending_results: Vec::new(),
            clock: Timestamp::now(),
            instant: Instant::now(),
            beats: 0,
            silent: actors::SilentNodes::new(),
            load: 0,
            trail: plan_log::PlanLog::default(),
            client: own,
            server,
        };
        user::prepare(&simulation.admin).await;
        simulation.start_leader().await;
        simulation.converge().await;
        simulation
    }

    /// Starts a new leader, which knows only what it lists.
    async fn start_leader(&mut self) {
        self.pending_results.clear();
        self.runner = controllers();
        self.watches = streams(&self.client);
        for stream in &mut self.watches {
            let first = stream.next().await.unwrap();
            let changes = self.runner.cluster_state.apply(first);
            self.runner.on_changes(changes, self.instant);
        }
        // The last stream first reports the list of kinds, then the objects of each.
        while !self.runner.cluster_state.is_synced() {
            let next = self.watches.last_mut().unwrap().next().await.unwrap();
            let changes = self.runner.cluster_state.apply(next);
            self.runner.on_changes(changes, self.instant);
        }
    }

    async fn step(&mut self, step: &Step) {
        match step {
            Step::User(action) => user::act(&self.admin, action).await,
            Step::WatchEvent(index) => {
                let index = index % self.watches.len();
                self.apply_next_event(index).await;
            }
            Step::Reconcile => {
                if let NextPlan::Execute(key, plan) =
                    self.runner.next_plan(self.instant, self.clock)
                {
                    let outcome = self.execute(&key, plan.actions).await;
                    self.pending_results.push((key, outcome));
                }
            }
            Step::ApplyResults => {
                if !self.pending_results.is_empty() {
                    let (key, outcome) = self.pending_results.remove(0);
                    self.runner.finish(&key, outcome, self.instant);
                }
            }
            Step::Crash(after) => {
                if let NextPlan::Execute(_, mut plan) =
                    self.runner.next_plan(self.instant, self.clock)
                {
                    plan.actions.truncate(*after);
                    execute_plan(&self.client, &self.recorder, plan.actions).await;
                }
                self.start_leader().await;
            }
            Step::Kubelet(index, pod_outcome) => {
                actors::kubelet(&self.admin, &self.silent, *index, *pod_outcome, self.clock).await;
            }
            Step::Schedule(index) => scheduler::schedule(&self.admin, *index).await,
            Step::Provision => {
                scheduler::provision(&self.admin).await;
            }
            Step::Advance(seconds) => self.advance(Duration::from_secs((*seconds).into())),
            Step::Jump(minutes) => self.clock += SignedDuration::from_mins((*minutes).into()),
            Step::Load(load) => self.load = *load,
            Step::Silence(index, silent) => {
                let node = actors::NODES[index % actors::NODES.len()];
                if *silent {
                    self.silent.insert(node);
                } else {
                    self.silent.remove(node);
                }
            }
        }
    }

    fn advance(&mut self, by: Duration) {
        self.instant += by;
        self.clock = self
            .clock
            .checked_add(SignedDuration::try_from(by).unwrap())
            .unwrap();
        self.beats += 1;
        let nodes = actors::NODES.iter();
        let alive = nodes.filter(|node| !self.silent.contains(*node));
        let leases = alive
            .map(|node| ((*node).to_owned(), self.beats.to_string()))
            .collect();
        let round = LeaseRound {
            durations: std::collections::BTreeMap::new(),
            elapsed: by,
            leases,
        };
        let changes = self
            .runner
            .cluster_state
            .apply(ObjectChange::Heartbeats(round));
        self.runner.on_changes(changes, self.instant);
        self.update_usage();
    }

    /// Updates the resource usage of pods.
    fn update_usage(&mut self) {
        let pods = metrics::measured(&self.runner.cluster_state, self.load, self.clock);
        let measured = Measured {
            pods,
            ..Measured::default()
        };
        let changes = self
            .runner
            .cluster_state
            .apply(ObjectChange::Usage(measured));
        self.runner.on_changes(changes, self.instant);
    }

    async fn execute(&mut self, key: &convergence::WorkKey, actions: Vec<Action>) -> Outcome {
        let description = plan_log::describe_plan(self.runner.name(key.0), &key.1, &actions);
        let outcome = execute_plan(&self.client, &self.recorder, actions).await;
        self.trail.add(description, &outcome);
        outcome
    }

    /// Applies the next watch event, if there is one.
    async fn apply_next_event(&mut self, index: usize) -> bool {
        tokio::task::yield_now().await;
        let Some(Some(change)) = self.watches[index].next().now_or_never() else {
            return false;
        };
        let changes = self.runner.cluster_state.apply(change);
        self.runner.on_changes(changes, self.instant);
        true
    }
}
