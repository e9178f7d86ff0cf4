//! Sites with good and bad releases, power cuts, lost servers, restores and a board that is sometimes off.
//!
//! Every decision is made by `state`, `choice`, `plan`, `overlap`, `pod_specs` and `judge`. The API, the pods and the
//! follower's loop are models.

mod follower;

use super::{release, withdraw};
use crate::site::Settings;
use crate::site::judge::{Fault, Observation, Pods};
use crate::site::plan::Plan;
use crate::site::state::{Nodes, State};
use coracle_channel::channel::Channel;
use coracle_channel::pod_specs::{add_checksums, name};
use coracle_manifests::manifest::{ObjectId, RELEASE};
use coracle_manifests::objects::ORIGIN;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

const SEEDS: u64 = 10_000;
const SERVERS: [&str; 3] = ["s1", "s2", "s3"];
/// Only the Deployment `till` runs there.
const BOARD: &str = "board";
/// Releases rename this Deployment. It needs the Secret `password`.
const WEB_NAMES: [&str; 2] = ["web", "www"];

/// A run can withhold from the decisions what one of these relies on.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Safeguard {
    StateInSnapshots,
    Takeover,
    SavedObjects,
    Adoption,
    MemoryOfFailures,
    MemoryOfJobs,
    ConfigChecksums,
    RestartCounts,
    FaultsFromBefore,
    StrandedPods,
    SecondTrials,
    Overlap,
    LastStage,
    MakingRoom,
}

#[derive(Debug, PartialEq)]
enum Violation {
    BadReleaseKept,
    NotRestored,
    NeedlessOutage,
    ApplicationRemoved,
    JobRanTwice,
    NeverRests,
    NotOnTarget,
}

/// The content of a snapshot.
#[derive(Clone, Default)]
struct Cluster {
    state: State,
    plan: Plan,
    listed: Vec<ObjectId>,
    objects: BTreeMap<String, Value>,
    /// The configuration that the shop's pods have read at their start.
    loaded_config: Value,
    /// For the checks.
    before_trial: BTreeMap<String, Value>,
    completed_jobs: BTreeSet<String>,
    by_hand: BTreeSet<String>,
}

struct World {
    random: SmallRng,
    without: Option<Safeguard>,
    channel: Channel,
    contents: BTreeMap<u64, Vec<Value>>,
    good: BTreeSet<u64>,
    cluster: Cluster,
    snapshot: Cluster,
    nodes: Nodes,
    now: i64,
    /// The site has no room for both names of the Deployment `web`.
    is_small: bool,
    is_calm: bool,
    was_interrupted: bool,
}

fn object(version: &str, kind: &str, name: &str, spec: Value) -> Value {
    let mut object = json!({"apiVersion": version, "kind": kind, "metadata": {"name": name, "annotations": {ORIGIN: RELEASE}}});
    object[if kind == "ConfigMap" { "data" } else { "spec" }] = spec;
    object
}

fn deployment(name: &str, version: &str) -> Value {
    let pod = json!({"hostname": version, "volumes": [{"configMap": {"name": format!("{name}-config")}}]});
    object(
        "apps/v1",
        "Deployment",
        name,
        json!({"template": {"spec": pod}}),
    )
}

fn printer() -> Value {
    object("v1", "Service", "printer", Value::Null)
}

fn lasting(objects: &BTreeMap<String, Value>) -> impl Iterator<Item = &Value> {
    objects
        .values()
        .filter(|object| object["kind"] != "Job" && object["kind"] != "PersistentVolumeClaim")
}

impl World {
    fn new(seed: u64, without: Option<Safeguard>) -> World {
        let mut random = SmallRng::seed_from_u64(seed);
        let mut cluster = Cluster::default();
        cluster.state.configure("s1", &Settings::default());
        cluster.objects.insert("printer".to_owned(), printer());
        for name in ["shop", "till"].into_iter().filter(|_| random.random()) {
            let mut object = deployment(name, "by hand");
            object["metadata"]["annotations"] = Value::Null;
            cluster.objects.insert(name.to_owned(), object);
            cluster.by_hand.insert(name.to_owned());
        }

        World {
            random,
            without,
            channel: Channel::default(),
            contents: BTreeMap::new(),
            good: BTreeSet::new(),
            snapshot: cluster.clone(),
            cluster,
            nodes: SERVERS
                .into_iter()
                .chain([BOARD])
                .map(|name| (name.to_owned(), true))
                .collect(),
            now: 0,
            is_small: seed.is_multiple_of(3),
            is_calm: false,
            was_interrupted: false,
        }
    }

    fn lacks(&self, safeguard: Safeguard) -> bool {
        self.without == Some(safeguard)
    }

    fn publish(&mut self) {
        let number = self.contents.len() as u64 + 1;
        let defect = [
            "crashes", "restarts", "config", "till", "job", "web", "secret",
        ]
        .get(self.random.random_range(0..15))
        .copied();
        let version = ["1", "2"][self.random.random_range(0..2)];
        let version_of = |part| {
            if defect == Some(part) {
                "crashes"
            } else {
                version
            }
        };

        let mut objects = vec![
            object(
                "v1",
                "ConfigMap",
                "shop-config",
                json!({"mode": version_of("config")}),
            ),
            deployment(
                "shop",
                defect
                    .filter(|defect| ["crashes", "restarts"].contains(defect))
                    .unwrap_or(version),
            ),
            printer(),
        ];
        let web = WEB_NAMES[self.random.random_range(0..2)];
        objects.push(deployment(web, version_of("web")));
        if defect != Some("secret") {
            objects.push(object("v1", "Secret", "password", Value::Null));
        }
        if defect == Some("till") || self.random.random() {
            objects.push(deployment("till", version_of("till")));
        }
        if defect == Some("job") || self.random.random_ratio(1, 3) {
            objects.push(object(
                "batch/v1",
                "Job",
                "migrate",
                json!({"template": {"spec": {"hostname": version_of("job")}}}),
            ));
            objects.push(object("v1", "PersistentVolumeClaim", "data", Value::Null));
        }

        let hidden = usize::from(self.lacks(Safeguard::ConfigChecksums));
        add_checksums(&mut objects[hidden..], b"");
        self.contents.insert(number, objects);
        self.good.extend(defect.is_none().then_some(number));
        self.channel.releases.push(release(number));
    }

    fn disturb(&mut self) {
        match self.random.random_range(0..12) {
            0..=2 if self.contents.len() < 4 => self.publish(),
            3 => self.snapshot = self.cluster.clone(),
            4 => {
                self.cluster = self.snapshot.clone();
                self.was_interrupted = true;
                if self.lacks(Safeguard::StateInSnapshots) {
                    self.cluster.state = State::default();
                }
            }
            5 => {
                let lost = SERVERS[self.random.random_range(0..3)];
                self.nodes
                    .extend(SERVERS.map(|name| (name.to_owned(), name != lost)));
            }
            6 | 7 => *self.nodes.get_mut(BOARD).unwrap() ^= true,
            8 if self.channel.releases.len() > 1 => {
                self.good.remove(&withdraw(&mut self.channel));
            }
            _ => {}
        }
    }

    fn loses_power(&mut self) -> bool {
        self.was_interrupted = !self.is_calm && self.random.random_ratio(1, 12);
        self.was_interrupted
    }

    fn observe(&self, plan: &Plan, round: i64) -> Observation {
        let mut seen = Observation::default();
        seen.absent_nodes.extend(
            self.nodes
                .iter()
                .filter(|(_, is_ready)| !**is_ready)
                .map(|(name, _)| name.clone()),
        );
        // The printer has always been unplugged, and a stranger's pod fails during each trial.
        seen.faults
            .push(Fault::new(name("Service", "", "printer"), String::new()));
        seen.faults
            .extend((round > 0).then(|| Fault::new(name("Pod", "", "stranger"), String::new())));

        for workload in plan
            .baseline
            .objects
            .iter()
            .filter(|object| ["Deployment", "Job"].contains(&&*object.kind))
        {
            let Some(live) = self.cluster.objects.get(&workload.name) else {
                continue;
            };
            let version = &live["spec"]["template"]["spec"]["hostname"];

            let is_web = WEB_NAMES.contains(&workload.name.as_str());
            let exists = |name: &str| self.cluster.objects.contains_key(name);
            let mut pods = Pods::default();
            if workload.name == "till" && !self.nodes[BOARD] {
                pods.stranded = usize::from(!self.lacks(Safeguard::StrandedPods));
            } else if is_web && self.is_small && WEB_NAMES.into_iter().all(exists) {
                pods.unready = 1;
                pods.lacks_room = !self.lacks(Safeguard::MakingRoom);
            } else if version == "crashes"
                || is_web && !exists("password")
                || workload.name == "shop" && self.cluster.loaded_config == "crashes"
            {
                pods.unready = 1;
                pods.has_failed = true;
            } else {
                pods.new = 1;
            }
            if version == "restarts" && !self.lacks(Safeguard::RestartCounts) {
                pods.restarts.insert(String::new(), round / 2);
            }

            let is_final = workload.kind == "Job";
            seen.faults.extend((pods.new == 0).then(|| Fault {
                is_final,
                ..Fault::new(workload.clone(), String::new())
            }));
            seen.workloads.insert(workload.clone(), pods);
        }
        seen
    }

    fn run(mut self) -> Result<(), Violation> {
        self.publish();
        for _ in 0..16 {
            self.disturb();
            self.step()?;
        }

        // The board returns. A lost server does not.
        self.is_calm = true;
        self.nodes.insert(BOARD.to_owned(), true);
        for _ in 0..40 {
            self.now += 86_400;
            if !self.step()? {
                let running = self
                    .cluster
                    .state
                    .running
                    .map(|running| running.release.number);
                let target = self.channel.releases.last().unwrap().number;
                let is_right = running == Some(target) || !self.good.contains(&target);
                return is_right.then_some(()).ok_or(Violation::NotOnTarget);
            }
        }
        Err(Violation::NeverRests)
    }
}

#[test]
fn each_site_ends_on_its_target_if_that_is_good_and_loses_nothing() {
    for seed in 0..SEEDS {
        assert_eq!(World::new(seed, None).run(), Ok(()), "seed {seed}");
    }
}

#[test]
fn each_safeguard_is_needed() {
    for (safeguard, violation) in [
        (Safeguard::StateInSnapshots, Violation::ApplicationRemoved),
        (Safeguard::Takeover, Violation::NotOnTarget),
        (Safeguard::SavedObjects, Violation::NotRestored),
        (Safeguard::Adoption, Violation::ApplicationRemoved),
        (Safeguard::MemoryOfFailures, Violation::NeverRests),
        (Safeguard::MemoryOfJobs, Violation::JobRanTwice),
        (Safeguard::ConfigChecksums, Violation::BadReleaseKept),
        (Safeguard::RestartCounts, Violation::BadReleaseKept),
        (Safeguard::FaultsFromBefore, Violation::NotOnTarget),
        (Safeguard::StrandedPods, Violation::NotOnTarget),
        (Safeguard::Overlap, Violation::NeedlessOutage),
        (Safeguard::LastStage, Violation::BadReleaseKept),
        (Safeguard::MakingRoom, Violation::NotOnTarget),
        (Safeguard::SecondTrials, Violation::NotOnTarget),
    ] {
        let expected = Err(violation);
        assert!(
            (0..SEEDS).any(|seed| World::new(seed, Some(safeguard)).run() == expected),
            "{safeguard:?}"
        );
    }
}
