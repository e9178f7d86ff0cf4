//! The nodes' states, and what is wrong with them. Pure.

use super::storage::out_of_service;
use super::{NodeLoad, NodeState};
use crate::cause::Cause;
use crate::problem::{Code, ObjectName, Problem, Severity};
use coracle_node_health::{HostCode, host_problems};
use coracle_object::conditions::condition;
use coracle_object::json_fields::{boolean, list, text};
use coracle_object::time;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

const SERVER_LABEL: &str = "/metadata/labels/node-role.kubernetes.io~1control-plane";
/// Part of a disk in percent above which there is little left; kubelets begin to remove images at 85.
const DISK_FULL_PERCENT: u64 = 90;
/// Processors of most boards slow down at 80 °C to 85 °C.
const HOT_CELSIUS: f64 = 80.0;
/// Used part of a flash device's expected lifetime, in percent.
const WORN_PERCENT: u64 = 90;
const WORN_OUT_PERCENT: u64 = 100;
/// Clocks that were set by hand differ by less.
const CLOCK_SKEW_SECONDS: i64 = 60;

/// A kubelet reports its conditions right after it has registered.
const FIRST_REPORT_SECONDS: i64 = 60;

/// Time for the work on a drained board, such as a new disk or power supply.
const MAINTENANCE_SECONDS: i64 = 3600;

pub const CHECK_THE_BOARD: &str = "check its power, its network and its card, that no other device has its address, and that firewalls let UDP 7443 pass";

/// A code, with the rest of a problem about a node.
type Finding = (Code, Severity, Cause);

pub struct NodeFacts<'a> {
    pub nodes: &'a [Value],
    /// The answer of `/coracle/members`, if the user may read it.
    pub members: Option<&'a Value>,
    pub loads: &'a BTreeMap<String, NodeLoad>,
    /// Unix seconds.
    pub now: i64,
}

fn name(node: &Value) -> &str {
    text(node, "/metadata/name")
}

pub fn is_ready(node: &Value) -> bool {
    text(condition(node, "Ready"), "/status") == "True"
}

/// The nodes, and witnesses, which have no Node object.
pub fn node_states(facts: &NodeFacts<'_>) -> Vec<NodeState> {
    let members = facts
        .members
        .map_or(&[][..], |members| list(members, "/items"));
    let member = |name: &str| members.iter().find(|member| text(member, "/name") == name);
    let state = |name: &str, member: Option<&Value>| {
        let role = member.map_or("", |member| text(member, "/role"));
        NodeState {
            name: name.to_owned(),
            server: matches!(role, "leader" | "voter" | "learner" | "standby"),
            voter: matches!(role, "leader" | "voter"),
            leader: role == "leader",
            witness: member.is_some_and(|member| boolean(member, "/witness")),
            ..NodeState::default()
        }
    };
    // Without a leader nobody corrects the condition of a server that failed.
    let is_absent = |name| member(name).is_some_and(|member| !boolean(member, "/connected"));
    let nodes = facts.nodes.iter().map(|node| NodeState {
        ready: is_ready(node) && !is_absent(name(node)),
        unreachable: is_absent(name(node)),
        // A server that `recover` or a restore has left behind is no member, and still no agent.
        server: node.pointer(SERVER_LABEL).is_some()
            || state(name(node), member(name(node))).server,
        architecture: text(node, "/status/nodeInfo/architecture").to_owned(),
        version: text(node, "/status/nodeInfo/kubeletVersion").to_owned(),
        load: facts.loads.get(name(node)).cloned().unwrap_or_default(),
        ..state(name(node), member(name(node)))
    });
    let known: BTreeSet<&str> = facts.nodes.iter().map(name).collect();
    let witnesses = members
        .iter()
        .filter(|member| boolean(member, "/witness") && !known.contains(text(member, "/name")));
    let witnesses = witnesses.map(|witness| NodeState {
        ready: boolean(witness, "/connected"),
        ..state(text(witness, "/name"), Some(witness))
    });
    nodes.chain(witnesses).collect()
}

pub fn node_problems(facts: &NodeFacts<'_>) -> Vec<Problem> {
    let mut problems = Vec::new();
    for node in facts.nodes {
        let problem = |(code, severity, cause): Finding| {
            Problem::new(
                code,
                severity,
                ObjectName::new("Node", "", name(node)),
                cause,
            )
        };
        for entry in list(node, "/status/conditions") {
            problems.extend(condition_finding(node, entry, facts.now).map(
                |finding| match finding.0 {
                    Code::NodePressure | Code::NodeCondition => {
                        problem(finding).with_subject(text(entry, "/type"))
                    }
                    _ => problem(finding),
                },
            ));
        }
        problems.extend(never_reported(node, facts.now).map(problem));

        let mut add = |finding| problems.push(problem(finding));
        if boolean(node, "/spec/unschedulable") {
            let command = format!("coracle uncordon {}", name(node));
            let cause = Cause::new(format!(
                "node {} takes no new pods: it is cordoned",
                name(node)
            ));
            add((Code::NodeCordoned, Severity::Watch, cause.command(command)));
        }
        let load = facts.loads.get(name(node));
        load.into_iter()
            .flat_map(|load| load_causes(name(node), load))
            .for_each(add);
    }
    problems
}

/// Lowers the absence of a drained node to a warning, for a time. The consequences must be folded into their causes.
pub fn excuse_maintenance(problems: &mut [Problem], nodes: &[Value], now: i64) {
    let is_excused = |node: &&Value| {
        let changed = time::unix_seconds(text(condition(node, "Ready"), "/lastTransitionTime"));
        boolean(node, "/spec/unschedulable")
            && (is_ready(node) || changed.is_some_and(|then| now - then < MAINTENANCE_SECONDS))
    };
    let excused: Vec<ObjectName> = (nodes.iter().filter(is_excused))
        .map(|node| ObjectName::new("Node", "", name(node)))
        .collect();

    for problem in problems {
        let is_absence =
            problem.code == Code::NodeUnreachable || problem.code == Code::NodeNotReady;
        // A drain leaves the pods of DaemonSets.
        let is_drained = problem
            .affected
            .iter()
            .all(|object| object.kind == "DaemonSet");
        if is_absence
            && is_drained
            && excused
                .iter()
                .any(|node| problem.object.as_ref() == Some(node))
        {
            problem.severity = Severity::Watch;
        }
    }
}

/// Members that are connected and have no Node, so that no other check sees them.
pub fn unregistered_problems(facts: &NodeFacts<'_>, uptime_seconds: Option<i64>) -> Vec<Problem> {
    let members = facts
        .members
        .into_iter()
        .flat_map(|members| list(members, "/items"));
    let connected =
        members.filter(|member| boolean(member, "/connected") && !boolean(member, "/witness"));

    let problems = connected.filter_map(|member| {
        let own = text(member, "/name");
        if own.is_empty() || facts.nodes.iter().any(|node| name(node) == own) {
            return None;
        }

        // The answering server has no connection to itself.
        let seconds = member
            .get("connectedSeconds")
            .and_then(Value::as_i64)
            .or(uptime_seconds);
        let cause = Cause::new(format!(
            "node {own} is connected, but has no Node object, so it gets no pods"
        ))
        .mend("read on that node why it does not register, or restart Coracle there")
        .command("sudo journalctl -u coracle -n 50")
        .mend("only if it should leave the cluster, remove it")
        .command(format!("coracle node remove {own}"));
        let problem = Problem::new(
            Code::NodeNotReady,
            Severity::Act,
            ObjectName::new("Node", "", own),
            cause,
        );
        Some(problem.early_if(seconds.is_none_or(|seconds| seconds < FIRST_REPORT_SECONDS)))
    });
    problems.collect()
}

/// What a node says about its host.
pub fn host_problems(node: &str, report: &host_problems::Report) -> Vec<Problem> {
    // A crashing `nft` is the reason for outdated rules.
    let is_explained = |key: &str| {
        host_problems::code_of(key) == HostCode::NetworkRulesOutdated.as_str()
            && report.contains_key(HostCode::NftCrashes.as_str())
    };
    let problems = report
        .iter()
        .filter(|(key, _)| !is_explained(key))
        .map(|(key, problem)| {
            let code = host_problems::code_of(key);
            let cause =
                Cause::new(format!("node {node} {}", problem.predicate)).mend(&problem.remedy);
            let severity = if problem.is_urgent {
                Severity::Act
            } else {
                Severity::Watch
            };
            Problem::reported(code, severity, ObjectName::new("Node", "", node), cause)
                .with_subject(host_problems::subject_of(key))
        });
    problems.collect()
}

fn never_reported(node: &Value, now: i64) -> Option<Finding> {
    let created: jiff::Timestamp = text(node, "/metadata/creationTimestamp").parse().ok()?;
    let has_reported = !text(condition(node, "Ready"), "/type").is_empty();
    if has_reported || now - created.as_second() < FIRST_REPORT_SECONDS {
        return None;
    }

    let cause = Cause::new(format!("node {} has never reported its state", name(node)))
        .mend("start it, or delete the Node if there is no such board");
    Some((Code::NodeNotReady, Severity::Act, cause))
}

fn condition_finding(node: &Value, one: &Value, now: i64) -> Option<Finding> {
    let name = name(node);
    let (kind, status, message) = (
        text(one, "/type"),
        text(one, "/status"),
        text(one, "/message"),
    );
    let cause = |problem: String| Cause::new(problem).said(message);
    Some(match (kind, status) {
        // The node reports the problems of its host itself.
        ("Ready", "True") | ("HostProblem", _) => return None,
        ("Ready", "False") if text(condition(node, "StorageFault"), "/status") == "True" => {
            return None;
        }
        ("StorageFault", "True") => (
            Code::StorageFault,
            Severity::Act,
            out_of_service(name, text(one, "/reason"), message),
        ),
        ("Ready", "False") => {
            let cause = cause(format!("node {name} is not ready")).mend("look at the node's log");
            let log = "sudo journalctl -u coracle -n 50";
            (Code::NodeNotReady, Severity::Act, cause.command(log))
        }
        ("Ready", _) => {
            let since = match crate::pod::pod_facts::last_heard(node) {
                Some(heard) => time::age(heard, now),
                None => format!(
                    "more than {}",
                    time::age(text(one, "/lastTransitionTime"), now)
                ),
            };
            let cause = Cause::new(format!("node {name} has not answered for {since}"));
            (
                Code::NodeUnreachable,
                Severity::Act,
                cause.mend(CHECK_THE_BOARD),
            )
        }
        (_, status) if status != "True" => return None,
        ("MemoryPressure" | "DiskPressure" | "PIDPressure", _) => (
            Code::NodePressure,
            Severity::Act,
            cause(format!(
                "node {name} stops pods, because it runs out of {}",
                resource(kind)
            ))
            .mend("remove what it does not need, or move pods to other nodes"),
        ),
        ("NetworkUnavailable", _) => (
            Code::NodeCondition,
            Severity::Act,
            cause(format!(
                "node {name} reports that its network is unavailable"
            ))
            .mend("check the program that has set the condition NetworkUnavailable")
            .command(format!("coracle describe node {name}")),
        ),
        // The message says what to do.
        ("UnderVoltage", _) => (
            Code::UnderVoltage,
            Severity::Watch,
            cause(format!("node {name} gets too little power")),
        ),
        ("Throttled", _) => (
            Code::Throttled,
            Severity::Watch,
            cause(format!("node {name} runs slower than it could")),
        ),
        // For example of the node problem detector.
        _ => (
            Code::NodeCondition,
            Severity::Watch,
            cause(format!("node {name} reports {kind}"))
                .command(format!("coracle describe node {name}")),
        ),
    })
}

fn resource(pressure: &str) -> &'static str {
    match pressure {
        "MemoryPressure" => "memory",
        "DiskPressure" => "disk space",
        _ => "process IDs",
    }
}

fn load_causes(name: &str, load: &NodeLoad) -> Vec<Finding> {
    let mut found = Vec::new();
    let disk = load.disk_used_bytes.zip(load.disk_bytes);
    if let Some(used) = disk.and_then(|(used, all)| used.saturating_mul(100).checked_div(all))
        && used >= DISK_FULL_PERCENT
    {
        let cause = Cause::new(format!("the disk of {name} is {used} % full"));
        let cause = cause.mend("remove files, or use a larger card");
        found.push((Code::DiskNearlyFull, Severity::Watch, cause));
    }
    if let Some(degrees) = load
        .temperature_celsius
        .filter(|degrees| *degrees >= HOT_CELSIUS)
    {
        let cause = Cause::new(format!("node {name} is hot: {degrees:.0} °C"));
        found.push((
            Code::NodeHot,
            Severity::Watch,
            cause.mend("add a heat sink or a fan, or move it out of the sun"),
        ));
    }
    if let Some(skew) = load
        .clock_skew_seconds
        .filter(|skew| skew.saturating_abs() >= CLOCK_SKEW_SECONDS)
    {
        let size = time::human_duration(skew.saturating_abs());
        let direction = if skew > 0 { "ahead of" } else { "behind" };
        let cause = Cause::new(format!(
            "the clock of node {name} is {size} {direction} the cluster time, which the servers keep"
        ));
        let advice = "its pods and their logs use that clock: run an NTP client on all nodes, or correct the wrong clock with `date -s`";
        found.push((Code::ClockSkew, Severity::Watch, cause.mend(advice)));
    }
    if let Some(worn) = load.card_wear_percent.filter(|worn| *worn >= WORN_PERCENT) {
        let cause = Cause::new(format!(
            "the flash memory of {name} has used {worn} % of its expected lifetime"
        ));
        let severity = if worn >= WORN_OUT_PERCENT {
            Severity::Act
        } else {
            Severity::Watch
        };
        found.push((
            Code::CardWorn,
            severity,
            cause
                .mend("take a snapshot and replace it")
                .command("coracle snapshot save"),
        ));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn judge(node: &Value, load: NodeLoad) -> Vec<(Severity, String)> {
        let loads = BTreeMap::from([("pi".to_owned(), load)]);
        let facts = NodeFacts {
            nodes: std::slice::from_ref(node),
            members: None,
            loads: &loads,
            now: 7200,
        };
        let problems = node_problems(&facts).into_iter();
        problems
            .map(|problem| (problem.severity, problem.title))
            .collect()
    }

    #[test]
    fn conditions_and_figures_become_problems() {
        let node = |conditions: Value| json!({"metadata": {"name": "pi"}, "status": {"conditions": conditions}});
        let ready = node(
            json!([{"type": "Ready", "status": "True"}, {"type": "DiskPressure", "status": "False"}]),
        );
        let condition = |kind: &str, status: &str| {
            node(
                json!([{"type": kind, "status": status, "lastTransitionTime": "1970-01-01T00:00:00Z"}]),
            )
        };
        let load = |disk: u64, degrees: f64, worn: u64| NodeLoad {
            disk_used_bytes: Some(disk),
            disk_bytes: Some(100),
            temperature_celsius: Some(degrees),
            card_wear_percent: Some(worn),
            ..NodeLoad::default()
        };
        for (node, load, expected) in [
            (&ready, load(89, 79.0, 80), None),
            (
                &ready,
                load(90, 0.0, 0),
                Some((Severity::Watch, "The disk of pi is 90 % full.")),
            ),
            (
                &ready,
                load(0, 80.4, 0),
                Some((Severity::Watch, "Node pi is hot: 80 °C.")),
            ),
            (
                &ready,
                load(0, 0.0, 110),
                Some((
                    Severity::Act,
                    "The flash memory of pi has used 110 % of its expected lifetime.",
                )),
            ),
            (
                &condition("Ready", "Unknown"),
                NodeLoad::default(),
                Some((
                    Severity::Act,
                    "Node pi has not answered for more than 120m.",
                )),
            ),
            (
                &condition("NetworkUnavailable", "True"),
                NodeLoad::default(),
                Some((
                    Severity::Act,
                    "Node pi reports that its network is unavailable.",
                )),
            ),
            (
                &json!({"metadata": {"name": "pi", "creationTimestamp": "1970-01-01T01:58:00Z"}}),
                NodeLoad::default(),
                Some((Severity::Act, "Node pi has never reported its state.")),
            ),
            (
                &condition("UnderVoltage", "True"),
                NodeLoad::default(),
                Some((Severity::Watch, "Node pi gets too little power.")),
            ),
        ] {
            let expected = expected.map(|(severity, title)| (severity, title.to_owned()));
            assert_eq!(judge(node, load), Vec::from_iter(expected));
        }
    }

    #[test]
    fn a_drained_node_may_be_away_for_an_hour() {
        for (is_cordoned, affected, now, want) in [
            (true, "DaemonSet", 3000, Severity::Watch),
            (true, "DaemonSet", 4000, Severity::Act),
            (true, "Deployment", 3000, Severity::Act),
            (false, "DaemonSet", 3000, Severity::Act),
        ] {
            let silent = json!({"type": "Ready", "status": "Unknown", "lastTransitionTime": "1970-01-01T00:00:00Z"});
            let node = json!({"metadata": {"name": "pi"}, "spec": {"unschedulable": is_cordoned}, "status": {"conditions": [silent]}});
            let mut problems = [Problem {
                affected: vec![ObjectName::new(affected, "a", "b")],
                ..Problem::new(
                    Code::NodeUnreachable,
                    Severity::Act,
                    ObjectName::new("Node", "", "pi"),
                    Cause::new("it is off"),
                )
            }];

            excuse_maintenance(&mut problems, &[node], now);
            assert_eq!(problems[0].severity, want, "{is_cordoned} {affected} {now}");
        }
    }

    #[test]
    fn a_connected_member_has_a_minute_to_register() {
        let members = json!({"items": [
            {"name": "pi", "connected": true},
            {"name": "router", "connected": true, "witness": true},
            {"name": "new", "connected": true, "connectedSeconds": 5},
            {"name": "stuck", "connected": true, "connectedSeconds": 70},
        ]});
        let facts = NodeFacts {
            nodes: &[json!({"metadata": {"name": "pi"}})],
            members: Some(&members),
            loads: &BTreeMap::new(),
            now: 0,
        };

        let problems = unregistered_problems(&facts, Some(900)).into_iter();
        let found: Vec<_> = problems
            .map(|problem| (problem.object.unwrap().name, problem.is_early))
            .collect();
        assert_eq!(
            found,
            [("new".to_owned(), true), ("stuck".to_owned(), false)]
        );
    }

    #[test]
    fn a_witness_is_listed_beside_the_nodes() {
        let members = json!({"items": [
            {"name": "pi", "role": "leader", "witness": false, "connected": true},
            {"name": "router", "role": "voter", "witness": true, "connected": false},
        ]});
        let nodes = [json!({"metadata": {"name": "pi"}})];
        let facts = NodeFacts {
            nodes: &nodes,
            members: Some(&members),
            loads: &BTreeMap::new(),
            now: 0,
        };
        let states = node_states(&facts).into_iter();
        let states: Vec<_> = states
            .map(|state| (state.name, state.leader, state.voter, state.ready))
            .collect();
        let expected = [("pi", true, true, false), ("router", false, true, false)];
        assert_eq!(
            states,
            expected.map(|(name, leader, voter, ready)| (name.to_owned(), leader, voter, ready))
        );
    }
}
