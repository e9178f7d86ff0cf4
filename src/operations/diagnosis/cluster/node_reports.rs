//! Asks each node for its load and its problems, and lets it try its disk and its pods' network.

use super::nodes::{CHECK_THE_BOARD, host_problems, is_ready};
use super::report_request::{self, NoReport, REPORT_TIMEOUT};
use super::storage::storage_problems;
use super::{Checks, RemoteAgents, pod_faults, shared_limits};
use crate::cause::Cause;
use crate::problem::{Code, ObjectName, Problem, Severity};
use coracle_client::{Client, ClientError};
use coracle_node_health::HostCode;
use coracle_node_health::path_checks::{CONDITION, CONDITION_DELAY_SECONDS, Observation};
use coracle_object::conditions::condition;
use coracle_object::json_fields::{boolean, list, text};
use futures::{FutureExt, StreamExt};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;

/// All nodes of a site at once, so that dead ones cost one timeout together.
const CONCURRENT_NODES: usize = 64;
/// Each node probes this many others, in a ring. All pairs would open a connection between any two nodes.
const PEERS_MAX: usize = 3;

pub struct NodeReports {
    /// By node.
    answers: BTreeMap<String, Result<Value, NoReport>>,
    /// The addresses of the ready nodes on the pod network.
    gateways: Vec<(String, Ipv4Addr)>,
    /// What nodes say about their hosts and their pods.
    host_problems: Vec<Problem>,
}

/// The node's name, and its address on the pod network.
pub fn gateway(node: &Value) -> Option<(String, Ipv4Addr)> {
    let network: Ipv4Addr = text(node, "/spec/podCIDR")
        .split_once('/')?
        .0
        .parse()
        .ok()?;
    Some((
        text(node, "/metadata/name").to_owned(),
        u32::from(network).checked_add(1)?.into(),
    ))
}

/// The gateways that `node` probes.
fn peers(gateways: &[(String, Ipv4Addr)], node: &str) -> Vec<String> {
    let after = gateways
        .iter()
        .position(|(name, _)| name == node)
        .map_or(0, |own| own + 1);
    let ring = gateways
        .iter()
        .skip(after)
        .chain(gateways.iter().take(after));
    ring.filter(|(name, _)| name != node)
        .take(PEERS_MAX)
        .map(|(_, address)| address.to_string())
        .collect()
}

/// A remote agent's report counts until its Node changes. So it keeps only the closed ports whose end will change the Node.
fn with_lasting_failures(node: &Value, mut report: Value) -> Value {
    let is_announced = text(condition(node, CONDITION), "/status") == "False";
    if let Some(Value::Array(paths)) = report.get_mut("paths") {
        paths.retain(|path| match Observation::deserialize(path) {
            Ok(Observation::Port(failure)) => {
                is_announced && failure.seconds >= CONDITION_DELAY_SECONDS
            }
            _ => true,
        });
    }
    report
}

impl NodeReports {
    /// Nodes that have not answered at `give_up` are left out.
    pub async fn ask(
        client: &Client,
        nodes: &[Value],
        checks: Checks,
        remote: &RemoteAgents,
        spared: &BTreeMap<&str, Option<Value>>,
        give_up: impl Future<Output = ()>,
    ) -> NodeReports {
        let gateways: Vec<(String, Ipv4Addr)> = nodes
            .iter()
            .filter(|node| is_ready(node) && !spared.contains_key(text(node, "/metadata/name")))
            .filter_map(gateway)
            .collect();
        let requests = nodes.iter().map(|node| {
            let name = text(node, "/metadata/name").to_owned();
            let mut query = vec![
                ("write", checks.write.to_string()),
                ("paths", true.to_string()),
            ];
            query.extend((!checks.is_routine).then(|| ("duties", true.to_string())));
            let spared = spared.get(&*name);
            let others: &[_] = if spared.is_some() { &[] } else { &gateways };
            query.extend(
                checks
                    .network
                    .then(|| ("probe", peers(others, &name).join(","))),
            );
            async move {
                if let Some(Some(report)) = spared {
                    return (name, Ok(with_lasting_failures(node, report.clone())));
                }
                let answer = report_request::request(client, &name, &query).await;
                if let Ok(report) = &answer {
                    remote.keep_report(node, report);
                    if spared.is_some() {
                        return (name, Ok(with_lasting_failures(node, report.clone())));
                    }
                }
                (name, answer)
            }
            .boxed()
        });
        let requests: Vec<_> = requests.collect();
        let answers = futures::stream::iter(requests)
            .buffer_unordered(CONCURRENT_NODES)
            .take_until(give_up)
            .collect()
            .await;
        let mut reports = NodeReports {
            answers,
            gateways,
            host_problems: Vec::new(),
        };

        let mut problems = Vec::new();
        for (node, report) in reports.parts("/host", &mut problems) {
            problems.extend(host_problems(&node, &report));
        }
        pod_faults::assign(client, &mut problems).boxed().await;
        shared_limits::name_pods(client, &mut problems)
            .boxed()
            .await;
        reports.host_problems = problems;
        reports
    }

    /// What each node has answered at `pointer`. A node leaves out the parts that it does not run. One that cannot be read is a problem.
    pub fn parts<T: DeserializeOwned>(
        &self,
        pointer: &str,
        problems: &mut Vec<Problem>,
    ) -> BTreeMap<String, T> {
        let mut parts = BTreeMap::new();
        for (name, answer) in &self.answers {
            let part = answer
                .as_ref()
                .ok()
                .and_then(|answer| answer.pointer(pointer));
            match part.filter(|part| !part.is_null()).map(T::deserialize) {
                Some(Ok(part)) => drop(parts.insert(name.clone(), part)),
                Some(Err(error)) => problems.push(Problem::unknown(
                    &format!("node {name}"),
                    &ClientError::Decode(error.to_string()),
                )),
                None => {}
            }
        }
        parts
    }

    pub fn is_alive(&self, node: &str) -> bool {
        matches!(self.answers.get(node), Some(Ok(_) | Err(NoReport::Late)))
    }

    fn has_answered(&self, node: &str) -> bool {
        self.answers.get(node).is_some_and(Result::is_ok)
    }

    pub fn is_unreachable(&self, node: &str) -> bool {
        match self.answers.get(node) {
            Some(Err(NoReport::Silent)) => true,
            Some(Err(NoReport::Failed(error))) => error.code().is_none_or(|code| code >= 500),
            _ => false,
        }
    }

    /// Whether this node says that it was removed from its cluster.
    pub fn is_removed(&self, node: &str) -> bool {
        let answer = self
            .answers
            .get(node)
            .and_then(|answer| answer.as_ref().ok());
        answer.is_some_and(|answer| {
            answer
                .pointer(&format!("/host/{}", HostCode::NodeRemoved.as_str()))
                .is_some()
        })
    }

    /// What nodes say about themselves.
    pub fn own_problems(&self) -> Vec<Problem> {
        let mut problems = Vec::new();
        for (node, report) in self.parts("/storage", &mut problems) {
            problems.extend(storage_problems(&node, &report));
        }
        problems.extend_from_slice(&self.host_problems);
        problems
    }

    /// Trials that have failed, and nodes that count as ready and do not answer. `restarting` is expected to be away.
    pub fn failed_trials(&self, nodes: &[Value], restarting: Option<&str>) -> Vec<Problem> {
        let mut problems = Vec::new();
        for name in nodes
            .iter()
            .filter(|node| is_ready(node))
            .map(|node| text(node, "/metadata/name"))
        {
            let mut add = |code, severity, cause| {
                problems.push(Problem::new(
                    code,
                    severity,
                    ObjectName::new("Node", "", name),
                    cause,
                ));
            };
            match self.answers.get(name) {
                _ if restarting == Some(name) => {
                    add(
                        Code::NodeUpgrading,
                        Severity::Watch,
                        Cause::new(format!("node {name} is being upgraded")).mend("wait"),
                    );
                }
                Some(Err(error)) if self.is_unreachable(name) => {
                    let message = match error {
                        NoReport::Failed(error) => error.to_string(),
                        _ => String::new(),
                    };
                    let cause = Cause::new(format!("node {name} does not answer")).said(&message);
                    add(
                        Code::NodeUnreachable,
                        Severity::Act,
                        cause.mend(CHECK_THE_BOARD),
                    );
                }
                Some(Err(NoReport::Late)) => {
                    let cause = Cause::new(format!(
                        "node {name} answers, but has not checked itself in {} s",
                        REPORT_TIMEOUT.as_secs()
                    ));
                    add(
                        Code::Unknown,
                        Severity::Act,
                        cause.mend("try again; if it stays so, look at its load and its log"),
                    );
                }
                // A version without this report.
                Some(Err(NoReport::Failed(error))) if error.is_not_found() => {}
                Some(Err(NoReport::Failed(error))) => {
                    problems.push(Problem::unknown(&format!("node {name}"), error));
                }
                Some(Ok(answer)) => {
                    if let Some(cause) = self.cut_off(name, answer, restarting) {
                        add(Code::PodsCannotReachNodes, Severity::Act, cause);
                    }
                    if let Some(error) = answer.get("probeError").and_then(Value::as_str) {
                        let cause =
                            Cause::new(format!("cannot check the pods' network on node {name}"))
                                .said(error);
                        add(Code::Unknown, Severity::Watch, cause.mend("try again"));
                    }
                    if boolean(answer, "/isDiskSlow") {
                        let cause = Cause::new(format!(
                            "the disk of node {name} has not finished a write for several seconds"
                        ));
                        add(
                            Code::Unknown,
                            Severity::Watch,
                            cause.mend("try again; if it stays so, replace its SD card"),
                        );
                    }
                }
                _ => {}
            }
        }
        problems
    }

    fn cut_off(&self, node: &str, answer: &Value, restarting: Option<&str>) -> Option<Cause> {
        let failed = list(answer, "/unreachableGateways");
        let others = self.gateways.iter().filter(|(name, address)| {
            failed.contains(&address.to_string().into())
                && self.has_answered(name)
                && restarting != Some(name)
        });
        let others: Vec<&str> = others.map(|(name, _)| name.as_str()).collect();
        let first = others.first()?;
        let cause = Cause::new(format!(
            "pods on node {node} cannot reach the pods of {}",
            others.join(", ")
        ));
        Some(
            cause
                .mend(format!(
                    "look for a firewall on {node}, on {first} or between them"
                ))
                .command("sudo coracle doctor"),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn nodes(count: u8) -> Vec<Value> {
        let node = |number| {
            json!({"metadata": {"name": format!("n{number}")}, "spec": {"podCIDR": format!("10.42.{number}.0/24")},
                "status": {"conditions": [{"type": "Ready", "status": "True"}]}})
        };
        (0..count).map(node).collect()
    }

    #[test]
    fn nodes_probe_their_successors_in_a_ring() {
        let gateways = |count| nodes(count).iter().filter_map(gateway).collect::<Vec<_>>();
        assert_eq!(peers(&gateways(1), "n0"), [""; 0]);
        assert_eq!(peers(&gateways(2), "n1"), ["10.42.0.1"]);
        assert_eq!(
            peers(&gateways(9), "n7"),
            ["10.42.8.1", "10.42.0.1", "10.42.1.1"]
        );
    }

    #[test]
    fn a_silent_node_is_one_problem_unless_it_is_being_upgraded() {
        let nodes = nodes(3);
        let probed = json!({"unreachableGateways": ["10.42.1.1", "10.42.2.1"]});
        let answers = [
            ("n0", Ok(probed)),
            ("n1", Ok(json!({}))),
            ("n2", Err(NoReport::Silent)),
        ];
        let reports = NodeReports {
            answers: answers
                .into_iter()
                .map(|(name, answer)| (name.to_owned(), answer))
                .collect(),
            gateways: nodes.iter().filter_map(gateway).collect(),
            host_problems: Vec::new(),
        };
        let titles = |restarting| {
            reports
                .failed_trials(&nodes, restarting)
                .into_iter()
                .map(|problem| problem.title)
                .collect::<Vec<_>>()
        };
        let cut_off = "Pods on node n0 cannot reach the pods of n1.";
        assert_eq!(titles(None), [cut_off, "Node n2 does not answer."]);
        assert_eq!(titles(Some("n2")), [cut_off, "Node n2 is being upgraded."]);
    }
}
