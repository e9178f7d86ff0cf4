//! Boards whose clocks differ and jump, and boards that were off for longer than their certificates last.

use crate::common::suite::cannot_run;
use crate::common::{TestNode, eventually, run, seen};
use crate::lab::Lab;
use crate::pod::{Pod, container_process};
use jiff::Timestamp;
use std::fs;
use std::os::unix::fs::FileExt;
use std::process::Command;

tests![
    wrong_clocks_and_a_new_leader_do_not_move_the_cluster_time,
    deadlines_and_tokens_outlast_jumps_of_the_only_server,
    a_site_returns_after_its_certificates_have_expired,
];

const HOUR: i32 = 3600;
const YEAR: i32 = 365 * 24 * HOUR;

/// Shifts the system clock of one node process, by patching `clock_gettime` in its copy of the vDSO.
fn shift_clock(node: &TestNode, seconds: i32) {
    if !cfg!(target_arch = "x86_64") {
        cannot_run("needs x86_64, whose machine code shifts the clock");
    }

    let pid = node.pid().to_string();
    let hex = |text: &str| u64::from_str_radix(text, 16).unwrap();
    let maps = fs::read_to_string(format!("/proc/{pid}/maps")).unwrap();
    let line = maps.lines().find(|line| line.ends_with("[vdso]")).unwrap();
    let range: Vec<u64> = line.split(['-', ' ']).take(2).map(hex).collect();

    let memory = fs::File::options()
        .read(true)
        .write(true)
        .open(format!("/proc/{pid}/mem"))
        .unwrap();
    let mut image = vec![0; (range[1] - range[0]) as usize];
    memory.read_exact_at(&mut image, range[0]).unwrap();
    let copy = tempfile::NamedTempFile::new().unwrap();
    fs::write(&copy, image).unwrap();
    let symbols = run(Command::new("nm").arg("-D").arg(copy.path()))
        .must()
        .stdout;
    let symbol = symbols
        .lines()
        .find(|line| line.contains("__vdso_clock_gettime"))
        .unwrap();
    let entry = range[0] + hex(&symbol[..16]);

    // The system call, and for CLOCK_REALTIME `tv_sec += seconds`.
    let code = [
        &b"\xb8\xe4\0\0\0\x0f\x05\x85\xff\x75\x07\x48\x81\x06"[..],
        &seconds.to_le_bytes(),
        b"\xc3",
    ];
    let stub = range[1] - 32;
    let jump = [&b"\xe9"[..], &((stub - entry - 5) as i32).to_le_bytes()];
    run(Command::new("kill").args(["-STOP", &pid])).must();
    memory.write_all_at(&code.concat(), stub).unwrap();
    memory.write_all_at(&jump.concat(), entry).unwrap();
    run(Command::new("kill").args(["-CONT", &pid])).must();
}

fn is_shifted_by(time: &str, seconds: i32) -> bool {
    let expected = Timestamp::now().as_second() + i64::from(seconds);
    seen(time)
        .parse()
        .is_ok_and(|time: Timestamp| time.as_second().abs_diff(expected) < 120)
}

/// Waits until the server takes a write, and dates it `seconds` from the true time.
fn await_cluster_time(server: &TestNode, seconds: i32) {
    let create = [
        "create",
        "-f",
        "-",
        "--validate=false",
        "--request-timeout=3s",
        "-o=jsonpath={.metadata.creationTimestamp}",
    ];
    let object =
        r#"{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"generateName": "time-"}}"#;
    assert!(
        eventually(|| is_shifted_by(&server.kubectl_input(&create, object).stdout, seconds)),
        "{}",
        server.log()
    );
}

fn join_agent(lab: &mut Lab) {
    let token = lab.token(&["--role=agent"]);
    let number = lab.add_node();
    lab.join(number, 1, &token, "agent");
    lab.await_ready(number);
}

fn wrong_clocks_and_a_new_leader_do_not_move_the_cluster_time() {
    let mut lab = Lab::cluster(3, 0);
    lab.await_voters(0, 3);
    for (node, seconds) in lab.nodes.iter().zip([2 * YEAR, -2 * HOUR, -3 * YEAR]) {
        shift_clock(node, seconds);
    }

    join_agent(&mut lab);
    shift_clock(&lab.nodes[3], 5 * HOUR);
    let pod = format!("pod/{}", Pod::on(&lab, 3).name);
    assert!(is_shifted_by(
        &lab.nodes[0].value("default", &pod, "{.status.startTime}"),
        0
    ));
    let title = format!("clock of node {} is 5h ahead", lab.nodes[3].name);
    assert!(eventually(|| {
        let status = lab.nodes[0].coracle(&["status", "-o=json"]);
        status.ok
            && status.stdout.contains(&title)
            && status.stdout.matches("\"ClockSkew\"").count() == 4
    }));

    let leader = lab.leader(0).unwrap();
    lab.nodes[leader].kill_hard();
    for other in (0..3).filter(|number| *number != leader) {
        await_cluster_time(&lab.nodes[other], 0);
    }
}

fn deadlines_and_tokens_outlast_jumps_of_the_only_server() {
    let lab = Lab::cluster(1, 1);
    let server = &lab.nodes[0];
    server.apply(&format!(
        r#"{{"apiVersion": "batch/v1", "kind": "Job", "metadata": {{"name": "long"}}, "spec": {{"activeDeadlineSeconds": 3600,
        "template": {{"spec": {{"nodeName": "{}", "activeDeadlineSeconds": 3600, "restartPolicy": "Never",
        "containers": [{{"name": "main", "image": "coracle.local/hello"}}]}}}}}}}}"#,
        lab.nodes[1].name
    ));
    server.wait_for("default", "job/long", "{.status.ready}", "1");
    let of_pod = |path: &str| {
        server
            .kubectl(&["get", "pods", &format!("-o=jsonpath={{.items[*]{path}}}")])
            .must()
            .stdout
    };
    let process = container_process(&of_pod(".metadata.uid"));
    let token = || {
        fs::read(format!(
            "/proc/{process}/root/var/run/secrets/kubernetes.io/serviceaccount/token"
        ))
        .unwrap()
    };
    let status = of_pod(".status");

    for (seconds, jump) in [(2 * YEAR, "jumped ahead by"), (-2 * HOUR, "jumped back by")] {
        let before = token();
        shift_clock(server, seconds);
        await_cluster_time(server, seconds);
        // The change makes the controller check the deadline.
        server
            .kubectl(&[
                "annotate",
                "--overwrite",
                "job/long",
                &format!("shift={seconds}"),
            ])
            .must();
        assert!(eventually(|| token() != before));

        let renewed = token();
        assert_eq!(of_pod(".status"), status);
        assert_eq!(
            server.value("default", "job/long", "{.status.conditions}"),
            ""
        );
        assert!(token() == renewed, "the token is renewed without a pause");

        // This is the first hour after the boot, so the record moves with the clock.
        let history = server.coracle(&["history", "--since=10m"]);
        history.must_say(jump).must_say("begins");
    }
}

fn a_site_returns_after_its_certificates_have_expired() {
    let mut lab = Lab::cluster(3, 1);
    lab.await_voters(0, 3);
    lab.nodes.iter_mut().for_each(TestNode::kill_hard);

    // The second server and the agent do not know the time.
    let later = (Timestamp::now().as_second() + i64::from(2 * YEAR)).to_string();
    for number in [0, 2] {
        coracle_host::mirror::write(&lab.nodes[number].data_dir().join("time"), later.as_bytes())
            .unwrap();
    }
    lab.nodes.iter_mut().rev().for_each(TestNode::up_unready);

    for server in &lab.nodes[..3] {
        await_cluster_time(server, 0);
    }
    join_agent(&mut lab);
    assert!(Pod::on(&lab, 3).reaches(&Pod::on(&lab, 4)));
}
