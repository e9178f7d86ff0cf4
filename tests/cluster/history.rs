//! What the cluster remembers of a kill, a power cut and a problem, and who may read that.

use crate::busybox;
use crate::common::power::power_off;
use crate::common::{TestNode, eventually, seen};
use crate::health::receiver::Receiver;
use crate::lab::Lab;
use serde_json::{Value, json};
use std::fs;

tests![a_kill_is_remembered_for_those_who_may_read_it];

/// The pod computes these words, so no object has them.
const LAST_WORDS: &str = "importing row 42";
const GROW_ONCE: &str = r#"[ -e /state/ran ] || { touch /state/ran; echo "importing row $((40 + 2))"; exec tail -c 200000000 /dev/zero; }; exec sleep 9999"#;

fn deploy(server: &TestNode, node: &str, limit: &str, script: &str) {
    let container = json!({
        "name": "app", "image": busybox::IMAGE, "command": ["sh", "-c", script],
        "resources": {"limits": {"memory": limit}}, "volumeMounts": [{"name": "state", "mountPath": "/state"}],
    });
    let pod = json!({
        "metadata": {"labels": {"app": "web"}},
        "spec": {"nodeName": node, "terminationGracePeriodSeconds": 0, "containers": [container], "volumes": [{"name": "state", "emptyDir": {}}]},
    });
    let deployment = json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"namespace": "shop", "name": "web"},
        "spec": {"selector": {"matchLabels": {"app": "web"}}, "template": pod},
    });
    server.apply(&deployment.to_string());
}

fn run(node: &TestNode, line: &str) -> crate::common::CommandResult {
    node.coracle(&line.split(' ').collect::<Vec<_>>())
}

fn history(node: &TestNode, arguments: &str) -> Value {
    let printed = run(node, &format!("history -o=json {arguments}")).stdout;
    serde_json::from_str(&printed).unwrap_or_default()
}

fn events_of<'a>(report: &'a Value, wanted: &str) -> Vec<&'a Value> {
    let events = report["events"].as_array().into_iter().flatten();
    events.filter(|event| event["type"] == wanted).collect()
}

fn a_kill_is_remembered_for_those_who_may_read_it() {
    let mut lab = Lab::cluster(1, 1);
    let receiver = Receiver::start(lab.host());
    let (server, agent) = (&lab.nodes[0], lab.nodes[1].name.clone());
    let directory = tempfile::tempdir().unwrap();
    let archive = directory.path().join("busybox.tar");
    busybox::write_archive(&archive);
    run(server, &format!("image import {}", archive.display())).must();
    run(server, &format!("alerts set {} --after=1s", receiver.url)).must();
    run(server, "create namespace shop").must();

    deploy(server, &agent, "16Mi", GROW_ONCE);
    let killed_pod = await_kill(server);
    deploy(server, &agent, "64Mi", "exec sleep 9999");
    run(
        server,
        &format!("-n shop wait --for=delete pod/{killed_pod} --timeout=60s"),
    )
    .must();

    the_kill_is_named_after_its_pod_has_gone(server, &killed_pod);
    last_lines_stay_out_of_what_is_passed_on(server, &agent);
    users_see_what_their_rights_cover(server, &agent);
    a_power_cut_and_a_damaged_file_cost_only_usage(&mut lab, &receiver);
    a_new_owner_of_the_name_sees_none_of_it(&lab.nodes[0]);
    assert!(!receiver.bodies("POST").concat().contains(LAST_WORDS));
}

/// The peak lasts for a moment, long before the first sample. Returns the pod's name.
fn await_kill(server: &TestNode) -> String {
    let mut report = Value::Null;
    assert!(eventually(|| {
        report = seen(history(server, "shop deploy/web"));
        !events_of(&report, "exit").is_empty()
    }));

    let exit = events_of(&report, "exit")[0];
    assert_eq!(exit["reason"], "OOMKilled");
    assert_eq!(exit["lastLines"], json!([LAST_WORDS]));
    let total = &report["workloads"][0]["total"];
    for peak in [exit, total].map(|part| part["memoryPeakBytes"].as_u64().unwrap()) {
        assert!((15 << 20..=16 << 20).contains(&peak), "{report}");
    }
    exit["pod"].as_str().unwrap().to_owned()
}

fn the_kill_is_named_after_its_pod_has_gone(server: &TestNode, pod: &str) {
    assert!(eventually(|| run(server, "status").ok));
    let advice = "is only the old limit, so it needed more than that; the limit is 64 MiB now";
    let gone = format!("-n shop why {pod}");
    for (line, expected) in [
        ("status", advice),
        ("why", advice),
        ("-n shop why deployment/web", advice),
        (&gone, "does not exist any more"),
    ] {
        let said = run(server, line).stdout;
        assert!(
            said.contains(expected) && said.contains(LAST_WORDS),
            "{line}: {said}"
        );
    }

    // The replacement of the pod was asked for, and is no exit.
    assert_eq!(events_of(&history(server, "shop"), "exit").len(), 1);
    run(server, "history --since=yesterday")
        .must()
        .must_say("ran out of memory at its limit of 16 MiB");
    let cut = run(server, "history --since=90d").stderr;
    assert!(cut.contains("nodes keep only 30 days"), "{cut}");
    run(server, "history shp").must_fail_with("there is no application shp");
}

fn last_lines_stay_out_of_what_is_passed_on(server: &TestNode, agent: &str) {
    let board = format!("/api/v1/nodes/{agent}/proxy/stats/board");
    for (passed_on, mention) in [
        (run(server, "status -o=json"), "ContainerOutOfMemory"),
        (run(server, "report -"), "ContainerOutOfMemory"),
        (server.kubectl(&["get", "--raw", &board]), "OOMKilled"),
    ] {
        let text = passed_on.stdout;
        assert!(
            text.contains(mention) && !text.contains(LAST_WORDS),
            "{text}"
        );
    }
}

fn grant_view(server: &TestNode) {
    run(
        server,
        "-n shop create rolebinding viewer --clusterrole=view --user=viewer",
    )
    .must();
}

fn users_see_what_their_rights_cover(server: &TestNode, agent: &str) {
    grant_view(server);
    run(
        server,
        "-n shop create role lister --verb=list --resource=pods",
    )
    .must();
    run(
        server,
        "-n shop create rolebinding lister --role=lister --user=lister",
    )
    .must();

    run(server, "--as=viewer history shop")
        .must()
        .must_say(LAST_WORDS);
    let own = history(server, "--as=viewer shop");
    assert_eq!(own["workloads"][0]["name"], "web", "{own}");
    let without_logs = history(server, "--as=lister shop");
    assert_eq!(events_of(&without_logs, "exit")[0]["lastLines"], json!([]));
    assert_eq!(
        without_logs["withheld"],
        json!(["lastLines", "nodes", "problems"])
    );

    for (arguments, right) in [
        (
            "--as=viewer history kube-system",
            "list pods in namespace kube-system",
        ),
        ("--as=viewer history", "list pods in namespace default"),
        (&format!("--as=viewer history node/{agent}"), "get nodes"),
        ("--as=stranger history shop", "list pods in namespace shop"),
    ] {
        run(server, arguments).must_fail_with(right);
    }
    let direct = format!("/api/v1/nodes/{agent}/proxy/history");
    (server.kubectl(&["--as=viewer", "get", "--raw", &direct])).must_fail_with("forbidden");
}

fn a_power_cut_and_a_damaged_file_cost_only_usage(lab: &mut Lab, receiver: &Receiver) {
    lab.nodes[1].kill_hard();
    power_off(&lab.nodes[1]);
    let agent = lab.nodes[1].name.clone();
    let partial = run(&lab.nodes[0], "history shop");
    let note = format!("The history of node {agent} is missing");
    assert!(
        !partial.ok && partial.stdout.contains(&note),
        "{}",
        partial.stdout
    );
    assert!(eventually(
        || seen(receiver.states()).contains(&"firing".to_owned())
    ));

    fs::write(lab.nodes[1].data_dir().join("history/usage-a"), "rot").unwrap();
    lab.nodes[1].up_unready();
    let server = &lab.nodes[0];
    assert!(eventually(|| {
        let status = run(server, "status");
        status.ok && status.stdout.contains("HistoryIncomplete")
    }));

    let report = history(server, &format!("node/{agent}"));
    assert_eq!(
        events_of(&report, "start")[1]["after"],
        "powerCut",
        "{report}"
    );
    assert_eq!(events_of(&report, "damage")[0]["file"], "usage");
    let exits = events_of(&report, "exit");
    assert_eq!(
        (exits.len(), &exits[0]["lastLines"]),
        (1, &json!([LAST_WORDS]))
    );
    let has_ended = |problem: &&Value| problem["isUrgent"] == true && problem["state"] == "ended";
    assert!(
        events_of(&report, "problem").iter().any(has_ended),
        "{report}"
    );
}

fn a_new_owner_of_the_name_sees_none_of_it(server: &TestNode) {
    run(server, "delete namespace shop --wait").must();
    run(server, "create namespace shop").must();
    grant_view(server);

    let seen_by_viewer = history(server, "--as=viewer shop");
    assert_eq!(
        [&seen_by_viewer["events"], &seen_by_viewer["workloads"]],
        [&json!([]); 2]
    );
    run(server, "history shop").must_say(LAST_WORDS);
}
