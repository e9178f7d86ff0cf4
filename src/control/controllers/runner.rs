//! The loop that runs all controllers: it applies watch events to the cluster state, queues the keys they affect,
//! reconciles these and executes the plans.
//!
//! Invariants: a controller works on a key only once at a time. Nothing is reconciled before every kind has been
//! listed. Each reconcile sees the results of the previous one. A failed plan is retried with back-off as long as its
//! object exists. A panic ends one reconcile; an object that is set aside is not reconciled.

use super::action::Plan;
use super::cluster_state::{Change, ChangeFeed, ClusterState, Key, ObjectId};
use super::execute::{Outcome, WriteEffect, execute_plan};
use super::plan_slots::PlanSlots;
use super::queue_metrics::QueueMetrics;
use super::work_queue::WorkQueue;
use coracle_client::Client;
use coracle_client::recorder::{Recorder, Source};
use coracle_containment::{PAUSE, Work, planted};
use futures::StreamExt;
use futures::future::{BoxFuture, FutureExt};
use futures::stream::FuturesUnordered;
use jiff::Timestamp;
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Reconciles in a row before the loop yields to other tasks.
const RECONCILES_MAX: usize = 64;

/// A reconciler. It is a pure function, so any decision can be reproduced from the same cluster state.
pub trait Controller: Send + Sync {
    /// The event source, such as `deployment-controller`.
    fn name(&self) -> &'static str;
    /// The object that a key stands for.
    fn object(&self, _: &ClusterState, key: &Key) -> ObjectId {
        ObjectId {
            path: format!("key {}/{}", key.0, key.1),
            version: String::new(),
        }
    }
    /// Keys of the objects to reconcile because of this change.
    fn affected_keys(&self, state: &ClusterState, change: &Change) -> Vec<Key>;
    /// How long to delay the reconcile after this change, so that several changes are handled at once.
    fn debounce(&self, _: &ClusterState, _: &Change) -> Duration {
        Duration::ZERO
    }
    /// How long to leave the object alone after this plan has succeeded, however it changes meanwhile.
    fn pause_after(&self, _: &ClusterState, _: &Key, _: &Plan) -> Duration {
        Duration::ZERO
    }
    /// The actions needed for this object; empty if it is as desired.
    fn reconcile(&self, state: &ClusterState, key: &Key, now: Timestamp) -> Plan;
}

/// Index of the controller, and the object's key.
type WorkKey = (usize, Key);

/// Cluster state, work queue and controllers, without a clock, tasks or I/O.
pub struct Runner {
    pub cluster_state: ClusterState,
    controllers: Vec<Box<dyn Controller>>,
    queue: WorkQueue<WorkKey>,
    /// Keys that are not reconciled before a time. They are in the queue until then.
    paused: BTreeMap<WorkKey, Instant>,
    metrics: Arc<QueueMetrics>,
}

impl Runner {
    pub fn new(controllers: Vec<Box<dyn Controller>>) -> Runner {
        Runner {
            metrics: Arc::default(),
            cluster_state: ClusterState::default(),
            controllers,
            queue: WorkQueue::default(),
            paused: BTreeMap::new(),
        }
    }

    /// Queues the keys that the changes affect, for every controller.
    pub fn on_changes(&mut self, changes: impl IntoIterator<Item = Change>, now: Instant) {
        self.cluster_state.replacements.advance(now);
        for change in changes {
            self.cluster_state.replacements.observe(&change);
            self.cluster_state.rivals.observe(&change);
            for (index, controller) in self.controllers.iter().enumerate() {
                let at = now + controller.debounce(&self.cluster_state, &change);
                for key in controller.affected_keys(&self.cluster_state, &change) {
                    if self.queue.add_at((index, key), at) {
                        self.metrics.added(controller.name());
                    }
                }
            }
        }
    }

    /// Reconciles due keys until one needs actions.
    pub fn next_plan(&mut self, now: Instant, clock: Timestamp) -> NextPlan {
        self.cluster_state.replacements.advance(now);
        for _ in 0..RECONCILES_MAX {
            let Some((key, waited)) = self.queue.take_due(now) else {
                return NextPlan::Idle;
            };
            let Some(controller) = self.controllers.get(key.0) else {
                continue;
            };
            self.metrics.taken(controller.name(), waited);
            if self.paused.get(&key).is_some_and(|until| *until > now) {
                self.done(&key);
                continue;
            }
            self.paused.remove(&key);
            let object = controller.object(&self.cluster_state, &key.1);
            let work = Work::object(controller.name(), &object.path, &object.version);
            // An object that the informer has set aside is outdated or missing here, but exists.
            let is_unread = Work::read(&object.path, "").set_aside_version().is_some();
            let reconcile = || {
                if !object.version.is_empty() {
                    planted::fault("controller", &key.1.1);
                }
                controller.reconcile(&self.cluster_state, &key.1, clock)
            };
            let plan = if is_unread || work.is_set_aside() {
                Plan {
                    requeue_after: Some(PAUSE),
                    ..Plan::default()
                }
            } else if let Ok(plan) = work.run(reconcile) {
                plan
            } else {
                self.retry_later(&key, now);
                continue;
            };
            if let Some(wait) = plan.requeue_after
                && self.queue.add_at(key.clone(), now + wait)
            {
                self.metrics.added(controller.name());
            }
            if !plan.actions.is_empty() {
                let pause = controller.pause_after(&self.cluster_state, &key.1, &plan);
                if !pause.is_zero() {
                    self.paused.insert(key.clone(), now + pause);
                }
                return NextPlan::Execute(key, plan);
            }
            self.queue.done(&key);
        }
        NextPlan::Yield
    }

    /// Applies the results of an executed plan, and queues the key again if the plan did not complete.
    pub fn finish(&mut self, key: &WorkKey, outcome: Outcome, now: Instant) {
        let mut changes = Vec::new();
        for learnt in outcome.effects {
            changes.extend(match learnt {
                WriteEffect::Updated(object) => self.cluster_state.apply_written(&object),
                WriteEffect::Deleted(target) => self.cluster_state.apply_deleted(
                    &target.api_version,
                    &target.kind,
                    &target.key(),
                    &target.uid,
                ),
                WriteEffect::StatusContested(target) => {
                    self.cluster_state.rivals.observe_contested_status(&target);
                    None
                }
                WriteEffect::ScalingRecorded(note) => {
                    self.cluster_state.record_scaling(&note);
                    None
                }
            });
        }
        self.on_changes(changes, now);
        match outcome.failure {
            Some(error) => {
                let who = self.name(key.0);
                tracing::warn!(controller = who, namespace = %key.1.0, name = %key.1.1, %error,
                    "Reconcile failed; retrying after a back-off");
                self.retry_later(key, now);
            }
            None if outcome.outdated => self.retry_later(key, now),
            None => self.done(key),
        }
    }

    fn done(&mut self, key: &WorkKey) {
        if let Some(until) = self.paused.get(key)
            && self.queue.add_at(key.clone(), *until)
        {
            self.metrics.added(self.name(key.0));
        }
        self.queue.done(key);
    }

    fn retry_later(&mut self, key: &WorkKey, now: Instant) {
        self.paused.remove(key);
        self.queue.retry_later(key, now);
        self.metrics.retried(self.name(key.0));
    }

    fn work(&self, (index, key): &WorkKey) -> Work {
        self.controllers.get(*index).map_or_else(
            || Work::task("controllers"),
            |controller| {
                let object = controller.object(&self.cluster_state, key);
                Work::object(controller.name(), &object.path, &object.version)
            },
        )
    }

    pub fn name(&self, index: usize) -> &'static str {
        self.controllers.get(index).map_or("", |c| c.name())
    }

    pub fn next_due(&self) -> Option<Instant> {
        self.queue.next_due()
    }
}

/// The result of `Runner::next_plan`.
pub enum NextPlan {
    Execute(WorkKey, Plan),
    /// No key is due.
    Idle,
    /// More keys may be due: yield to other tasks first.
    Yield,
}

/// Runs the controllers until `stop`.
pub async fn run(
    client: Client,
    controllers: Vec<Box<dyn Controller>>,
    metrics: Arc<QueueMetrics>,
    stop: CancellationToken,
) {
    let source = Source {
        component: "controller-manager",
        host: None,
    };
    let (recorder, recording) = Recorder::new(client.clone(), source, stop.clone());
    let runner = Runner {
        metrics,
        ..Runner::new(controllers)
    };
    tokio::join!(recording, run_loop(client, recorder, runner, stop));
}

async fn run_loop(client: Client, recorder: Recorder, mut runner: Runner, stop: CancellationToken) {
    let mut feed = ChangeFeed::new(&client);
    let mut work: FuturesUnordered<BoxFuture<'static, (WorkKey, Outcome)>> =
        FuturesUnordered::new();
    let mut slots = PlanSlots::new();
    loop {
        let is_synced = runner.cluster_state.is_synced();
        while is_synced
            && slots
                .next_free(Instant::now())
                .is_some_and(|at| at <= Instant::now())
        {
            match runner.next_plan(Instant::now(), coracle_object::clock::now()) {
                NextPlan::Execute(key, plan) => {
                    slots.begin(key.clone(), Instant::now());
                    let recorder = recorder.with_component(runner.name(key.0));
                    let client = client.clone();
                    let named = runner.work(&key);
                    let execute = async move {
                        let executing = pin!(execute_plan(&client, &recorder, plan.actions));
                        let retry = |_| Outcome {
                            outdated: true,
                            ..Outcome::default()
                        };
                        (key, named.contain(executing).await.unwrap_or_else(retry))
                    };
                    work.push(execute.boxed());
                }
                NextPlan::Idle => break,
                NextPlan::Yield => tokio::task::yield_now().await,
            }
        }
        let free = slots.next_free(Instant::now()).filter(|_| is_synced);
        let wake = runner.next_due().zip(free).map(|(due, free)| due.max(free));
        tokio::select! {
            () = stop.cancelled() => return,
            Some(change) = feed.next() => {
                let changes = runner.cluster_state.apply(change);
                runner.on_changes(changes, Instant::now());
            }
            Some((key, outcome)) = work.next() => {
                slots.end(&key);
                runner.finish(&key, outcome, Instant::now());
            }
            () = tokio::time::sleep_until(wake.unwrap_or_else(Instant::now)), if wake.is_some() => {}
        }
    }
}
