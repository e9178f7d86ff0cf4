//! All controllers over one cluster state.

use super::server::{JSON, MERGE_PATCH, Server};
use coracle_client::discovery::Resource;
use coracle_client::informer::Event;
use coracle_client::object_path;
use coracle_controllers::action::{Action, Target};
use coracle_controllers::cluster_state::heartbeats::LeaseRound;
use coracle_controllers::cluster_state::ownership_graph::Meta;
use coracle_controllers::cluster_state::pod_usage::{Measured, PodUsage};
use coracle_controllers::cluster_state::{Change, ClusterState, ObjectChange, key, streams};
use coracle_controllers::runner::{NextPlan, Runner};
use coracle_controllers::{NODE_MONITOR_GRACE_PERIOD, Settings};
use coracle_object::json_fields::{FieldsMut, text};
use futures::StreamExt;
use jiff::{SignedDuration, Timestamp};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Longer than any controller waits for more changes.
const DEBOUNCE_MAX: Duration = Duration::from_mins(1);

pub struct Controllers {
    state: ClusterState,
    /// The kinds in the ownership graph.
    resources: Vec<Arc<Resource>>,
    /// Dry runs have no revisions, and the state ignores objects that are not newer.
    revision: u64,
}

impl Controllers {
    /// Lists all objects, as a new leader does.
    pub fn list(server: &Server) -> (Controllers, Vec<Change>) {
        let (mut state, mut resources, mut changes) =
            (ClusterState::default(), Vec::new(), Vec::new());
        server.runtime.block_on(async {
            let mut streams = streams(&server.client());
            let mut metadata = streams.pop().expect("the stream of the ownership graph");
            for mut stream in streams {
                changes.extend(state.apply(stream.next().await.expect("a list")));
            }
            while !state.is_synced() {
                let next = metadata.next().await.expect("a list");
                if let ObjectChange::Kinds(kinds) = &next {
                    resources.clone_from(kinds);
                }
                changes.extend(state.apply(next));
            }
        });
        let revision = u32::MAX.into();
        (
            Controllers {
                state,
                resources,
                revision,
            },
            changes,
        )
    }

    /// Gives all pods a load, for autoscalers, and lets the node `lost` miss its heartbeats.
    pub fn measure(&mut self, at: Timestamp) {
        let load = BTreeMap::from([
            ("cpu".to_owned(), 900_000_000),
            ("memory".to_owned(), 1 << 56),
        ]);
        let usage = PodUsage {
            at,
            window: SignedDuration::from_secs(15),
            containers: BTreeMap::from([("web".to_owned(), load)]),
        };
        let pods = self.state.pods.iter();
        let pods = pods
            .map(|pod| (key(&pod.metadata), usage.clone()))
            .collect();
        self.state.apply(ObjectChange::Usage(Measured {
            pods,
            ..Measured::default()
        }));
        for round in 0..20 {
            let leases = BTreeMap::from([("board".to_owned(), round.to_string())]);
            let elapsed = Duration::from_secs(5);
            self.state.apply(ObjectChange::Heartbeats(LeaseRound {
                elapsed,
                leases,
                ..LeaseRound::default()
            }));
        }
    }

    /// Adds or replaces an object. Returns whether controllers have decoded it.
    pub fn apply(&mut self, object: &Value, changes: &mut Vec<Change>) -> bool {
        let mut object = object.clone();
        self.revision += 1;
        object.set(["metadata", "resourceVersion"], self.revision.to_string());
        changes.extend(self.apply_metadata(&object, Event::Applied));
        let change = self.state.apply_written(&object);
        let is_decoded = change.is_some();
        changes.extend(change);
        is_decoded
    }

    pub fn remove(&mut self, object: &Value) -> Vec<Change> {
        let field = |pointer| text(object, pointer);
        let key = (
            field("/metadata/namespace").to_owned(),
            field("/metadata/name").to_owned(),
        );
        let mut changes = self.apply_metadata(object, Event::Deleted);
        let (version, kind, uid) = (field("/apiVersion"), field("/kind"), field("/metadata/uid"));
        changes.extend(self.state.apply_deleted(version, kind, &key, uid));
        changes
    }

    fn apply_metadata(&mut self, object: &Value, event: fn(Meta) -> Event<Meta>) -> Vec<Change> {
        let (version, kind) = (text(object, "/apiVersion"), text(object, "/kind"));
        let mut resources = self.resources.iter();
        let Some(resource) =
            resources.find(|found| found.kind == kind && found.api_version == version)
        else {
            return Vec::new();
        };
        let meta = Meta::deserialize(object).expect("metadata that controllers can decode");
        self.state
            .apply(ObjectChange::Meta(resource.clone(), event(meta)))
    }

    /// Reconciles each key that the changes affect, and returns the actions.
    pub fn reconcile(&mut self, changes: Vec<Change>, clock: Timestamp) -> Vec<Action> {
        let mut runner = Runner::new(coracle_controllers::all(Settings {
            certificate_pem: "certificate".to_owned(),
            node_monitor_grace_period: NODE_MONITOR_GRACE_PERIOD,
            queue_metrics: Arc::default(),
            capacity: Arc::new(|| coracle_controllers::Capacity::UNLIMITED),
        }));
        runner.cluster_state = std::mem::take(&mut self.state);
        let runner = &mut Lent(runner, &mut self.state).0;
        let (now, mut actions) = (Instant::now(), Vec::new());
        runner.on_changes(changes, now);
        // A key that asks to be reconciled again at once would never let the queue become idle.
        for _ in 0..100 {
            match runner.next_plan(now + DEBOUNCE_MAX, clock) {
                NextPlan::Execute(_, plan) => actions.extend(plan.actions),
                NextPlan::Yield => {}
                NextPlan::Idle => break,
            }
        }
        actions
    }
}

/// Gives the runner's cluster state back, also after a panic.
struct Lent<'a>(Runner, &'a mut ClusterState);

impl Drop for Lent<'_> {
    fn drop(&mut self) {
        std::mem::swap(&mut self.0.cluster_state, self.1);
    }
}

/// Performs the actions that create objects or fill them in. Refusals are left to the next reconcile.
pub fn execute(server: &Server, action: &Action) {
    let path = |target: &Target, is_named: bool, subresource| {
        let namespace = Some(target.namespace.as_str()).filter(|name| !name.is_empty());
        let name = is_named.then_some(target.name.as_str());
        object_path(
            &target.group,
            &target.version,
            &target.plural,
            namespace,
            name,
            subresource,
        )
    };
    match action {
        Action::Create { target, object } => {
            let _ = server.send("POST", &path(target, false, None), JSON, object);
        }
        Action::SetStatus { target, status, .. } => {
            let patch = json!({"status": status});
            let _ = server.send(
                "PATCH",
                &path(target, true, Some("status")),
                MERGE_PATCH,
                &patch,
            );
        }
        Action::Batch(actions) => actions.iter().for_each(|action| execute(server, action)),
        Action::WithFollowUp { action, .. } => execute(server, action),
        _ => {}
    }
}
