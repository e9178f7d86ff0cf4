//! Whole turns, against a cluster that obeys each action at once.

use crate::facts::{Facts, NodeFacts, Owner, PodFacts};
use crate::orders::conflicts;
use crate::plan::{Plan, StayReason};
use crate::turns::{self, Action, Observation, PHASE_TIMEOUT, SETTLE_TIME};
use coracle_diagnosis::host_step::Failure;
use coracle_records::maintenance::Phase::{
    self, Cancelled, Done, Draining, Failed, Needed, Rebooting, Recovering, Safe, Waiting,
};
use coracle_records::maintenance::Purpose::{self, Reboot, SwitchOff};
use coracle_records::maintenance::{Loss, Maintenance, REBOOT_TIMEOUT, Subject, Turn};
use coracle_replication::{CopyState, Record};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

fn pod(name: &str, node: &str, change: &Value) -> PodFacts {
    let mut pod = json!({
        "metadata": {"name": name, "uid": name, "namespace": "n", "ownerReferences": [{"kind": "StatefulSet", "name": "web", "controller": true}]},
        "spec": {"nodeName": node, "restartPolicy": "Always"},
        "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]},
    });
    for (pointer, value) in change.as_object().into_iter().flatten() {
        let (part, field) = pointer.split_once('.').unwrap();
        pod[part][field] = value.clone();
    }
    pod.into()
}

fn refusal() -> Failure {
    Failure {
        sentence: "dpkg runs.".to_owned(),
        is_refusal: true,
    }
}

#[derive(Default)]
struct Site {
    record: Maintenance,
    facts: Facts,
    elapsed: Duration,
    host_refusal: Option<Failure>,
    failure: Option<Failure>,
    replicas: BTreeMap<Subject, usize>,
    refuses_pods: bool,
    evicted: Vec<String>,
    rebooted: BTreeSet<String>,
}

impl Site {
    /// The first server leads.
    fn new(servers: &str, agents: &str) -> Site {
        let mut site = Site::default();
        for (index, name) in servers.split_whitespace().enumerate() {
            let role = if index == 0 { "leader" } else { "voter" };
            let member = json!({"name": name, "role": role, "connected": true});
            site.facts
                .members
                .push(serde_json::from_value(member).unwrap());
        }
        for name in servers.split_whitespace().chain(agents.split_whitespace()) {
            let node = NodeFacts {
                is_ready: true,
                ..NodeFacts::default()
            };
            site.facts.nodes.insert(name.to_owned(), node);
        }
        site
    }

    fn node(&mut self, name: &str) -> &mut NodeFacts {
        self.facts.nodes.get_mut(name).unwrap()
    }

    fn connect(&mut self, name: &str, is_connected: bool) {
        let mut members = self.facts.members.iter_mut();
        members
            .find(|member| member.name == name)
            .unwrap()
            .connected = is_connected;
    }

    fn add_volume(&mut self, second_copy: CopyState) {
        let mut volume = Record::new("b", 16 << 20, 2);
        volume.formatted_bytes = volume.bytes;
        volume.copies.insert("c".to_owned(), second_copy);
        let claim = Subject {
            kind: "PersistentVolumeClaim".into(),
            namespace: "n".into(),
            name: "data".into(),
        };
        self.facts.volumes = vec![(claim, volume)];
    }

    fn order(&mut self, purpose: Purpose, nodes: &str) {
        for node in nodes.split(' ') {
            self.record
                .turns
                .insert(node.to_owned(), Turn::new(purpose, BTreeSet::new(), 0));
        }
    }

    /// Runs rounds until nothing changes any more. Returns the phases in the order of the nodes' names.
    fn settle(&mut self) -> Vec<Phase> {
        for _ in 0..10 {
            self.round();
        }
        self.record.turns.values().map(|turn| turn.phase).collect()
    }

    /// One round, as if each phase had lasted this long.
    fn pass(&mut self, time: Duration) -> Vec<Phase> {
        self.elapsed = time;
        self.round();
        self.elapsed = Duration::ZERO;
        self.settle()
    }

    fn round(&mut self) {
        let observe = |(node, turn): (&String, &Turn)| {
            let bare = self
                .facts
                .pods_on(node)
                .filter(|pod| pod.owner == Owner::None);
            let reasons = bare.map(|pod| (pod.uid.clone(), StayReason::NoController));
            let seen = Observation {
                elapsed: self.elapsed,
                plan: Some(Plan::of(&self.facts, node, turn.purpose, reasons.collect())),
                host: Some(self.host_refusal.clone().map_or(Ok(()), Err)),
                failure: self.failure.clone(),
                replicas: self.replicas.clone(),
            };
            (node.clone(), seen)
        };
        let observations = self.record.turns.iter().map(observe).collect();

        for (node, action) in turns::advance(&mut self.record, &self.facts, &observations, 0) {
            match action {
                Action::SetCordon(is_cordoned) => self.node(&node).is_cordoned = is_cordoned,
                Action::SetRebootsUntil(time) => self.node(&node).reboots_until = time,
                Action::Reboot { .. } => {
                    assert!(self.node(&node).reboots_until.is_some());
                    self.rebooted.insert(node);
                }
                Action::Evict { name, .. } => {
                    self.facts.pods.retain(|pod| pod.name != name);
                    let successor = pod(
                        &format!("new-{name}"),
                        "a",
                        &json!({"status.conditions": []}),
                    );
                    self.facts
                        .pods
                        .extend((!self.refuses_pods).then_some(successor));
                    self.evicted.push(name);
                }
            }
        }
    }

    fn start_pods(&mut self) {
        for pod in &mut self.facts.pods {
            pod.is_working = true;
        }
    }

    fn boot(&mut self, node: &str) -> Vec<Phase> {
        assert_eq!(std::mem::take(&mut self.rebooted), [node.to_owned()].into());
        self.node(node).boot_id.push('+');
        self.settle()
    }

    fn message(&self, node: &str) -> &str {
        &self.record.turns[node].message
    }
}

#[test]
fn a_workloads_pods_move_one_after_the_other() {
    let mut site = Site::new("a b c", "");
    site.facts.pods = vec![pod("x", "b", &json!({})), pod("y", "b", &json!({}))];
    site.order(SwitchOff, "b");

    for evicted in [&["x"][..], &["x", "y"]] {
        assert_eq!(site.settle(), [Draining]);
        assert_eq!(site.evicted, evicted);
        site.start_pods();
    }
    assert_eq!(site.settle(), [Safe]);
}

#[test]
fn safe_is_withdrawn_and_never_given_to_two_of_three() {
    let mut site = Site::new("a b c", "");
    site.order(SwitchOff, "b c");
    assert_eq!(site.settle(), [Safe, Needed]);

    site.connect("c", false);
    assert_eq!(site.settle()[0], Needed);
    assert!(
        site.message("b").contains("quorum"),
        "{}",
        site.message("b")
    );

    let mut alone = Site::new("a", "");
    alone.order(SwitchOff, "a");
    assert_eq!(alone.settle(), [Needed]);
}

#[test]
fn the_last_current_copy_keeps_its_node() {
    let mut site = Site::new("a", "b c");
    site.add_volume(CopyState::Stale(1));
    site.order(SwitchOff, "b");
    assert_eq!(site.settle(), [Draining]);

    site.add_volume(CopyState::Current);
    assert_eq!(site.settle(), [Safe]);

    site.node("c").is_ready = false;
    assert_eq!(site.settle(), [Needed]);
    assert!(site.message("b").contains("only current copy"));
}

#[test]
fn an_uncordon_ends_the_drain_and_the_owners_cordon_stays() {
    let mut site = Site::new("a", "b c");
    site.facts.pods = vec![pod("x", "b", &json!({})), pod("y", "b", &json!({}))];
    site.node("c").is_cordoned = true;
    site.order(SwitchOff, "b c");
    assert_eq!(site.settle(), [Draining, Safe]);

    site.node("b").is_cordoned = false;
    site.start_pods();
    turns::cancel(&mut site.record, "c", 0);
    assert_eq!(site.settle(), [Cancelled, Done]);
    assert_eq!(site.evicted, ["x"]);
    assert!(!site.node("b").is_cordoned && site.node("c").is_cordoned);
}

#[test]
fn a_turn_ends_with_a_new_boot_working_pods_and_current_copies() {
    let mut site = Site::new("a c", "b");
    site.facts.pods = vec![pod("bare", "c", &json!({"metadata.ownerReferences": []}))];
    site.add_volume(CopyState::Current);
    site.order(Reboot, "a b c");
    assert_eq!(site.settle(), [Waiting, Waiting, Rebooting]);

    site.facts.pods[0].is_working = false;
    site.add_volume(CopyState::Stale(1));
    assert_eq!(site.boot("c"), [Waiting, Waiting, Recovering]);
    assert!(!site.node("c").is_cordoned && site.node("c").reboots_until.is_none());
    assert_eq!(site.pass(SETTLE_TIME)[2], Recovering);
    site.start_pods();
    assert_eq!(site.pass(SETTLE_TIME)[2], Recovering);
    site.add_volume(CopyState::Current);
    assert_eq!(site.pass(SETTLE_TIME), [Rebooting, Waiting, Done]);

    site.boot("a");
    site.pass(SETTLE_TIME);
    site.boot("b");
    assert_eq!(site.pass(SETTLE_TIME), [Done; 3]);
    assert!(site.evicted.is_empty() && !site.record.turns.values().any(Turn::is_open));
}

#[test]
fn the_first_board_that_stays_away_stops_the_rest() {
    let mut site = Site::new("a b c", "");
    site.order(Reboot, "a b c");
    site.settle();
    site.node("b").is_ready = false;

    assert_eq!(site.pass(REBOOT_TIMEOUT), [Cancelled, Failed, Cancelled]);
    assert_eq!(site.rebooted, ["b".to_owned()].into());
    assert!(!site.node("b").is_cordoned);
}

#[test]
fn no_reboot_begins_without_a_spare_server_or_while_the_host_refuses() {
    let mut site = Site::new("a b c", "");
    site.connect("c", false);
    site.host_refusal = Some(refusal());
    site.order(Reboot, "b");
    assert_eq!(site.settle(), [Waiting]);

    site.connect("c", true);
    assert_eq!(site.settle(), [Draining]);
    assert_eq!(site.pass(PHASE_TIMEOUT), [Failed]);
    assert!(site.rebooted.is_empty() && site.message("b").ends_with("dpkg runs."));
}

#[test]
fn a_cancellation_lets_only_the_begun_reboot_finish() {
    let mut site = Site::new("a b c", "");
    site.order(Reboot, "a b c");
    site.settle();
    let other = ["a".to_owned()].into();
    assert!(!conflicts(&site.record, Reboot, &other).is_empty());

    turns::cancel(&mut site.record, "b", 0);
    site.boot("b");
    assert_eq!(site.pass(SETTLE_TIME), [Cancelled, Done, Cancelled]);
    assert!(conflicts(&site.record, Reboot, &other).is_empty());
}

#[test]
fn a_loss_that_nobody_has_accepted_stops_the_turn() {
    let mut site = Site::new("a", "b");
    let scratch = json!({"spec.volumes": [{"name": "v", "emptyDir": {}}]});
    site.facts.pods = vec![pod("x", "b", &scratch)];
    site.order(SwitchOff, "b");
    assert_eq!(site.settle(), [Failed]);
    assert!(site.evicted.is_empty() && !site.node("b").is_cordoned);

    site.order(SwitchOff, "b");
    let loss = Loss::Files(site.facts.pods[0].workload.clone());
    site.record
        .turns
        .get_mut("b")
        .unwrap()
        .accepted
        .insert(loss);
    site.settle();
    assert_eq!(site.evicted, ["x"]);
}

#[test]
fn a_pod_without_a_controller_outlasts_only_a_reboot() {
    for (purpose, policy, is_lost) in [
        (Reboot, "Always", false),
        (Reboot, "Never", true),
        (SwitchOff, "Always", true),
    ] {
        let change = json!({"metadata.ownerReferences": [], "spec.restartPolicy": policy});
        let facts = Facts {
            pods: vec![pod("x", "a", &change)],
            ..Facts::default()
        };
        let plan = Plan::of(
            &facts,
            "a",
            purpose,
            [("x".to_owned(), StayReason::NoController)].into(),
        );
        assert_eq!(!plan.losses.is_empty(), is_lost, "{purpose:?} {policy}");
    }
}

#[test]
fn a_workload_without_successors_keeps_its_other_pod_unless_it_is_scaled_down() {
    let mut site = Site::new("a", "b");
    site.facts.pods = vec![pod("x", "b", &json!({})), pod("y", "b", &json!({}))];
    site.refuses_pods = true;
    site.order(SwitchOff, "b");
    assert_eq!(site.settle(), [Draining]);
    assert_eq!(site.evicted, ["x"]);

    site.replicas.insert(site.facts.pods[0].workload.clone(), 0);
    assert_eq!(site.settle(), [Safe]);
}

#[test]
fn a_withdrawal_makes_no_other_server_safe() {
    let mut site = Site::new("a b c", "");
    site.order(SwitchOff, "b");
    site.settle();
    site.order(SwitchOff, "a");
    site.connect("c", false);
    assert_eq!(site.settle(), [Needed, Needed]);

    site.connect("c", true);
    assert_eq!(site.settle(), [Needed, Safe]);
}

#[test]
fn an_upgrade_or_an_unreadable_volume_withdraws_safe() {
    let mut site = Site::new("a b c", "");
    site.order(SwitchOff, "b");
    site.facts.upgrading = Some("c".to_owned());
    assert_eq!(site.settle(), [Needed]);

    site.facts.upgrading = None;
    assert_eq!(site.settle(), [Safe]);
    site.facts
        .unreadable
        .push(pod("x", "b", &json!({})).workload);
    assert_eq!(site.settle(), [Needed]);
}

#[test]
fn a_reboot_that_the_host_refuses_is_not_tried_again() {
    let mut site = Site::new("a", "b");
    site.order(Reboot, "a b");
    site.settle();
    site.failure = Some(refusal());
    assert_eq!(site.settle(), [Failed, Cancelled]);
    assert!(site.node("a").reboots_until.is_none());
}

#[test]
fn a_copy_that_was_behind_at_the_reboot_counts_too() {
    let mut site = Site::new("a", "b c");
    site.add_volume(CopyState::Stale(1));
    site.order(Reboot, "c");
    site.settle();
    assert_eq!(site.record.turns["c"].claims.len(), 1);

    site.boot("c");
    assert_eq!(site.pass(SETTLE_TIME), [Recovering]);
    site.add_volume(CopyState::Current);
    assert_eq!(site.pass(SETTLE_TIME), [Done]);
}

#[test]
fn an_unreadable_cluster_is_not_safe_and_uses_up_the_time_of_a_reboot() {
    let mut site = Site::new("a b c", "");
    site.order(SwitchOff, "b");
    assert_eq!(site.settle(), [Safe]);
    turns::interrupt(&mut site.record, "b", "no members", Duration::ZERO, 0);
    let turn = &site.record.turns["b"];
    assert_eq!(turn.phase, Needed);
    assert!(turn.message.ends_with("no members"), "{}", turn.message);
    assert_eq!(site.settle(), [Safe]);

    let mut site = Site::new("a b c", "");
    site.order(Reboot, "b c");
    assert_eq!(site.settle(), [Rebooting, Waiting]);
    turns::interrupt(&mut site.record, "b", "no members", REBOOT_TIMEOUT, 0);
    assert_eq!(site.settle(), [Failed, Cancelled]);
}
