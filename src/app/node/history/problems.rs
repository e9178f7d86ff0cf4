//! Records when each problem begins and ends. The leader does that, and each server that has no leader.
//!
//! It takes every status that this server collects for somebody else, and checks by itself only when there was none.

use crate::Node;
use coracle_api::Api;
use coracle_diagnosis::cluster::{Checks, ClusterStatus};
use coracle_diagnosis::health::{Health, Observer, PROBING, Source};
use coracle_diagnosis::history::recorded_problems;
use coracle_diagnosis::problem::{Code, ObjectName};
use coracle_history::Workload;
use coracle_history::recorder::Recorder;
use coracle_host::ticks;
use coracle_object::json_text;
use coracle_raft::{MembershipControl, Raft, Writer};
use coracle_store::{Key, Store, Stored};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How often the server looks into its own memory for a reason to check.
const TICK: Duration = Duration::from_secs(20);
/// The pause between checks while something changes. It doubles while nothing does.
const PAUSE_MIN: Duration = Duration::from_mins(1);
const PAUSE_MAX: Duration = Duration::from_mins(10);
const NAMESPACES: &str = "namespaces/";
const CHUNK_ROWS: usize = 64;

struct ProblemRecorder {
    recorder: Recorder,
    api: Api,
    store: Store,
    writer: Writer,
    control: MembershipControl,
    last: Mutex<LastCheck>,
}

#[derive(Clone, Copy)]
struct LastCheck {
    time: Instant,
    /// Only a probe of the pod network shows the end of that.
    has_cut_off_pods: bool,
}

impl Source for ProblemRecorder {
    fn observer(&self) -> Option<Observer<'_>> {
        if !self.is_responsible() {
            return None;
        }
        let uids_before = namespace_uids(&self.store);
        Some(Box::new(move |status| self.observe(status, &uids_before)))
    }
}

/// By name. A namespace that cannot be read is left out, so only readers of all namespaces get its problems.
fn namespace_uids(store: &Store) -> BTreeMap<String, String> {
    let entry = |stored: Stored| {
        let field = |pointer| json_text::text(&stored.json, pointer).into_owned();
        (field("/metadata/name"), field("/metadata/uid"))
    };
    let rows = store.scan(NAMESPACES, CHUNK_ROWS);
    rows.map_while(Result::ok).map(entry).collect()
}

impl Node {
    pub(crate) fn record_problems(
        &mut self,
        recorder: &Recorder,
        api: &Api,
        raft: &Raft,
        health: &Arc<Health>,
    ) {
        let problems = Arc::new(ProblemRecorder {
            recorder: recorder.clone(),
            api: api.clone(),
            store: raft.store.clone(),
            writer: raft.writer.clone(),
            control: raft.control(),
            last: Mutex::new(LastCheck {
                time: Instant::now(),
                has_cut_off_pods: false,
            }),
        });
        health.add_source(problems.clone());
        self.run_until_stop("history of problems", problems.run(health.clone()));
    }
}

impl ProblemRecorder {
    fn observe(&self, status: &ClusterStatus, uids_before: &BTreeMap<String, String>) {
        if !self.is_responsible() {
            return;
        }

        let mut problems = status.problems.iter();
        *self.last.lock() = LastCheck {
            time: Instant::now(),
            has_cut_off_pods: problems.any(|problem| problem.code == Code::PodsCannotReachNodes),
        };

        let mut found = recorded_problems(&status.problems);
        for problem in &mut found {
            let object = problem.object.as_ref();
            problem.namespace_uid = object.and_then(|it| self.namespace_uid(it, uids_before));
        }
        let was_checked =
            |object: Option<&Workload>| status.has_checked(object.map(ObjectName::from).as_ref());
        (self.recorder).set_problems(self.recorder.now(), found, &was_checked);
    }

    /// `None` if the problem may be that of another namespace with this name: the namespace was replaced during the check, or
    /// does not have the object.
    fn namespace_uid(
        &self,
        object: &Workload,
        uids_before: &BTreeMap<String, String>,
    ) -> Option<String> {
        let Workload {
            kind,
            namespace,
            name,
        } = object;
        let before = uids_before.get(namespace)?;
        let has_object = self.api.has_object(kind, namespace, name).ok()?;
        let stored = self
            .store
            .get(&Key(format!("{NAMESPACES}{namespace}")))
            .ok()??;
        let is_same = json_text::text(&stored.json, "/metadata/uid") == *before;
        (has_object && is_same).then(|| before.clone())
    }

    fn is_responsible(&self) -> bool {
        self.control.status().leads || !self.writer.has_leader()
    }

    async fn run(self: Arc<Self>, health: Arc<Health>) {
        let (mut known_signs, mut pause, mut probed) = (None, PAUSE_MIN, Instant::now());
        loop {
            ticks::sleep(TICK).await;
            if !self.is_responsible() {
                self.recorder.stop_observing();
                known_signs = None;
                continue;
            }

            let signs = Some(coracle_alerts::signs(
                &self.store,
                &self.writer,
                &self.control,
            ));
            if signs != known_signs {
                (known_signs, pause) = (signs, PAUSE_MIN);
            }
            let last = *self.last.lock();
            // Half a tick makes up for the time that a check takes.
            if last.time.elapsed() + TICK / 2 < pause {
                continue;
            }

            let network = last.has_cut_off_pods || probed.elapsed() + TICK >= PAUSE_MAX;
            if network {
                probed = Instant::now();
            }
            Box::pin(health.status(Checks {
                network,
                is_for_history: true,
                ..PROBING
            }))
            .await;
            pause = PAUSE_MAX.min(pause * 2);
        }
    }
}
