//! Voters that die, and voters whose disk stalls or is full.

use crate::common::{eventually, run, seen};
use crate::lab::Lab;
use crate::load::{Load, client};
use crate::pod::Pod;
use k8s_openapi::api::core::v1::{Namespace, Node};
use kube::api::ListParams;
use std::process::Command;
use std::time::{Duration, Instant};

tests![
    a_dead_voter_is_replaced,
    a_leader_with_a_stalled_disk_is_replaced =
        || at_high_priority(a_leader_with_a_stalled_disk_is_replaced),
    a_full_disk_does_not_disturb_other_servers,
    a_server_with_no_space_for_its_log_still_answers,
];

/// The longest flush of a worn SD card.
const STALL: Duration = Duration::from_secs(7);

/// Runs a test and its nodes ahead of the other tests, so that its deadline measures the election and not their load.
fn at_high_priority(test: fn()) {
    let thread = std::thread::spawn(move || {
        let thread = nix::unistd::gettid().to_string();
        run(Command::new("renice").args(["-15", "-p", &thread])).must();
        test();
    });
    if let Err(panic) = thread.join() {
        std::panic::resume_unwind(panic);
    }
}

fn a_dead_voter_is_replaced() {
    let mut lab = Lab::new();
    lab.options = vec!["--replace-voters-after=10s".to_owned()];
    lab.start_first_server();
    lab.join_nodes(4, 0);
    let leader = lab.await_voters(0, 3);
    let voting = |lab: &Lab, node| matches!(lab.role(leader, node).as_deref(), Some("voter"));
    let spare = (0..4)
        .find(|node| *node != leader && !voting(&lab, *node))
        .expect("three of four vote");
    let dead = (0..4)
        .find(|node| *node != leader && *node != spare)
        .unwrap();
    let load = Load::begin(&lab, &[leader]);
    lab.nodes[dead].kill_hard();
    let start = Instant::now();
    let replaced = eventually(|| voting(&lab, spare) && !voting(&lab, dead));
    assert!(replaced, "{:?}", lab.roles(leader));
    println!(
        "a dead voter was replaced after {} s",
        start.elapsed().as_secs()
    );
    load.await_writes(&[leader], "after the replacement");

    // The operator removes the dead node, and a new server joins in its place.
    let name = lab.nodes[dead].name.clone();
    lab.nodes[leader].coracle(&["node", "remove", &name]).must();
    let gone = eventually(|| lab.role(leader, dead).is_none());
    assert!(gone, "{:?}", lab.roles(leader));
    let created = lab.nodes[leader].coracle(&["token", "create"]).must();
    let fresh = lab.add_node();
    lab.join(fresh, leader, created.stdout.trim(), "server");
    let joined = eventually(|| lab.role(leader, fresh).is_some());
    assert!(joined, "{}", lab.nodes[fresh].log());
    let ready = "{.status.conditions[?(@.type==\"Ready\")].status}";
    let node = format!("node/{}", lab.nodes[fresh].name);
    lab.nodes[leader].wait_for("default", &node, ready, "True");

    // The new server is up to date, so it becomes the next voter.
    lab.nodes[spare].kill_hard();
    let replaced = eventually(|| voting(&lab, fresh) && !voting(&lab, spare));
    assert!(replaced, "{:?}", lab.roles(leader));
    load.await_writes(&[leader], "after the second replacement");
    load.stop_and_check(&lab, "two voters died and were replaced", &[leader, fresh]);
}

fn a_leader_with_a_stalled_disk_is_replaced() {
    let mut lab = Lab::new();
    lab.add_node();
    lab.nodes[0].use_ext4_disk(2048);
    lab.nodes[0].up();
    lab.join_nodes(3, 0);
    // The first server leads until there is a reason to replace it.
    assert_eq!(lab.await_voters(0, 3), 0);
    let load = Load::begin(&lab, &[1, 2]);
    let namespaces = kube::Api::<Namespace>::all(load.runtime.block_on(client(&lab.nodes[0])));
    let nodes = kube::Api::<Node>::all(load.runtime.block_on(client(&lab.nodes[0])));
    let frozen = lab.nodes[0].freeze();
    let start = Instant::now();
    // These begin before the server knows of the stall, which takes a second.
    let early_reads = load.runtime.spawn(async move {
        loop {
            namespaces.get("default").await.unwrap();
            if start.elapsed() > Duration::from_millis(500) {
                return start.elapsed();
            }
        }
    });
    let moved = eventually(|| lab.leader(1).is_some_and(|leader| leader != 0));
    let after = start.elapsed();
    // The stalled server cannot write its raft log, and must still answer through the new leader.
    // It may hear of that leader later than the other server does.
    let list_nodes = || load.runtime.block_on(nodes.list(&ListParams::default()));
    assert!(eventually(|| seen(list_nodes()).is_ok()));
    assert!(
        start.elapsed() < STALL,
        "the request had to wait for the disk; new leader after {after:?}"
    );
    // Not timed, because kubectl's start takes seconds on a busy machine. The disk is still frozen.
    lab.nodes[0].kubectl(&["get", "nodes"]).must();
    load.await_writes(&[1, 2], "while a disk stalls");
    std::thread::sleep(STALL.saturating_sub(start.elapsed()));
    drop(frozen);
    let took = load.runtime.block_on(early_reads).unwrap();
    assert!(took < STALL, "an early read waited {took:?} for the disk");
    assert!(moved, "the server with the stalled disk still leads");
    assert!(
        after < STALL,
        "leadership only moved once the disk worked again"
    );
    println!("a stalled disk: new leader after {} ms", after.as_millis());
    assert!(lab.nodes[0].is_up(), "{}", lab.nodes[0].log());
    load.await_writes(&[1, 2], "after the stall");
    load.stop_and_check(&lab, "the leader's disk stalled for 7 s", &[0, 1, 2]);
    assert!(lab.nodes[0].is_up(), "{}", lab.nodes[0].log());
}

fn a_full_disk_does_not_disturb_other_servers() {
    let mut lab = Lab::new();
    lab.add_node();
    lab.nodes[0].use_ext4_disk(512);
    lab.nodes[0].up();
    lab.join_nodes(3, 0);
    assert_eq!(lab.await_voters(0, 3), 0);
    let load = Load::begin(&lab, &[1, 2]);
    let ballast = lab.nodes[0].fill_disk();
    let start = Instant::now();
    let moved = eventually(|| lab.leader(1).is_some_and(|leader| leader != 0));
    assert!(moved, "the server with the full disk still leads");
    println!(
        "a full disk: new leader after {} ms",
        start.elapsed().as_millis()
    );
    load.await_writes(&[1, 2], "with one disk full");
    drop(ballast);
    load.await_writes(&[1, 2], "with free space again");
    load.stop_and_check(&lab, "the leader's disk was full", &[0, 1, 2]);

    // A follower can still append within the space it has reserved, so it sees writes that other servers take and those
    // sent to itself.
    let _ballast = lab.nodes[0].fill_disk();
    for node in [1, 0] {
        let name = format!("written-through-{node}");
        let create = ["create", "configmap", &name, "--from-literal=a=b"];
        lab.nodes[node].kubectl(&create).must();
        lab.nodes[0].kubectl(&["get", "configmap", &name]).must();
    }
    assert!(lab.nodes[0].is_up(), "{}", lab.nodes[0].log());
}

fn a_server_with_no_space_for_its_log_still_answers() {
    /// More than a server has reserved on its disk.
    const WRITTEN_MIB: usize = 6;
    let mut lab = Lab::new();
    lab.add_node();
    lab.nodes[0].use_ext4_disk(512);
    lab.nodes[0].up();
    lab.join_nodes(3, 0);
    lab.await_voters(0, 3);
    let pod = Pod::on(&lab, 0);
    lab.nodes[0]
        .kubectl(&[
            "create",
            "rolebinding",
            "reads",
            "--clusterrole=view",
            "--user=reader",
        ])
        .must();
    let _ballast = lab.nodes[0].fill_disk();
    let moved = eventually(|| lab.leader(1).is_some_and(|leader| leader != 0));
    assert!(moved, "the server with the full disk still leads");
    let literal = format!("--from-literal=a={}", "x".repeat(100_000));
    for number in 0..WRITTEN_MIB * 10 {
        let name = format!("large-{number}");
        lab.nodes[1]
            .kubectl(&["create", "configmap", &name, &literal])
            .must();
    }
    assert!(
        eventually(|| lab.nodes[0]
            .log()
            .contains("the raft log cannot be written")),
        "{}",
        lab.nodes[0].log()
    );

    lab.nodes[1]
        .kubectl(&["create", "configmap", "elsewhere"])
        .must();
    lab.nodes[0]
        .kubectl(&["get", "configmap", "elsewhere"])
        .must();
    lab.nodes[0]
        .kubectl(&["create", "configmap", "here"])
        .must();
    lab.nodes[0]
        .kubectl(&["get", "configmap", "here", "--as=reader"])
        .must();
    // A pod may be what fills the disk: its node must still learn that it was deleted.
    lab.nodes[1]
        .kubectl(&["delete", "pod", &pod.name, "--timeout=60s"])
        .must();
    assert!(lab.nodes[0].is_up(), "{}", lab.nodes[0].log());
}
