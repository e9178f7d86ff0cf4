//! Pod networking: host ports, the host network, connections during a restart of the node process, and repair of links
//! and rules that another program removed.

use crate::busybox::IMAGE;
use crate::common::seen;
use crate::common::{CommandResult, TestNode, eventually, free_port, run};
use crate::{import_busybox, namespace};
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

tests![
    ports_of_the_node_lead_to_pods,
    a_pod_in_the_hosts_network_has_the_nodes_address,
    connections_outlive_the_node_process,
];

/// A pod that echoes its input, with this host port.
fn apply_echo(node: &TestNode, space: &str, name: &str, host_port: u16) {
    let manifest = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": {
        "terminationGracePeriodSeconds": 0,
        "containers": [{"name": "main", "image": IMAGE, "command": ["nc", "-ll", "-p", "7", "-e", "cat"],
            "ports": [{"containerPort": 7, "hostPort": host_port}]}]
    }});
    node.kubectl_input(&["-n", space, "apply", "-f", "-"], &manifest.to_string())
        .must();
    node.wait_for(space, &format!("pod/{name}"), "{.status.phase}", "Running");
}

fn connect(port: u16) -> Option<TcpStream> {
    let connection = TcpStream::connect(("127.0.0.1", port)).ok()?;
    let patience = Some(Duration::from_secs(5));
    connection.set_read_timeout(patience).ok()?;
    Some(connection)
}

fn answers(connection: &mut TcpStream) -> bool {
    let mut answer = [0; 5];
    connection.write_all(b"ahoy\n").is_ok()
        && connection.read_exact(&mut answer).is_ok()
        && answer == *b"ahoy\n"
}

fn ports_of_the_node_lead_to_pods() {
    let node = namespace("host-ports");
    let port = free_port();
    apply_echo(&node, "host-ports", "echo", port);
    assert!(eventually(
        || connect(port).is_some_and(|mut one| answers(&mut one))
    ));
    // From the pod itself, by the node's address on the bridge.
    let script = format!(
        "echo ahoy | timeout 5 nc $(ip route | sed -n 's/default via \\([0-9.]*\\).*/\\1/p') {port}"
    );
    let exec = [
        "-n",
        "host-ports",
        "exec",
        "echo",
        "--",
        "sh",
        "-c",
        &script,
    ];
    assert!(eventually(|| node.kubectl(&exec).stdout == "ahoy\n"));
    node.kubectl(&["-n", "host-ports", "delete", "pod", "echo"])
        .must();
    assert!(eventually(|| seen(connect(port)).is_none()));
}

fn a_pod_in_the_hosts_network_has_the_nodes_address() {
    let node = namespace("host-network");
    let manifest = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "host"}, "spec": {
        "terminationGracePeriodSeconds": 0, "hostNetwork": true,
        "containers": [{"name": "main", "image": IMAGE, "command": ["sleep", "3600"]}]
    }});
    let apply = ["-n", "host-network", "apply", "-f", "-"];
    node.kubectl_input(&apply, &manifest.to_string()).must();
    node.wait_for("host-network", "pod/host", "{.status.phase}", "Running");
    let status = node.value("host-network", "pod/host", "{.status}");
    let status: Value = serde_json::from_str(&status).expect("a status");
    assert_eq!(status["podIP"], status["hostIP"]);
    assert_eq!(status["podIPs"], status["hostIPs"]);
}

/// Runs `coracle net state`. It does not use the API, so it needs the data directory.
fn state(node: &TestNode) -> CommandResult {
    let data_dir = node.data_dir();
    node.coracle(&["--data-dir", &data_dir.to_string_lossy(), "net", "state"])
}

fn connections_outlive_the_node_process() {
    let mut node = TestNode::start();
    import_busybox(&node);
    let port = free_port();
    apply_echo(&node, "default", "echo", port);
    let mut connection = None;
    assert!(eventually(|| {
        connection =
            connect(port).filter(|one| one.try_clone().is_ok_and(|mut one| answers(&mut one)));
        connection.is_some()
    }));
    let mut connection = connection.expect("a connection");
    node.kill_hard();
    assert!(answers(&mut connection), "without a node process");
    assert!(connect(port).is_some_and(|mut one| answers(&mut one)));
    node.up();
    assert!(answers(&mut connection), "with the next one");

    assert!(eventually(|| state(&node).ok));
    let table = format!("coracle-{}", node.bridge());
    let chains = || -> Vec<String> {
        let listing = run(Command::new("nft").args(["list", "table", "inet", &table])).stdout;
        let lines = listing.lines().map(str::trim);
        let mut chains: Vec<_> = lines
            .filter(|line| line.starts_with("chain "))
            .map(str::to_owned)
            .collect();
        chains.sort();
        chains
    };
    let all = chains();
    assert!(!all.is_empty());
    for harm in [
        vec!["nft", "delete", "table", "inet", &table],
        vec!["ip", "link", "del", node.bridge()],
    ] {
        run(Command::new(harm[0]).args(&harm[1..])).must();
        let back = eventually(|| connect(port).is_some_and(|mut one| answers(&mut one)));
        assert!(back, "{harm:?}: {}", node.log());
        assert!(eventually(|| state(&node).ok), "{harm:?}");
        assert!(
            eventually(|| seen(chains()) == all),
            "{:?}\n{all:?}",
            chains()
        );
    }
}
