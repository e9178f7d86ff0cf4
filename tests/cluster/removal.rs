//! Stolen boards: copies of their disks keep running elsewhere, but have no access once their nodes are removed from
//! the cluster.

use crate::common::power::power_off;
use crate::common::seen;
use crate::common::{CommandResult, TestNode, coracle, eventually, run};
use crate::lab::Lab;
use std::path::Path;
use std::process::Command;

tests![stolen_copies_of_removed_nodes_have_no_access];

const OBJECTS: &str = r"
apiVersion: v1
kind: Secret
metadata: {name: of-the-pod}
stringData: {word: harbour}
---
apiVersion: v1
kind: Secret
metadata: {name: of-others}
stringData: {word: lighthouse}
";

/// Starts a pod that mounts a Secret on this node. Returns a token bound to the pod.
pub fn pod_with_token(lab: &Lab, node: usize) -> String {
    let (name, on, server) = (format!("pod-{node}"), &lab.nodes[node].name, &lab.nodes[0]);
    server.apply(&format!(
        r#"{{"apiVersion":"v1","kind":"Pod","metadata":{{"name":"{name}"}},"spec":{{"nodeName":"{on}",
        "volumes":[{{"name":"word","secret":{{"secretName":"of-the-pod"}}}}],
        "containers":[{{"name":"main","image":"coracle.local/hello","volumeMounts":[{{"name":"word","mountPath":"/word"}}]}}]}}}}"#
    ));
    let pod = format!("pod/{name}");
    server.wait_for("default", &pod, "{.status.phase}", "Running");
    let uid = server.value("default", &pod, "{.metadata.uid}");
    let token = server.kubectl(&[
        "create",
        "token",
        "default",
        "--bound-object-kind=Pod",
        &format!("--bound-object-name={name}"),
        &format!("--bound-object-uid={uid}"),
    ]);
    token.must().stdout.trim().to_owned()
}

/// Cuts a node's power and starts a copy of its disk as another node. Returns the copy's number.
fn start_stolen_copy(lab: &mut Lab, victim: usize) -> usize {
    lab.nodes[victim].kill_hard();
    power_off(&lab.nodes[victim]);
    let copy = lab.add_node();
    let (from, to) = (lab.nodes[victim].data_dir(), lab.nodes[copy].data_dir());
    run(Command::new("cp").arg("-a").args([from, to])).must();
    let name = lab.nodes[victim].name.clone();
    lab.nodes[copy].name.clone_from(&name);
    lab.nodes[copy].up_unready();
    let address = "{.status.addresses[?(@.type==\"InternalIP\")].address}";
    let here = lab.address(copy).to_string();
    lab.nodes[0].wait_for("default", &format!("node/{name}"), address, &here);
    copy
}

/// Calls the API at a node's address with only these credentials.
pub fn kubectl_with(lab: &Lab, at: usize, papers: &[String], arguments: &[&str]) -> CommandResult {
    let mut kubectl = Command::new("kubectl");
    kubectl
        .env("KUBECONFIG", "/dev/null")
        .env("HOME", "/nonexistent")
        .arg(format!("--server=https://{}:6443", lab.address(at)))
        .args(["--insecure-skip-tls-verify", "--request-timeout=10s"])
        .args(papers)
        .args(arguments);
    run(&mut kubectl)
}

pub fn certificate(directory: &Path, name: &str) -> Vec<String> {
    let file = |ending: &str| {
        directory
            .join(format!("{name}.{ending}"))
            .display()
            .to_string()
    };
    vec![
        format!("--client-certificate={}", file("crt")),
        format!("--client-key={}", file("key")),
    ]
}

pub fn bearer(token: &str) -> Vec<String> {
    vec![format!("--token={token}")]
}

pub const WHO: &[&str] = &["auth", "whoami"];

/// Checks that each of these credentials is accepted by all of these nodes, or refused by all.
#[track_caller]
fn assert_credentials(lab: &Lab, nodes: &[usize], all: &[(&str, Vec<String>)], are_good: bool) {
    for (whose, papers) in all {
        for at in nodes {
            let mut last = String::new();
            let judged = eventually(|| {
                let result = kubectl_with(lab, *at, papers, WHO);
                last = format!("{}{}", result.stdout, result.stderr);
                result.ok == are_good && (are_good || last.contains("Unauthorized"))
            });
            assert!(
                judged,
                "{whose} at node {at}, expected accepted={are_good}: {last}"
            );
        }
    }
}

/// Counts the lines in a node's log that refuse the copy as a removed member.
fn refusals(lab: &Lab, copy: usize, by: usize) -> usize {
    let source = format!("source={}", lab.address(copy));
    let log = lab.nodes[by].log();
    let is_refusal = |line: &&str| line.contains(&source) && line.contains("no longer a member");
    log.lines().filter(is_refusal).count()
}

/// Checks that the copy has tried to connect again and was refused, and that the cluster does not list it.
#[track_caller]
fn assert_copy_is_refused(lab: &Lab, copy: usize, by: usize, since: usize) {
    let turned_away = eventually(|| seen(refusals(lab, copy, by)) > since);
    assert!(turned_away, "{}", lab.nodes[by].log());
    let name = &lab.nodes[copy].name;
    let members = lab.nodes[by].coracle(&["node", "ls", "--no-headers"]);
    let members = members.must().stdout;
    assert!(!members.contains(name), "{members}");
    let node = lab.nodes[by].kubectl(&["get", "node", name]);
    node.must_fail_with("NotFound");
}

/// The IDs of the join tokens that a server lists.
pub fn join_tokens(lab: &Lab, server: usize) -> Vec<String> {
    let listed = lab.nodes[server].coracle(&["token", "list", "--no-headers"]);
    let listed = listed.must().stdout;
    let ids = listed.lines().filter_map(|line| line.split(' ').next());
    ids.map(str::to_owned).collect()
}

fn restart(node: &mut TestNode) {
    node.stop();
    node.up_unready();
}

fn stolen_copies_of_removed_nodes_have_no_access() {
    let mut lab = Lab::cluster(3, 2);
    lab.await_voters(0, 3);
    lab.nodes[0].apply(OBJECTS);
    let (server, agent, honest) = (2, 4, 3);
    let tokens = [server, agent, honest].map(|node| pod_with_token(&lab, node));
    let directory = tempfile::tempdir().unwrap();
    let snapshot = directory.path().join("before").display().to_string();
    lab.nodes[0]
        .coracle(&["snapshot", "save", &snapshot])
        .must();
    let rest = [0, 1, honest];
    let tokens_before = join_tokens(&lab, 0).len();

    // An agent. Its credentials are valid everywhere until it is removed.
    let copy = start_stolen_copy(&mut lab, agent);
    let mut papers = vec![
        (
            "the agent",
            certificate(&lab.nodes[copy].data_dir().join("identity"), "node"),
        ),
        ("the agent's pod", bearer(&tokens[1])),
    ];
    assert_credentials(&lab, &rest, &papers, true);
    let name = lab.nodes[agent].name.clone();
    let removed = lab.nodes[1].coracle(&["node", "remove", &name]).must();
    assert_credentials(&lab, &rest, &papers, false);
    assert_copy_is_refused(&lab, copy, 0, 0);
    assert!(
        removed.stdout.contains("default/of-the-pod\n"),
        "{}",
        removed.stdout
    );
    assert!(!removed.stdout.contains("of-others"), "{}", removed.stdout);
    assert_eq!(join_tokens(&lab, 1).len(), tokens_before - 1);
    let left = lab.nodes[1].coracle(&["token", "list"]).must().stdout;
    assert!(!left.contains("agent"), "{left}");
    let pod = lab.nodes[1].kubectl(&["get", "pod", &format!("pod-{agent}")]);
    pod.must_fail_with("NotFound");

    // A server: it can also sign tokens, and has an administrator's certificate.
    let thief = start_stolen_copy(&mut lab, server);
    lab.await_voters(0, 3);
    let data_dir = lab.nodes[thief].data_dir();
    let sign = |lab: &Lab| {
        let mut token = String::new();
        let signed = eventually(|| {
            let created = lab.nodes[thief].kubectl(&["create", "token", "default"]);
            created.stdout.trim().clone_into(&mut token);
            created.ok
        });
        assert!(signed, "{}", lab.nodes[thief].log());
        token
    };
    let mut of_server = vec![
        (
            "the server",
            certificate(&data_dir.join("identity"), "node"),
        ),
        (
            "the server's administrator",
            certificate(&data_dir.join("pki"), "admin"),
        ),
        ("the server's pod", bearer(&tokens[0])),
    ];
    assert_credentials(&lab, &rest, &of_server, true);
    assert_credentials(
        &lab,
        &rest,
        &[("a token signed by the server", bearer(&sign(&lab)))],
        true,
    );
    let name = lab.nodes[server].name.clone();
    let removed = lab.nodes[0].coracle(&["node", "remove", &name]).must();
    papers.append(&mut of_server);
    assert_credentials(&lab, &rest, &papers, false);
    assert_copy_is_refused(&lab, thief, 0, 0);
    assert_eq!(join_tokens(&lab, 0), Vec::<String>::new());
    for secret in ["default/of-the-pod\n", "default/of-others\n"] {
        assert!(removed.stdout.contains(secret), "{}", removed.stdout);
    }
    // Tokens that it signs from now on are invalid. Those it signed for others before stay valid until they expire.
    let mut signed = Vec::new();
    let is_worthless = eventually(|| {
        signed = bearer(&sign(&lab));
        !kubectl_with(&lab, 0, &signed, WHO).ok
    });
    assert!(
        is_worthless,
        "tokens signed by the removed server are still valid"
    );
    papers.push(("a token signed by the removed server", signed));
    assert_credentials(&lab, &rest, &papers, false);
    let others = [("another pod", bearer(&tokens[2]))];
    assert_credentials(&lab, &rest, &others, true);

    // The same after all nodes have restarted, the stolen ones too.
    for node in [0, 1, honest, copy, thief] {
        restart(&mut lab.nodes[node]);
    }
    assert_credentials(&lab, &rest, &others, true);
    assert_credentials(&lab, &rest, &papers, false);

    // The same after restoring a snapshot that still lists them as members.
    lab.nodes[1].stop();
    lab.nodes[0].stop();
    let mut restore = coracle();
    let data_dir = lab.nodes[0].data_dir();
    restore.args(["snapshot", "restore", &snapshot, "--force", "--data-dir"]);
    run(restore.arg(data_dir)).must();
    let before = [copy, thief].map(|one| refusals(&lab, one, 0));
    lab.nodes[0].up();
    assert_credentials(&lab, &[0, honest], &others, true);
    assert_credentials(&lab, &[0, honest], &papers, false);
    for one in [copy, thief] {
        let name = &lab.nodes[one].name;
        let is_gone = || !lab.nodes[0].kubectl(&["get", "node", name]).ok;
        assert!(eventually(is_gone), "{name} is listed again");
    }
    assert_copy_is_refused(&lab, copy, 0, before[0]);
    assert_copy_is_refused(&lab, thief, 0, before[1]);
}
