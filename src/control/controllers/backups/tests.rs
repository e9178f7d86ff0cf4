//! Tables of what the controller does with a schedule, its Jobs and its pods.

use super::*;
use crate::cron_job::CronJobs;
use crate::storage::ReplicatedVolumes;
use coracle_backup_jobs::jobs::{Repository, claim_volume, set_variable, variable};
use coracle_backup_jobs::migration::UNMARKED_SCRIPTS;
use coracle_backup_jobs::schedule::CLUSTER;
use coracle_backup_jobs::settings::READ_BACK;
use coracle_object::json_fields::{list, text};
use coracle_records::claim_backup::{BACKUP_INHERITED_FROM, EXIT_DAMAGED, FILLED_VOLUME};
use coracle_records::generation;
use coracle_replication::{ANNOTATION, CopyState, DRIVER};

const EARLY: &str = "2030-01-01T00:00:00Z";
const BACKED_UP: &str = "2030-01-01T03:05:00Z";
const LATE: &str = "2030-01-01T12:00:00Z";
/// The next backup is due.
const NOW: &str = "2030-01-02T03:00:01Z";

/// A replicated claim with copies on the nodes `a` and `b`, and a schedule that is up to date.
struct Site {
    cron_job: Value,
    claim: Value,
    volume: Value,
    nodes: Vec<Value>,
    others: Vec<Value>,
}

fn node(name: &str, ready: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name},
        "status": {"conditions": [{"type": "Ready", "status": ready, "lastTransitionTime": NOW}]}})
}

fn pod(name: &str, node: &str) -> Value {
    let annotations = (name == "backup").then(|| json!({PAUSING_CONTAINER: "save"}));
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "namespace": "n", "annotations": annotations},
        "spec": {"nodeName": node, "volumes": [claim_volume("data", "c", true)]}})
}

impl Site {
    fn new() -> Site {
        let repository = Repository {
            image: "restic".to_owned(),
            directory: None,
        };
        let mut record = Record::new("a", 1 << 30, 2);
        (record.formatted_bytes, record.is_mounted) = (record.bytes, true);
        record.copies.insert("b".to_owned(), CopyState::Current);

        let mut site = Site {
            cron_job: json!({"apiVersion": "batch/v1", "kind": "CronJob",
                "metadata": {"name": "backup-c", "namespace": "n", "uid": "s", "creationTimestamp": EARLY, "annotations": {BACKUP_OF: "c"}},
                "spec": {"schedule": "0 3 * * *", "jobTemplate": {"spec": repository.backup_job("c", &[], 1)}},
                "status": {"lastSuccessfulTime": BACKED_UP}}),
            claim: json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "c", "namespace": "n", "creationTimestamp": EARLY},
                "spec": {"volumeName": "v", "accessModes": ["ReadWriteOnce"]}, "status": {"phase": "Bound"}}),
            volume: json!({"apiVersion": "v1", "kind": "PersistentVolume",
                "metadata": {"name": "v", "creationTimestamp": EARLY, "annotations": {ANNOTATION: json!(record).to_string()}},
                "spec": {"csi": {"driver": DRIVER, "volumeHandle": "v"}, "claimRef": {"namespace": "n", "name": "c"}}}),
            nodes: vec![node("a", "True"), node("b", "True")],
            others: Vec::new(),
        };
        site.settle();
        site
    }

    fn plan(&self, controller: &dyn Controller, key: (&str, &str)) -> Vec<Action> {
        let system = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "kube-system", "uid": "site"}});
        let own = [&system, &self.cron_job, &self.claim, &self.volume];
        let all = own.into_iter().chain(&self.nodes).chain(&self.others);
        let state = ClusterState::of(&all.cloned().collect::<Vec<_>>());
        let key = (key.0.to_owned(), key.1.to_owned());
        controller
            .reconcile(&state, &key, NOW.parse().unwrap())
            .actions
    }

    /// Applies the patches of the CronJob, and returns the names of what is deleted.
    fn settle(&mut self) -> String {
        let mut deleted = String::new();
        for action in self.plan(&BackupSchedules, ("n", "backup-c")) {
            match action {
                Action::Patch { target, patch, .. } if target.kind == "CronJob" => {
                    json_patch::merge(&mut self.cron_job, &patch);
                }
                Action::Delete {
                    target,
                    grace_period_seconds,
                    ..
                } => deleted = format!("{deleted}{} {grace_period_seconds:?}", target.name),
                _ => {}
            }
        }
        deleted
    }

    fn starts_a_job(&self) -> bool {
        let controller = BackupTurns(CronJobs {
            time_zone: jiff::tz::TimeZone::UTC,
        });
        let plan = self.plan(&controller, ("n", "backup-c"));
        plan.iter()
            .any(|action| matches!(action, Action::WithFollowUp { action, .. } if matches!(**action, Action::Create { .. })))
    }

    fn template(&mut self) -> &mut Value {
        self.cron_job.field_mut(["spec", "jobTemplate", "spec"])
    }

    fn annotation(&self, name: &str) -> &str {
        text(&self.cron_job["metadata"]["annotations"][name], "")
    }

    fn origin(&mut self) -> String {
        let mut variables = list(self.template(), "/template/spec/initContainers/0/env").iter();
        let origin = variables.find(|variable| variable["name"] == "VOLUME_ORIGIN");
        text(origin.unwrap(), "/value").to_owned()
    }

    /// Without a code it still runs.
    fn add_job(&mut self, code: Option<i32>) {
        let failed = code.map(|code| json!([{"type": "Failed", "status": "True",
            "message": format!("Container draft for pod n/p failed with exit code {code} matching FailJob rule at index 0")}]));
        let job = json!({"apiVersion": "batch/v1", "kind": "Job",
            "metadata": {"name": "job", "namespace": "n", "creationTimestamp": LATE,
                "ownerReferences": [{"apiVersion": "batch/v1", "kind": "CronJob", "name": "backup-c", "uid": "s", "controller": true}]},
            "spec": self.template(), "status": {"conditions": failed}});
        self.others.push(job);
    }

    fn succeed(&mut self) {
        self.add_job(None);
        self.others.last_mut().unwrap()["status"]["conditions"] =
            json!([{"type": "Complete", "status": "True"}]);
    }

    fn replace_claim(&mut self, filled: Option<&str>) {
        self.claim["metadata"]["creationTimestamp"] = json!(LATE);
        self.claim["metadata"]["annotations"] =
            json!(filled.map(|name| json!({FILLED_VOLUME: name})));
        self.claim["spec"]["volumeName"] = json!("w");
        self.volume["metadata"]["creationTimestamp"] = json!(LATE);
        self.volume["metadata"]["name"] = json!("w");
    }
}

#[test]
fn a_schedule_waits_for_a_volume_that_is_new_or_lost() {
    type Event = fn(&mut Site);
    // The event; why the schedule waits, what its Jobs are told, and whether one starts.
    #[rustfmt::skip]
    let table: [(Event, &str, &str, bool); 12] = [
        (|_| {}, "", "backed-up", true),
        (|site| site.nodes[0] = node("a", "Unknown"), "", "backed-up", true),
        (|site| site.nodes.clear(), "no-volume", "backed-up", false),
        (|site| site.claim["metadata"]["deletionTimestamp"] = json!(NOW), "no-volume", "backed-up", false),
        (|site| site.replace_claim(None), "new-volume", "unknown", true),
        (|site| site.replace_claim(Some("v")), "new-volume", "unknown", true),
        (|site| site.replace_claim(Some("w")), "", "filled", true),
        (|site| site.add_job(Some(20)), "new-volume", "backed-up", true),
        (|site| site.add_job(Some(23)), "forked", "backed-up", true),
        (|site| { site.succeed(); site.cron_job["status"]["lastSuccessfulTime"] = json!("2040-01-01T00:00:00Z"); site.replace_claim(None) },
            "new-volume", "unknown", true),
        (|site| site.add_job(Some(21)), "empty-volume", "backed-up", true),
        (|site| { site.add_job(Some(20)); site.replace_claim(Some("w")) }, "", "filled", true),
    ];
    for (row, (event, wait, origin, starts)) in table.into_iter().enumerate() {
        let mut site = Site::new();
        event(&mut site);
        site.settle();

        assert_eq!(site.annotation(BACKUP_WAITS), wait, "{row}");
        assert_eq!(site.origin(), origin, "{row}");
        assert_eq!(site.starts_a_job(), starts, "{row}");
        assert_eq!(site.plan(&BackupSchedules, ("n", "backup-c")), [], "{row}");
    }
}

#[test]
fn earlier_scripts_are_replaced_before_a_job_starts_and_edited_ones_stay() {
    let mut site = Site::new();
    site.template()["template"]["spec"]["hostname"] = json!("own");
    let current = site.template().clone();
    let steps = ["initContainers/0", "initContainers/1", "containers/0"];
    let set_script = |site: &mut Site, step: &str, script: &str| {
        let pointer = format!("/template/spec/{step}/command/2");
        *site.template().pointer_mut(&pointer).unwrap() = json!(script);
    };

    for (step, script) in steps.into_iter().zip(UNMARKED_SCRIPTS) {
        set_script(&mut site, step, script);
    }
    site.template()["podFailurePolicy"] = Value::Null;
    assert!(!site.starts_a_job());
    site.settle();
    assert_eq!(*site.template(), current);
    assert!(site.starts_a_job());

    set_script(&mut site, steps[1], "restic backup --exclude cache /data");
    let edited = site.template().clone();
    site.settle();
    assert_eq!(*site.template(), edited);
}

#[test]
fn a_rehearsal_makes_no_backup_until_it_is_confirmed() {
    let mut site = Site::new();
    site.add_job(None);
    site.others.insert(
        0,
        json!({"apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": generation::NAME, "namespace": generation::NAMESPACE},
        "data": {generation::ID: "second", generation::UNCONFIRMED: "true"}}),
    );
    assert_eq!(site.settle(), "job None");
    site.others.pop();
    assert_eq!(site.annotation(BACKUP_WAITS), "unconfirmed");
    assert!(!site.starts_a_job());

    site.others[0]["data"][generation::UNCONFIRMED] = json!("false");
    site.settle();
    assert_eq!(variable(site.template(), CLUSTER), Some("site.second"));
    // The run that the restored CronJob seems to have missed is left out.
    assert!(!site.starts_a_job());
    site.cron_job["metadata"]["annotations"][BACKUP_RESUMED] = json!(LATE);
    assert!(site.starts_a_job());
}

#[test]
fn a_backup_on_a_branch_does_not_let_a_rehearsal_go_on() {
    let mut site = Site::new();
    site.others.push(json!({"apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": generation::NAME, "namespace": generation::NAMESPACE},
        "data": {generation::ID: "second", generation::UNCONFIRMED: "true", "mode": "provisional"}}));
    site.settle();
    set_variable(site.template(), "MAY_BRANCH", "yes");
    site.succeed();

    site.settle();
    assert_eq!(site.annotation(BACKUP_WAITS), "unconfirmed");
    assert_eq!(variable(site.template(), "MAY_BRANCH"), None);
}

#[test]
fn a_restored_schedule_runs_only_in_its_own_cluster() {
    for (origin, wait) in [("site", ""), ("site.first", ""), ("other", "inherited")] {
        let mut site = Site::new();
        site.cron_job["status"] = json!({});
        site.cron_job["metadata"]["annotations"][BACKUP_INHERITED_FROM] = json!(origin);
        site.settle();
        assert_eq!(site.annotation(BACKUP_WAITS), wait);
        assert_eq!(site.starts_a_job(), wait.is_empty());
    }
}

#[test]
fn a_backup_on_the_same_disk_is_reported_and_goes_on() {
    let mut site = Site::new();
    let on_card = Repository {
        image: "restic".to_owned(),
        directory: Some("/media/stick".to_owned()),
    };
    on_card.apply(site.template());
    site.replace_claim(None);
    site.settle();
    site.add_job(Some(26));
    site.settle();

    assert_eq!(site.annotation(BACKUP_ON_SAME_DISK), "/media/stick");
    assert_eq!(site.annotation(BACKUP_WAITS), "");
    assert!(site.starts_a_job());
}

#[test]
fn damage_is_remembered_after_its_job_is_gone() {
    let mut site = Site::new();
    site.add_job(Some(EXIT_DAMAGED));
    site.settle();
    site.others.clear();
    site.settle();
    assert_eq!(site.annotation(BACKUP_DAMAGED), "job");
}

#[test]
fn only_a_later_check_of_all_data_ends_the_damage() {
    for (amount, is_later, mark) in [
        ("100%", true, ""),
        ("100%", false, "job"),
        ("99%", true, "job"),
    ] {
        let mut site = Site::new();
        let template = &mut site.cron_job["spec"]["jobTemplate"]["spec"];
        set_variable(template, READ_BACK, amount);
        site.succeed();
        site.cron_job["metadata"]["annotations"][BACKUP_DAMAGED] = json!("job");
        site.settle();
        if is_later {
            site.others.clear();
            site.succeed();
            site.settle();
        }
        assert_eq!(site.annotation(BACKUP_DAMAGED), mark, "{amount} {is_later}");
    }
}

#[test]
fn a_backup_is_never_in_the_way() {
    type Event = fn(&mut Site);
    #[rustfmt::skip]
    let table: [(Event, &str); 6] = [
        (|site| site.others.push(pod("app", "a")), ""),
        (|site| site.others.extend([pod("app", "a"), pod("next", "b")]), ""),
        (|site| site.others.push(pod("app", "b")), "backup None"),
        (|site| site.nodes[0] = node("a", "Unknown"), "backup Some(0)"),
        (|site| site.claim["metadata"]["deletionTimestamp"] = json!(NOW), "job None"),
        (|site| site.replace_claim(Some("w")), "job None"),
    ];
    for (row, (event, deleted)) in table.into_iter().enumerate() {
        let mut site = Site::new();
        site.add_job(None);
        site.others.push(pod("backup", "a"));
        event(&mut site);
        assert_eq!(site.settle(), deleted, "{row}");
        assert!(!site.starts_a_job(), "{row}");
    }
}

#[test]
fn the_next_try_can_start() {
    let mut site = Site::new();
    site.nodes[0] = node("a", "Unknown");
    site.others.extend([pod("app", "a"), pod("backup", "b")]);
    assert_eq!(site.settle(), "");
}

#[test]
fn a_silent_primary_is_replaced_in_spite_of_a_backup() {
    let mut site = Site::new();
    site.nodes[0] = node("a", "Unknown");
    site.others.push(pod("backup", "a"));

    let plan = site.plan(&ReplicatedVolumes, ("", "v"));
    let [Action::Patch { patch, .. }] = plan.as_slice() else {
        panic!("{plan:?}");
    };
    let record = Record::parse(text(&patch["metadata"]["annotations"][ANNOTATION], ""));
    assert_eq!(record.unwrap().primary, "b");
}
