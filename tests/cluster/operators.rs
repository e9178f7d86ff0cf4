//! A user's operator works on while servers are killed, and one of its copies takes over from the other.

use crate::common::background::Background;
use crate::common::{TestNode, eventually, tail};
use crate::lab::Lab;
use crate::load::client;
use futures::StreamExt;
use k8s_openapi::api::apps::v1::Deployment;
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, ResourceExt};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};
use tokio::runtime::Runtime;

tests![an_operator_outlives_killed_servers_and_a_killed_copy];

/// Set in processes of this program that run `coracle_test_operator` instead of tests.
pub const IS_OPERATOR: &str = "CORACLE_TEST_OPERATOR";

/// A copy of the operator in its own process.
struct Operator {
    process: Background,
    log: tempfile::NamedTempFile,
}

impl Operator {
    /// Starts a copy that prefers the first of these servers.
    fn start(lab: &Lab, name: &str, servers: &[usize]) -> Operator {
        let log = tempfile::NamedTempFile::new().unwrap();
        let url = |server: &usize| format!("https://{}:6443", lab.address(*server));
        let process = Command::new(std::env::current_exe().unwrap())
            .env(IS_OPERATOR, "1")
            .arg(name)
            .arg(lab.nodes[servers[0]].kubeconfig())
            .args(servers.iter().map(url))
            .stdin(Stdio::null())
            .stderr(log.reopen().unwrap())
            .spawn()
            .unwrap();
        Operator {
            process: Background(process),
            log,
        }
    }

    fn log(&self) -> String {
        tail(&std::fs::read_to_string(self.log.path()).unwrap(), 40)
    }

    fn kill_hard(&mut self) {
        self.process.0.kill().unwrap();
        self.process.0.wait().unwrap();
    }
}

/// Holders of the operator's Lease in the order of their writes, each with the Lease's transitions.
type Terms = Arc<Mutex<Vec<(u32, String)>>>;

/// Notes the term of each write to a Deployment's spec or annotation. Only the operator writes these.
fn watch_terms(runtime: &Runtime, node: &TestNode) -> Terms {
    let terms = Terms::default();
    let (noted, client) = (terms.clone(), runtime.block_on(client(node)));
    runtime.spawn(async move {
        let deployments: Api<Deployment> = Api::default_namespaced(client);
        let changes = watcher(deployments, watcher::Config::default());
        let mut changes = changes.default_backoff().applied_objects().boxed();
        let mut known = BTreeMap::new();
        while let Some(change) = changes.next().await {
            let Ok(deployment) = change else { continue };
            let term = deployment.annotations()["example.com/term"].clone();
            let version = (deployment.metadata.generation, term.clone());
            if known.insert(deployment.name_any(), version.clone()) != Some(version) {
                let (transitions, holder) = term.split_once(' ').unwrap();
                let term = (transitions.parse().unwrap(), holder.to_owned());
                noted.lock().unwrap().push(term);
            }
        }
    });
    terms
}

fn shop(name: &str, replicas: u32) -> String {
    format!(
        r#"{{"apiVersion":"example.com/v1","kind":"Shop","metadata":{{"name":"{name}"}},"spec":{{"replicas":{replicas}}}}}"#
    )
}

/// Applies a Shop. Repeats it, because requests may fail while the servers elect a leader.
fn apply_shop(node: &TestNode, name: &str, replicas: u32) {
    let manifest = shop(name, replicas);
    let apply = || node.kubectl_input(&["apply", "-f", "-"], &manifest);
    assert!(eventually(|| apply().ok), "{}", apply().stderr);
}

/// Deletes a Shop and waits until its record is all that is left of it.
fn delete_shop(node: &TestNode, name: &str, replicas: u32) {
    let (object, label) = (format!("shop/{name}"), format!("shop={name}"));
    let delete = || node.kubectl(&["delete", &object, "--ignore-not-found", "--wait=false"]);
    assert!(eventually(|| delete().ok), "{}", delete().stderr);
    let record = format!("configmap/record-{name}");
    node.wait_for(
        "default",
        &record,
        "{.data.replicas}",
        &replicas.to_string(),
    );
    await_none(node, &[&object]);
    await_none(node, &["deployments,replicasets", "-l", &label]);
}

/// Waits until `kubectl get` with these arguments finds nothing.
fn await_none(node: &TestNode, arguments: &[&str]) {
    let get = [&["get", "--ignore-not-found", "-o", "name"], arguments].concat();
    let mut listed = node.kubectl(&get);
    let is_gone = eventually(|| {
        listed = node.kubectl(&get);
        listed.ok && listed.stdout.is_empty()
    });
    assert!(is_gone, "still there: {}{}", listed.stdout, listed.stderr);
}

/// One line for each Shop and Deployment: how many replicas are ready, and whether the status is that of the newest spec.
fn summary(node: &TestNode) -> Vec<String> {
    let listed = node.kubectl(&["get", "shops,deployments", "-o", "json"]);
    let listed: Value = serde_json::from_str(&listed.stdout).unwrap_or_default();
    let objects = listed["items"].as_array().into_iter().flatten();
    let lines = objects.map(|object| {
        let (metadata, status) = (&object["metadata"], &object["status"]);
        let ready = status["readyReplicas"].as_u64().unwrap_or(0);
        let is_current = status["observedGeneration"] == metadata["generation"];
        format!(
            "{} {}: {ready} of {} ready, {}",
            object["kind"].as_str().unwrap(),
            metadata["name"].as_str().unwrap(),
            object["spec"]["replicas"],
            if is_current { "current" } else { "outdated" }
        )
    });
    lines.collect()
}

/// Waits until there are exactly these Shops, each with its Deployment, and all replicas are ready.
fn await_shops(node: &TestNode, operators: &[Operator], shops: &[(&str, u32)]) {
    let lines = |kind: &str| {
        let line = |(name, replicas): &(&str, u32)| {
            format!("{kind} {name}: {replicas} of {replicas} ready, current")
        };
        shops.iter().map(line).collect::<Vec<_>>()
    };
    let expected = [lines("Shop"), lines("Deployment")].concat();
    let mut last = Vec::new();
    let reached = eventually(|| {
        last = summary(node);
        last == expected
    });
    let logs: Vec<String> = operators.iter().map(Operator::log).collect();
    assert!(
        reached,
        "wanted {expected:#?}, last saw {last:#?}\n{}",
        logs.join("\n\n")
    );
    node.kubectl(&[
        "wait",
        "--for=condition=Ready",
        "shops",
        "--all",
        "--timeout=20s",
    ])
    .must();
}

fn an_operator_outlives_killed_servers_and_a_killed_copy() {
    let mut lab = Lab::cluster(3, 0);
    let leader = lab.await_voters(0, 3);
    let others: Vec<usize> = (0..3).filter(|number| *number != leader).collect();
    // The test's own requests go to a server that stays.
    let (next, asked) = (others[0], others[1]);
    let names = ["one", "two"];
    let mut operators = names.map(|name| Operator::start(&lab, name, &[leader, next, asked]));
    let established = "{.status.conditions[?(@.type==\"Established\")].status}";
    lab.nodes[asked].wait_for("default", "crd/shops.example.com", established, "True");
    let runtime = Runtime::new().unwrap();
    let terms = watch_terms(&runtime, &lab.nodes[asked]);
    let refused = lab.nodes[asked].kubectl_input(&["apply", "-f", "-"], &shop("huge", 6));
    assert!(
        refused.stderr.contains("a shop has at most 5 replicas"),
        "{}",
        refused.stderr
    );
    for (name, replicas) in [("bakery", 1), ("florist", 2), ("grocer", 1)] {
        apply_shop(&lab.nodes[asked], name, replicas);
    }
    await_shops(
        &lab.nodes[asked],
        &operators,
        &[("bakery", 1), ("florist", 2), ("grocer", 1)],
    );

    // The raft leader, which is also the server of both copies.
    lab.nodes[leader].kill_hard();
    apply_shop(&lab.nodes[asked], "bakery", 3);
    apply_shop(&lab.nodes[asked], "tailor", 1);
    delete_shop(&lab.nodes[asked], "florist", 2);
    for (name, replicas) in [("bakery", "3"), ("tailor", "1")] {
        let deployment = format!("deployment/{name}");
        lab.nodes[asked].wait_for("default", &deployment, "{.spec.replicas}", replicas);
    }
    lab.nodes[leader].up_unready();
    lab.await_voters(asked, 3);
    await_shops(
        &lab.nodes[asked],
        &operators,
        &[("bakery", 3), ("grocer", 1), ("tailor", 1)],
    );

    // The copy that acts, and the server that both moved to.
    let holder = lab.nodes[asked].value("default", "lease/shop-operator", "{.spec.holderIdentity}");
    let acting = names.iter().position(|name| *name == holder).unwrap();
    operators[acting].kill_hard();
    lab.nodes[next].kill_hard();
    apply_shop(&lab.nodes[asked], "bakery", 2);
    delete_shop(&lab.nodes[asked], "grocer", 1);
    lab.nodes[next].up_unready();
    lab.await_voters(asked, 3);
    await_shops(
        &lab.nodes[asked],
        &operators,
        &[("bakery", 2), ("tailor", 1)],
    );

    // Pods on a killed server could only end after its return.
    await_none(
        &lab.nodes[asked],
        &["pods", "-l", "shop notin (bakery, tailor)"],
    );

    let have_acted = || {
        let terms = terms.lock().unwrap();
        let holders = terms.iter().map(|(_, holder)| holder.as_str());
        holders.collect::<BTreeSet<_>>() == BTreeSet::from(names)
    };
    let both_acted = eventually(have_acted);
    let mut terms = terms.lock().unwrap().clone();
    assert!(both_acted, "only one copy has acted: {terms:?}");
    terms.dedup();
    assert!(
        terms.is_sorted_by(|earlier, later| earlier.0 < later.0),
        "two copies acted at the same time: {terms:?}"
    );
}
