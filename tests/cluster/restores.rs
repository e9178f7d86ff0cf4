//! Restores of snapshots, and the recovery from a lost quorum.

use crate::common::{CommandResult, coracle, eventually, run};
use crate::lab::Lab;
use crate::removal::{WHO, bearer, certificate, join_tokens, kubectl_with, pod_with_token};
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

tests![
    a_restore_keeps_out_stolen_nodes_and_revoked_tokens,
    old_servers_follow_orders_but_no_rehearsal
];

pub fn restore(lab: &Lab, node: usize, snapshot: &str, options: &[&str]) -> CommandResult {
    let mut command = coracle();
    command
        .args(["snapshot", "restore", snapshot])
        .args(options);
    run(command.arg("--data-dir").arg(lab.nodes[node].data_dir()))
}

fn a_restore_keeps_out_stolen_nodes_and_revoked_tokens() {
    let mut lab = Lab::cluster(1, 1);
    lab.nodes[0].apply("apiVersion: v1\nkind: Secret\nmetadata: {name: of-the-pod}\n");
    let [server, agent] = [0, 1].map(|node| lab.nodes[node].name.clone());
    let of_account = lab.nodes[0].kubectl(&["create", "token", "default"]).must();
    let of_agent = [
        certificate(&lab.nodes[1].data_dir().join("identity"), "node"),
        bearer(&pod_with_token(&lab, 1)),
    ];
    let of_server = [
        certificate(&lab.nodes[0].data_dir().join("identity"), "node"),
        certificate(&lab.nodes[0].data_dir().join("pki"), "admin"),
        bearer(of_account.stdout.trim()),
    ];
    let link = lab.nodes[0].coracle(&["console", "--device=phone"]).must();
    let of_device = [bearer(link.stdout.trim().split_once("#device=").unwrap().1)];
    kubectl_with(&lab, 0, &of_device[0], WHO).must();
    let used = join_tokens(&lab, 0).remove(0);
    lab.token(&[]);
    let directory = tempfile::tempdir().unwrap();
    let snapshot = directory.path().join("before").display().to_string();
    lab.nodes[0]
        .coracle(&["snapshot", "save", &snapshot])
        .must();
    lab.nodes[1].stop();
    lab.nodes[0].stop();
    let new = lab.add_node();
    let assert_accepted = |lab: &Lab, all: &[Vec<String>], expected: bool| {
        for credentials in all {
            let result = kubectl_with(lab, new, credentials, WHO);
            assert_eq!(result.ok, expected, "{credentials:?}: {}", result.stderr);
        }
    };

    restore(&lab, new, &snapshot, &["--confirm", "--stolen=typo"])
        .must_fail_with("has no node typo");
    let keep = "--revoke-tokens=false";
    restore(
        &lab,
        new,
        &snapshot,
        &["--confirm", keep, "--new-authority"],
    )
    .must_fail_with("leave out");
    restore(&lab, new, &snapshot, &["--confirm", keep])
        .must_say("Warning")
        .must_say("Device phone is signed out")
        .must_say(&format!("node {server} (server)"))
        .must_say(&format!("node {agent} (agent)"))
        .must_say(&format!("join token {used}"));
    let data_dir = lab.nodes[new].data_dir();
    fs::set_permissions(&data_dir, Permissions::from_mode(0o755)).unwrap();
    let revoked = restore(&lab, new, &snapshot, &["--confirm", "--force"])
        .must_say("join tokens are revoked");
    assert!(
        !revoked.stdout.contains("  join token"),
        "{}",
        revoked.stdout
    );
    let mode = fs::metadata(&data_dir).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o700);

    // An agent takes its pods and its own token with it. The others' credentials stay.
    restore(
        &lab,
        new,
        &snapshot,
        &["--confirm", "--force", keep, "--stolen", &agent],
    )
    .must();
    let list = fs::read_to_string(lab.nodes[new].data_dir().join("removed-nodes.json"));
    assert!(
        list.unwrap().contains(&agent),
        "not rejected from the start"
    );
    lab.nodes[new].up();
    assert_accepted(&lab, &of_agent, false);
    assert_accepted(&lab, &of_device, false);
    assert_accepted(&lab, &of_server, true);
    let left = join_tokens(&lab, new);
    assert!(left.len() == 1 && !left.contains(&used), "{left:?}");

    // A server had the authority's key.
    lab.nodes[new].stop();
    restore(&lab, new, &snapshot, &["--force", "--stolen", &server])
        .must_say("new certificate authority");
    lab.nodes[new].up();
    assert_accepted(&lab, &of_agent, false);
    assert_accepted(&lab, &of_server, false);
    assert_eq!(join_tokens(&lab, new), Vec::<String>::new());
    let token = lab.nodes[new].coracle(&["token", "create"]).must().stdout;
    let joining = lab.add_node();
    lab.join(joining, new, token.trim(), "agent");
    let ready = "{.status.conditions[?(@.type==\"Ready\")].status}";
    let node = format!("node/{}", lab.nodes[joining].name);
    lab.nodes[new].wait_for("default", &node, ready, "True");
}

fn await_problem(lab: &Lab, node: usize, code: &str) {
    let status = || lab.nodes[node].coracle(&["status", "-o", "json"]).stdout;
    assert!(eventually(|| status().contains(code)), "{}", status());
}

fn await_secret(lab: &Lab, nodes: &[usize], name: &str) {
    for &node in nodes {
        let node = &lab.nodes[node];
        assert!(
            eventually(|| node.kubectl(&["get", "secret", name]).ok),
            "{}",
            node.log()
        );
    }
}

fn old_servers_follow_orders_but_no_rehearsal() {
    let create = |lab: &Lab, node: usize, name: &str| {
        lab.nodes[node]
            .kubectl(&["create", "secret", "generic", name])
            .must();
    };
    let mut lab = Lab::cluster(3, 0);
    lab.await_voters(0, 3);
    create(&lab, 0, "before");
    let directory = tempfile::tempdir().unwrap();
    let snapshot = directory.path().join("before").display().to_string();
    lab.nodes[0]
        .coracle(&["snapshot", "save", &snapshot])
        .must();

    // The other two keep running, and have a quorum.
    lab.nodes[2].kill_hard();
    restore(&lab, 2, &snapshot, &["--force"]).must_say("follow by themselves");
    lab.nodes[2].up();
    create(&lab, 2, "restored");
    await_secret(&lab, &[0, 1], "restored");
    lab.await_voters(2, 3);
    let copies = lab.nodes[0].data_dir().join("snapshots");
    let copy = fs::read_dir(copies)
        .unwrap()
        .next()
        .unwrap()
        .unwrap()
        .path();
    restore(&lab, 0, copy.to_str().unwrap(), &["--check"]).must_say("is intact");

    // After a recovery, one lost server is removed. Both return.
    lab.nodes[1].coracle(&["token", "create"]).must();
    for node in &mut lab.nodes {
        node.kill_hard();
    }
    run(coracle()
        .args(["recover", "--yes", "--data-dir"])
        .arg(lab.nodes[1].data_dir()))
    .must();
    lab.nodes[1].up();
    assert!(eventually(|| join_tokens(&lab, 1).is_empty()));
    lab.nodes[1]
        .coracle(&["node", "remove", &lab.nodes[0].name])
        .must_say("default/before");
    create(&lab, 1, "recovered");
    lab.nodes[0].up_unready();
    let retired = lab.nodes[0].data_dir().join("store/retired");
    assert!(eventually(|| retired.exists()), "{}", lab.nodes[0].log());
    lab.nodes[2].up_unready();
    await_secret(&lab, &[2], "recovered");
    assert!(retired.exists(), "{}", lab.nodes[0].log());
    lab.nodes[0].kill_hard();

    // A spare board takes the others only when it is confirmed.
    let spare = lab.add_node();
    restore(&lab, spare, &snapshot, &["--rehearsal"]).must_say("rehearsal");
    lab.nodes[spare].up();
    create(&lab, spare, "rehearsed");
    await_problem(&lab, spare, "RestoreUnconfirmed");
    await_problem(&lab, spare, "ClusterForked");
    await_problem(&lab, 1, "ClusterForked");
    await_secret(&lab, &[1, 2], "recovered");
    let confirm = |node: usize| lab.nodes[node].coracle(&["snapshot", "confirm"]);
    confirm(1).must_say("Nothing to confirm");
    confirm(spare).must_say("Confirmed");
    await_secret(&lab, &[1, 2], "rehearsed");
}
