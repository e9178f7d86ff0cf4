//! The cluster's schedules and their turns, with all controllers of backups at work on a list of objects.

use super::*;
use crate::cron_job::CronJobs;
use coracle_backup_jobs::jobs::{Repository, variable};
use coracle_backup_jobs::settings::cron_job;
use coracle_object::json_fields::{Fields, text};
use coracle_object::storage::{CLAIM_NAMESPACE, CLAIM_NAMESPACE_FEATURE};
use coracle_records::backup_coverage::{BACKUP, BACKUP_IGNORES, BACKUP_SCHEDULE};
use coracle_records::backup_run::{Outcome, RunState};
use coracle_records::backup_settings::Settings;
use coracle_records::claim_backup::{NODE_FEATURE, cluster_schedule_name};
use coracle_records::cluster_backup::{ACCESS, NAME, NAMESPACE, ORDER, Order};
use coracle_records::replacement;
use k8s_openapi::ByteString;

const EARLY: &str = "2030-01-01T10:00:00Z";
const ORDERED: &str = "2030-01-01T12:00:00Z";
const ROUNDS_MAX: usize = 1000;

struct World {
    objects: Vec<Value>,
    now: Timestamp,
    revision: u64,
    /// The API refuses this schedule's Jobs.
    refused: Option<String>,
}

fn name(claim: &str) -> String {
    cluster_schedule_name("n", claim)
}

impl World {
    /// Each claim is on the node that its first letter names.
    fn new(claims: &[&str]) -> World {
        let mut world = World {
            objects: Vec::new(),
            now: EARLY.parse().unwrap(),
            revision: 0,
            refused: None,
        };
        for namespace in [NAMESPACE, "n"] {
            world.add("Namespace", json!({"metadata": {"name": namespace}}));
        }
        let authority = json!({"name": crate::root_ca::NAME, "namespace": NAMESPACE});
        world.add(
            "ConfigMap",
            json!({"metadata": authority, "data": {"ca.crt": "old"}}),
        );
        for node in ["a", "b"] {
            let status = json!({"declaredFeatures": [NODE_FEATURE, CLAIM_NAMESPACE_FEATURE], "conditions": [{"type": "Ready", "status": "True"}]});
            world.add(
                "Node",
                json!({"metadata": {"name": node}, "status": status}),
            );
        }
        for claim in claims {
            world.add_claim(claim);
        }

        world.now = ORDERED.parse().unwrap();
        for kind in ["ConfigMap", "Secret"] {
            world.add(
                kind,
                json!({"metadata": {"name": NAME, "namespace": NAMESPACE}}),
            );
        }
        world.set_place("rest:http://user:one@server");
        world.order(1);
        world
    }

    fn add(&mut self, kind: &str, mut object: Value) {
        self.revision += 1;
        object["kind"] = json!(kind);
        object["apiVersion"] = json!(if kind.ends_with("Job") {
            "batch/v1"
        } else {
            "v1"
        });
        let metadata = &mut object["metadata"];
        if let Some(prefix) = metadata["generateName"].as_str() {
            metadata["name"] = json!(format!("{prefix}x{}", self.revision));
        }
        metadata["uid"] = json!(format!("uid{}", self.revision));
        metadata["resourceVersion"] = json!(self.revision.to_string());
        metadata["creationTimestamp"] = json!(self.now);
        self.objects.push(object);
    }

    fn add_claim(&mut self, claim: &str) {
        let hosts =
            json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [claim.get(..1)]});
        let spec = json!({"nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [hosts]}]}}});
        self.add(
            "PersistentVolume",
            json!({"metadata": {"name": claim}, "spec": spec}),
        );
        self.add("PersistentVolumeClaim", json!({"metadata": {"name": claim, "namespace": "n"}, "spec": {"volumeName": claim}, "status": {"phase": "Bound"}}));
    }

    fn find(&self, kind: &str, name: &str) -> Option<&Value> {
        let mut objects = self.objects.iter();
        objects.find(|one| one["kind"] == kind && one["metadata"]["name"] == name)
    }

    fn patch(&mut self, kind: &str, name: &str, patch: &Value) {
        self.revision += 1;
        let mut objects = self.objects.iter_mut();
        let found = objects.find(|one| one["kind"] == kind && one["metadata"]["name"] == name);
        let object = found.unwrap();
        json_patch::merge(object, patch);
        object["metadata"]["resourceVersion"] = json!(self.revision.to_string());
    }

    fn annotate(&mut self, kind: &str, name: &str, annotations: &Value) {
        self.patch(
            kind,
            name,
            &json!({"metadata": {"annotations": annotations}}),
        );
        self.settle();
    }

    fn remove(&mut self, kind: &str, name: &str) {
        let uid = self.find(kind, name).unwrap()["metadata"]["uid"].clone();
        self.objects.retain(|one| {
            one["metadata"]["uid"] != uid && one["metadata"]["ownerReferences"][0]["uid"] != uid
        });
    }

    fn order(&mut self, run: u64) {
        let order = Order {
            place: String::new(),
            image: "restic".to_owned(),
            settings: Settings::default(),
            run,
            since: ORDERED.parse().unwrap(),
        };
        let data = json!({"data": {ORDER: json!(order).to_string()}});
        self.patch("ConfigMap", NAME, &data);
    }

    fn set_place(&mut self, repository: &str) {
        let access = json!({"repository": repository, "key": vec![0; 32], "variables": {}});
        let data = json!({"data": {ACCESS: ByteString(access.to_string().into_bytes())}});
        self.patch("Secret", NAME, &data);
    }

    fn apply(&mut self, action: Action) {
        match action {
            Action::Create { target, mut object } => {
                object["metadata"]["namespace"] = json!(target.namespace);
                self.add(&target.kind, object);
            }
            Action::Patch { target, patch, .. } => self.patch(&target.kind, &target.name, &patch),
            Action::SetStatus { target, status, .. } => {
                self.patch(&target.kind, &target.name, &json!({"status": null}));
                self.patch(&target.kind, &target.name, &json!({"status": status}));
            }
            Action::Delete { target, .. } => self.remove(&target.kind, &target.name),
            Action::WithFollowUp {
                action, on_failure, ..
            } => {
                let is_refused = matches!(&*action, Action::Create { object, .. }
                    if object["metadata"]["ownerReferences"][0]["name"].as_str() == self.refused.as_deref());
                for next in if is_refused {
                    on_failure
                } else {
                    vec![*action]
                } {
                    self.apply(next);
                }
            }
            _ => {}
        }
    }

    fn next_actions(&self) -> Option<Vec<Action>> {
        let cron_jobs = || CronJobs {
            time_zone: jiff::tz::TimeZone::UTC,
        };
        let state = ClusterState::of(&self.objects);
        let schedules = || state.cron_jobs.iter().map(|one| key(&one.metadata));
        let volumes = state.volumes.iter();
        let claims = volumes.map(|volume| ("n".to_owned(), key(&volume.metadata).1));

        // The turns come first, so that they have to wait for the others by themselves.
        let mut plans =
            std::iter::once(BackupTurns(cron_jobs()).reconcile(&state, &Key::default(), self.now))
                .chain(claims.map(|key| ClusterSchedules.reconcile(&state, &key, self.now)))
                .chain(schedules().map(|key| BackupSchedules.reconcile(&state, &key, self.now)))
                .chain(schedules().map(|key| cron_jobs().reconcile(&state, &key, self.now)))
                .map(|plan| plan.actions);
        plans.find(|actions| !actions.is_empty())
    }

    /// Runs the controllers until they write nothing.
    fn settle(&mut self) {
        for _ in 0..ROUNDS_MAX {
            let Some(actions) = self.next_actions() else {
                return;
            };
            for action in actions {
                self.apply(action);
            }
        }
        panic!("they never rest: {:?}", self.next_actions());
    }

    fn wait(&mut self, minutes: i64) {
        self.now = crate::clock::after(self.now, minutes * 60);
        self.settle();
    }

    fn active_jobs(&self) -> impl Iterator<Item = &Value> {
        let jobs = self.objects.iter().filter(|one| one["kind"] == "Job");
        jobs.filter(|job| job["status"]["conditions"].is_null())
    }

    /// The claims whose backups run.
    fn running(&mut self) -> String {
        self.settle();
        let mut claims: Vec<&str> = self.active_jobs().map(claim_of).collect();
        claims.sort_unstable();
        claims.join(" ")
    }

    fn job(&self, claim: &str) -> Value {
        let job = self.active_jobs().find(|job| claim_of(job) == claim);
        job.unwrap().clone()
    }

    fn end(&mut self, claim: &str, end: &str) {
        self.now = crate::clock::after(self.now, 1);
        let conditions = json!([{"type": end, "status": "True", "lastTransitionTime": self.now}]);
        let completed = (end == "Complete").then_some(self.now);
        let status = json!({"status": {"conditions": conditions, "completionTime": completed}});
        self.patch("Job", text(&self.job(claim), "/metadata/name"), &status);
        self.settle();
    }

    fn start_pod(&mut self, claim: &str) {
        let job = &self.job(claim)["metadata"];
        let owner = json!({"apiVersion": "batch/v1", "kind": "Job", "name": job["name"], "uid": job["uid"], "controller": true});
        self.add("Pod", json!({"metadata": {"name": job["name"], "namespace": NAMESPACE, "ownerReferences": [owner]}, "status": {"phase": "Running"}}));
    }

    fn schedule(&self, claim: &str) -> &Value {
        self.find("CronJob", &name(claim)).unwrap_or(&Value::Null)
    }

    fn may_create(&self, claim: &str) -> bool {
        let spec = self.schedule(claim).field(["spec", "jobTemplate", "spec"]);
        variable(spec, "MAY_CREATE").is_some()
    }

    fn state(&self, claim: &str, run: u64) -> RunState {
        RunState::of(
            &serde_json::from_value(self.schedule(claim).clone()).unwrap(),
            run,
        )
    }
}

fn claim_of(job: &Value) -> &str {
    let volumes = job["spec"]["template"]["spec"]["volumes"]
        .as_array()
        .unwrap();
    text(volumes.last().unwrap(), "/persistentVolumeClaim/claimName")
}

#[test]
fn each_node_runs_one_backup_and_no_run_is_lost() {
    let mut world = World::new(&["a1", "a2", "b1"]);
    assert_eq!(world.running(), "a1 b1");
    let pod = &world.job("a1")["spec"]["template"];
    assert_eq!(pod["metadata"]["annotations"][CLAIM_NAMESPACE], "n");
    assert_eq!(
        pod["spec"]["containers"][0]["envFrom"][0]["secretRef"]["name"],
        name("a1")
    );
    assert_eq!(world.state("a2", 1), RunState::Queued);

    world.end("a1", "Complete");
    world.end("a2", "Failed");
    world.end("b1", "Complete");
    assert_eq!(world.state("a1", 1), RunState::Reached(Outcome::Succeeded));
    assert_eq!(world.state("a2", 1), RunState::Reached(Outcome::Failed));
    assert!(!world.may_create("a1") && world.may_create("a2"));
    world.wait(60);
    assert_eq!(world.running(), "");

    // At night, the schedule that is due longest comes first.
    world.annotate(
        "PersistentVolumeClaim",
        "a2",
        &json!({BACKUP_SCHEDULE: "0 2 * * *"}),
    );
    world.wait(15 * 60);
    for (running, next) in [("a2 b1", "a2"), ("a1 b1", "a1"), ("b1", "b1")] {
        assert_eq!(world.running(), running);
        world.end(next, "Complete");
    }
    assert!(world.objects.iter().all(|one| one["kind"] != "Job"));

    world.order(2);
    assert_eq!(world.running(), "a1 b1");
}

#[test]
fn a_new_claim_waits_ten_minutes_or_for_the_next_run() {
    let mut world = World::new(&[]);
    world.wait(1);
    world.add_claim("a1");
    world.settle();
    world.wait(9);
    assert_eq!(world.running(), "");
    world.wait(1);
    assert_eq!(world.running(), "a1");
    world.end("a1", "Failed");

    world.add_claim("b1");
    assert_eq!(world.running(), "");
    world.order(2);
    assert_eq!(world.running(), "a1 b1");
}

#[test]
fn no_backup_holds_the_others_up() {
    let mut world = World::new(&["a1", "a2", "a3", "a4", "a5"]);
    world.refused = Some(name("a1"));
    assert_eq!(world.running(), "a2");
    assert_eq!(world.state("a1", 1), RunState::Reached(Outcome::Failed));

    // It gets no pod.
    world.wait(6);
    assert_eq!(world.job("a2")["spec"]["activeDeadlineSeconds"], 1);
    world.end("a2", "Failed");

    for (slow, running) in [("a3", "a3 a4"), ("a4", "a3 a4")] {
        world.start_pod(slow);
        let before = world.running();
        world.wait(100);
        assert_eq!(world.running(), before);
        world.wait(30);
        assert_eq!(world.running(), running);
    }
}

#[test]
fn after_two_failures_each_backup_gets_one_short_try() {
    let mut world = World::new(&["a1", "a2", "a3", "a4", "a5"]);
    world.settle();
    #[rustfmt::skip]
    let table = [("a1", 2, "Failed"), ("a2", 2, "Failed"), ("a3", 0, "Failed"), ("a4", 0, "Complete"), ("a5", 2, "Complete")];
    for (claim, retries, end) in table {
        assert_eq!(world.job(claim)["spec"]["backoffLimit"], retries, "{claim}");
        world.end(claim, end);
    }
}

#[test]
fn a_node_of_an_earlier_release_gets_no_backup() {
    let mut world = World::new(&["a1", "b1"]);
    world.patch(
        "Node",
        "a",
        &json!({"status": {"declaredFeatures": [NODE_FEATURE]}}),
    );
    assert_eq!(world.running(), "b1");
    assert_eq!(world.state("a1", 1), RunState::Held(Wait::OldNode));
}

#[test]
fn a_schedule_goes_only_for_a_clear_reason() {
    type Event = fn(&mut World);
    fn replace(world: &mut World) {
        let metadata = json!({"name": replacement::operation_name("n", "a1"), "namespace": NAMESPACE, "labels": {replacement::LABEL: ""}});
        world.add("ConfigMap", json!({"metadata": metadata}));
        world.remove("PersistentVolumeClaim", "a1");
    }
    fn schedule_itself(world: &mut World) {
        let repository = Repository {
            image: "restic".to_owned(),
            directory: None,
        };
        let mut own = cron_job(&Settings::default(), "a1", &repository);
        own["metadata"]["namespace"] = json!("n");
        world.add("CronJob", own);
    }

    #[rustfmt::skip]
    let table: [(Event, &str); 11] = [
        (|world| world.remove("ConfigMap", NAME), "gone"),
        (|world| world.remove("PersistentVolumeClaim", "a1"), "gone"),
        (|world| world.annotate("Namespace", "n", &json!({BACKUP: "false"})), "gone"),
        (schedule_itself, "gone"),
        (replace, "kept"),
        (|world| world.remove("Secret", NAME), "kept"),
        (|world| world.patch("ConfigMap", NAME, &json!({"data": {ORDER: "{"}})), "kept"),
        (|world| world.remove("Secret", &name("a1")), "kept"),
        (|world| world.set_place("rest:http://user:two@server/"), "kept"),
        (|world| world.set_place("/media/stick"), "new"),
        (|world| world.annotate("Namespace", "n", &json!({BACKUP: "no"})), "kept"),
    ];
    for (row, (event, expected)) in table.into_iter().enumerate() {
        let mut world = World::new(&["a1"]);
        world.settle();
        world.end("a1", "Complete");
        world.wait(1);
        event(&mut world);
        world.settle();

        let found = match (world.find("Secret", &name("a1")), world.may_create("a1")) {
            (None, _) => "gone",
            (Some(_), false) => "kept",
            (Some(_), true) => "new",
        };
        assert_eq!(found, expected, "{row}");
        assert_eq!(world.schedule("a1").is_null(), found == "gone", "{row}");
        assert_eq!(world.running().is_empty(), found != "new", "{row}");
    }
}

#[test]
fn a_schedules_secret_leads_to_the_relay_and_follows_the_authority() {
    let mut world = World::new(&["a1"]);
    world.settle();
    let renewed = json!({"data": {"ca.crt": "new"}});
    world.patch("ConfigMap", crate::root_ca::NAME, &renewed);
    world.settle();

    let data = &world.find("Secret", &name("a1")).unwrap()["data"];
    let location = "rest:https://kubernetes.default.svc/coracle-backup/coracle-backup/n/a1/";
    for (name, value) in [("RESTIC_REPOSITORY", location), ("CERTIFICATES", "new")] {
        assert_eq!(data[name], json!(ByteString(value.into())));
    }
}

#[test]
fn an_unreadable_schedule_is_named_and_left_out() {
    let mut world = World::new(&["a1"]);
    for (value, times) in [
        ("nightly", "0 3 * * *"),
        ("0 4 * * *", "0 4 * * *"),
        ("0 3 31 2 *", "0 3 * * *"),
        ("TZ=UTC 0 4 * * *", "0 3 * * *"),
    ] {
        world.annotate("Namespace", "n", &json!({BACKUP_SCHEDULE: value}));
        let schedule = world.schedule("a1");
        assert_eq!(schedule["spec"]["schedule"], times);
        let ignored = &schedule["metadata"]["annotations"][BACKUP_IGNORES];
        assert_eq!(ignored.is_null(), value == times, "{value}");
    }
}

#[test]
fn only_the_namespace_chooses_the_host_paths_of_a_backup() {
    use coracle_records::compose::CLAIM;
    use coracle_records::compose_binds::DIRECT_BINDS;
    let binds = |source: &str| {
        let bind = json!({"source": source, "claimPath": "project/a", "isFile": false});
        json!({DIRECT_BINDS: json!({"node": "a", "binds": [bind]}).to_string()})
    };
    let mut world = World::new(&[CLAIM]);

    world.annotate("PersistentVolumeClaim", CLAIM, &binds("/of-an-editor"));
    let schedule = world.schedule(CLAIM).to_string();
    assert!(
        schedule.contains("restic") && !schedule.contains("hostPath"),
        "{schedule}"
    );

    world.annotate("Namespace", "n", &binds("/of-the-project"));
    let schedule = world.schedule(CLAIM).to_string();
    assert!(
        schedule.contains("/of-the-project") && !schedule.contains("/of-an-editor"),
        "{schedule}"
    );
}
