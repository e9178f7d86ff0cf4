//! Spares the links of agents that are metered or outside the server's LANs. A routine check once a minute would cost them more than all
//! their other traffic, so it uses their last reports, and probes no way between them and other nodes.
//!
//! Their urgent problems are still seen at once: these become conditions of the Node, and a report counts only for one version of that.

use super::Checks;
use crate::problem::{Code, Problem, Severity};
use coracle_object::json_fields::{boolean, list, text};
use parking_lot::Mutex;
use serde_json::Value;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;
use tokio::time::Instant;

const AGE_MAX: Duration = Duration::from_mins(5);
const METERED_AGE_MAX: Duration = Duration::from_hours(3);
/// The history checks without having been asked for, so it takes reports that are older by this much.
const HISTORY_GRACE: Duration = Duration::from_hours(24);
const SERVER_LABEL: &str = "/metadata/labels/node-role.kubernetes.io~1control-plane";

pub struct RemoteAgents {
    is_on_lan: fn(IpAddr) -> bool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// By the node's name.
    reports: BTreeMap<String, Report>,
    /// Listing them asks every node.
    certificates: Option<(Instant, Value)>,
    /// The last check has found pods that are cut off. All ways are probed until that ends.
    was_cut_off: bool,
}

struct Report {
    /// `None`: the report is in doubt.
    node_version: Option<String>,
    expiry: Instant,
    content: Value,
}

fn name(node: &Value) -> &str {
    text(node, "/metadata/name")
}

fn version(node: &Value) -> &str {
    text(node, "/metadata/resourceVersion")
}

fn is_metered(report: &Value) -> bool {
    boolean(report, "/metered")
}

impl RemoteAgents {
    pub fn new(is_on_lan: fn(IpAddr) -> bool) -> RemoteAgents {
        let state = Mutex::default();
        RemoteAgents { is_on_lan, state }
    }

    /// Begins a check, and returns the nodes that it spares, with those of their reports that still count.
    pub(super) fn spared<'a>(
        &self,
        nodes: &'a [Value],
        checks: Checks,
    ) -> BTreeMap<&'a str, Option<Value>> {
        let mut state = self.state.lock();
        (state.reports).retain(|known, _| nodes.iter().any(|node| name(node) == known));
        let grace = HISTORY_GRACE * u32::from(checks.is_for_history);
        let spare = |node| {
            let report = state.reports.get(name(node));
            let is_remote =
                report.is_some_and(|report| is_metered(&report.content)) || self.is_far_agent(node);
            let current = report.filter(|report| {
                report.node_version.as_deref() == Some(version(node))
                    && Instant::now() < report.expiry + grace
            });
            is_remote.then(|| (name(node), current.map(|report| report.content.clone())))
        };
        let nodes = nodes
            .iter()
            .filter(|_| checks.is_routine && !state.was_cut_off);
        let spared: BTreeMap<_, _> = nodes.filter_map(spare).collect();
        (state.certificates)
            .take_if(|(time, _)| spared.is_empty() || time.elapsed() >= METERED_AGE_MAX + grace);
        spared
    }

    fn is_far_agent(&self, node: &Value) -> bool {
        let mut addresses = (list(node, "/status/addresses").iter())
            .filter_map(|address| text(address, "/address").parse().ok());
        node.pointer(SERVER_LABEL).is_none() && !addresses.any(self.is_on_lan)
    }

    pub(super) fn keep_report(&self, node: &Value, content: &Value) {
        let age_max = if is_metered(content) {
            METERED_AGE_MAX
        } else if self.is_far_agent(node) {
            AGE_MAX
        } else {
            self.state.lock().reports.remove(name(node));
            return;
        };
        let report = Report {
            node_version: Some(version(node).to_owned()),
            expiry: Instant::now() + age_max,
            content: content.clone(),
        };
        (self.state.lock().reports).insert(name(node).to_owned(), report);
    }

    /// The end of these must be seen.
    pub(super) fn follow(&self, problems: &[Problem]) {
        let mut state = self.state.lock();
        state.was_cut_off = problems
            .iter()
            .any(|problem| problem.code == Code::PodsCannotReachNodes);
        let nodes = (problems.iter())
            .filter(|problem| problem.severity == Severity::Act)
            .filter_map(|problem| problem.object.as_ref())
            .filter(|object| object.kind == "Node");
        for node in nodes {
            if let Some(report) = state.reports.get_mut(&node.name) {
                report.node_version = None;
            }
        }
    }

    pub(super) fn certificates(&self) -> Option<Value> {
        Some(self.state.lock().certificates.as_ref()?.1.clone())
    }

    pub(super) fn keep_certificates(&self, list: &Value) {
        let mut state = self.state.lock();
        if !state.reports.is_empty() {
            (state.certificates).get_or_insert_with(|| (Instant::now(), list.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cause::Cause;
    use crate::problem::ObjectName;
    use serde_json::json;

    #[tokio::test(start_paused = true)]
    async fn reports_count_until_they_are_old_or_in_doubt() {
        let node = |name, address| json!({"metadata": {"name": name}, "status": {"addresses": [{"address": address}]}});
        let mut nodes = [
            node("far", "10.0.0.1"),
            node("metered", "127.0.0.2"),
            node("near", "127.0.0.3"),
            node("server", "10.0.0.4"),
        ];
        nodes[3]["metadata"]["labels"] = json!({"node-role.kubernetes.io/control-plane": "true"});
        let agents = RemoteAgents::new(|address| address.is_loopback());
        let has_report = |nodes: &[Value], is_routine| -> Value {
            let checks = Checks {
                is_routine,
                ..Checks::default()
            };
            let spared = agents.spared(nodes, checks).into_iter();
            spared.map(|(name, kept)| (name, kept.is_some())).collect()
        };
        let ask_all = |nodes: &[Value]| {
            for node in nodes {
                agents.keep_report(node, &json!({"metered": name(node) == "metered"}));
            }
        };
        let find = |code, node| {
            let node = ObjectName::new("Node", "", node);
            agents.follow(&[Problem::new(
                code,
                Severity::Act,
                node,
                Cause::new("it fails"),
            )]);
        };
        let kept = |far, metered| json!({"far": far, "metered": metered});

        assert_eq!(has_report(&nodes, true), json!({"far": false}));
        ask_all(&nodes);
        assert_eq!(has_report(&nodes, false), json!({}));
        assert_eq!(has_report(&nodes, true), kept(true, true));
        tokio::time::advance(AGE_MAX).await;
        assert_eq!(has_report(&nodes, true), kept(false, true));
        let for_history = Checks {
            is_for_history: true,
            ..crate::health::PROBING
        };
        assert!(agents.spared(&nodes, for_history)["far"].is_some());
        nodes[1]["metadata"]["resourceVersion"] = "2".into();
        assert_eq!(has_report(&nodes, true), kept(false, false));
        ask_all(&nodes);
        find(Code::PodsCannotReachNodes, "near");
        assert_eq!(has_report(&nodes, true), json!({}));
        find(Code::NodeUnreachable, "metered");
        assert_eq!(has_report(&nodes, true), kept(true, false));
    }
}
