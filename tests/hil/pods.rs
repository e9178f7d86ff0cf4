//! Pods on every board, and the network between them.

use crate::Case;
use crate::board::Board;
use crate::lab::Lab;
use crate::ran::run;
use serde_json::Value;
use std::process::Command;

pub const CASES: &[Case] = &[
    Case::new("pod", pod),
    Case::new("kubectl", kubectl),
    Case::new("reached from all", reached_from_all),
    Case::new("overlay", overlay),
];

/// A pod for one board that mounts the board's own programs, so that it needs no image. It serves a web page, unless
/// `command` is set: that runs once.
pub fn manifest(name: &str, board: &Board, command: &str) -> String {
    let node = &board.entry.name;
    // With a memory request the pod is not BestEffort, so it may start although the board still reports memory
    // pressure.
    let (restarts, resources) = if command.is_empty() {
        ("Always", "requests: {memory: 8Mi}")
    } else {
        ("Never", "")
    };
    let mut directories = vec!["bin", "lib", "usr"];
    directories.extend((board.arch == "x86_64").then_some("lib64"));
    let mounts = directories
        .iter()
        .map(|it| format!("{{name: {it}, mountPath: /{it}, readOnly: true}}"))
        .collect::<Vec<_>>()
        .join(", ");
    let volumes = directories
        .iter()
        .map(|it| format!("{{name: {it}, hostPath: {{path: /{it}}}}}"))
        .collect::<Vec<_>>()
        .join(", ");
    format!(
        "apiVersion: v1
kind: Pod
metadata: {{name: {name}}}
spec:
  nodeSelector: {{kubernetes.io/hostname: {node}}}
  restartPolicy: {restarts}
  terminationGracePeriodSeconds: 0
  containers:
  - {{name: main, image: coracle.local/hello, imagePullPolicy: Never, command: [{command}], resources: {{{resources}}}, volumeMounts: [{mounts}]}}
  volumes: [{volumes}]
"
    )
}

/// Creates the board's pod, or replaces it.
pub fn pod(lab: &Lab, number: usize) -> String {
    let board = &lab.boards[number];
    let name = &board.entry.name;
    let manifest = manifest(&format!("on-{name}"), board, "");
    board.output_of(&format!(
        "coracle delete pod on-{name} --ignore-not-found\ncoracle apply -f - <<'POD'\n{manifest}POD\n\
         coracle wait --for=condition=Ready pod/on-{name} --timeout=120s || {{ coracle describe pod on-{name}; exit 1; }}"
    ));
    address(lab, number)
}

fn address(lab: &Lab, number: usize) -> String {
    let board = &lab.boards[number];
    let pod = board.object(&format!("pod on-{}", board.entry.name));
    let address = pod["status"]["podIP"].as_str();
    address.expect("the pod has an address").to_owned()
}

/// Finds the board's pod, reads its logs and runs a command in it, with the test machine's kubectl through the board's
/// own API.
fn kubectl(lab: &Lab, number: usize) -> String {
    let board = &lab.boards[number];
    let pod = format!("on-{}", board.entry.name);
    let kubeconfig = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&kubeconfig, board.output_of("coracle kubeconfig")).unwrap();
    let server = format!("https://127.0.0.1:{}", board.forward(6443));
    let kubectl = |arguments: &[&str]| {
        let mut kubectl = Command::new("kubectl");
        kubectl.arg("--kubeconfig").arg(kubeconfig.path());
        run(kubectl.args(["--server", &server]).args(arguments)).must()
    };
    let phase = kubectl(&["get", "pod", &pod, "-o", "jsonpath={.status.phase}"]);
    assert_eq!(phase.stdout, "Running");
    kubectl(&["logs", &pod]).must_say("listens on port");
    kubectl(&["exec", &pod, "--", "/bin/hostname"]).must_say(&pod);
    let version = kubectl(&["version"]).stdout;
    let lines = version.lines().filter(|line| line.contains("Version: v"));
    lines.collect::<Vec<_>>().join(", ")
}

/// The container's ID, which changes with a restart.
pub fn container(board: &Board, pod: &str) -> Value {
    let pod = board.object(&format!("pod {pod}"));
    let container = &pod["status"]["containerStatuses"][0];
    Value::from(vec![
        container["containerID"].clone(),
        container["restartCount"].clone(),
    ])
}

/// Fetches the pod's page from the pods of all boards, its own included.
fn reached_from_all(lab: &Lab, number: usize) -> String {
    let address = address(lab, number);
    for board in &lab.boards {
        let from = &board.entry.name;
        let page = board.output_of(&format!(
            "coracle exec on-{from} -- /bin/sh -c 'export PATH=/bin:/usr/bin; timeout 20 wget -q -O - http://{address}:8080/'"
        ));
        let host = format!("on-{}", lab.boards[number].entry.name);
        assert!(page.contains(&host), "from {from}: {page}");
    }
    format!("from {} boards", lab.boards.len())
}

/// Pings another board's pod and measures the throughput to it.
fn overlay(lab: &Lab, number: usize) -> String {
    let board = &lab.boards[number];
    let other = lab.other(number).unwrap_or(board);
    let other_number = (number + 1) % lab.boards.len();
    let (from, to) = (&board.entry.name, &other.entry.name);
    let address = address(lab, other_number);
    let echoes = board.output_of(&format!(
        "coracle exec on-{from} -- /bin/sh -c 'PATH=/bin:/usr/bin; ping -c 5 -w 20 {address}'"
    ));
    let round_trip = echoes.lines().last().unwrap_or_default();
    let round_trip = round_trip.rsplit("= ").next().unwrap_or_default();
    if !board.sh("command -v iperf3").ok || !other.sh("command -v iperf3").ok {
        return format!("round trip {round_trip}; no iperf3 there");
    }
    // The server ends after one client.
    other.output_of(&format!("coracle exec on-{to} -- /usr/bin/iperf3 -s -1 -D"));
    let client = format!("coracle exec on-{from} -- /usr/bin/iperf3 -c {address} -t 3 -J");
    let measured: Value =
        serde_json::from_str(&board.output_of(&client)).expect("iperf3 prints JSON");
    let rate = measured["end"]["sum_received"]["bits_per_second"].as_f64();
    let rate = rate.unwrap_or_else(|| panic!("iperf3 measured nothing: {measured}")) / 1e6;
    assert!(rate > 0.0, "no byte arrived");
    format!("{rate:.0} Mbit/s, round trip {round_trip}")
}
