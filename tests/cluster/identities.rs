//! One identity, one board: copied cards, missing disks, lost keys, wrong times and newer formats.

use crate::common::{TestNode, eventually, run, seen};
use crate::lab::Lab;
use coracle_host::mirror;
use std::fs;
use std::process::Command;

tests![
    a_copied_card_is_kept_out_and_a_lost_identity_joins_again,
    a_missing_disk_or_a_newer_format_changes_nothing,
    one_wrong_time_stays_on_its_node_and_one_command_corrects_all,
];

/// The year 2089.
const WRONG_TIME: u64 = 3_767_225_600;

fn a_copied_card_is_kept_out_and_a_lost_identity_joins_again() {
    let mut lab = Lab::cluster(1, 1);
    let copy = lab.add_node();
    let name = lab.nodes[1].name.clone();
    let (original, copied) = (lab.nodes[1].data_dir(), lab.nodes[copy].data_dir());
    run(Command::new("cp").arg("-a").args([&original, &copied])).must();
    mirror::remove(&copied.join("host.json")).unwrap();
    let own_name = std::mem::replace(&mut lab.nodes[copy].name, name.clone());
    run(&mut lab.nodes[copy].up_command()).must_fail_with("this node is kept out");
    lab.nodes[copy].name = own_name;
    let both = format!(
        "Two boards have the identity of {name}: the one at {} is connected, the one at {}",
        lab.address(1),
        lab.address(copy)
    );
    lab.nodes[0].coracle(&["status"]).must_fail_with(&both);
    assert!(lab.nodes[1].is_up());

    lab.nodes[1].stop();
    lab.nodes[1].options.clear();
    let volume = original.join("storage/precious");
    fs::create_dir_all(&volume).unwrap();
    mirror::remove(&original.join("identity/node.key")).unwrap();
    run(&mut lab.nodes[1].up_command())
        .must_fail_with(&format!("Run `coracle node remove {name}`"));
    lab.nodes[0].coracle(&["node", "remove", &name]).must();
    let token = lab.token(&[]);
    lab.join(1, 0, &token, "agent");
    lab.await_ready(1);
    assert!(volume.exists());

    lab.nodes[1].stop();
    lab.nodes[1].options.clear();
    mirror::remove(&original.join("cluster.json")).unwrap();
    run(&mut lab.nodes[1].up_command()).must_fail_with("this node was in a cluster");
    let token = lab.token(&[]);
    lab.join(1, 0, &token, "agent");
    assert!(
        eventually(|| original.join("cluster.json").exists()),
        "{}",
        lab.nodes[1].log()
    );
}

fn a_missing_disk_or_a_newer_format_changes_nothing() {
    let mut node = TestNode::start();
    node.kubectl(&["create", "configmap", "precious"]).must();
    node.stop();
    let (data, disk) = (node.data_dir(), node.data_dir().with_file_name("unmounted"));
    fs::rename(&data, &disk).unwrap();
    run(&mut node.up_command()).must_fail_with("a node has run here, but its data is gone");
    assert!(!data.join("pki").exists() && !data.join("store").exists());
    coracle_host::remove_dir_all(&data).unwrap();
    fs::rename(&disk, &data).unwrap();

    let format = fs::read(data.join("format")).unwrap();
    mirror::write(&data.join("format"), b"99 coracle 7.0.0\n").unwrap();
    run(&mut node.up_command())
        .must_fail_with("has format 99")
        .must_fail_with("start it with coracle 7.0.0");
    mirror::write(&data.join("format"), &format).unwrap();

    coracle_host::remove_dir_all(data.join("identity")).unwrap();
    run(&mut node.up_command()).must_fail_with("`coracle recover` gives it a new one");
    node.coracle(&[
        "recover",
        "--yes",
        &format!("--data-dir={}", data.display()),
    ])
    .must();
    node.up();
    node.kubectl(&["get", "configmap", "precious"]).must();
}

fn one_wrong_time_stays_on_its_node_and_one_command_corrects_all() {
    let mut lab = Lab::cluster(3, 1);
    lab.await_voters(0, 3);
    let is_wrong = |node: &TestNode| {
        let floor = fs::read_to_string(node.data_dir().join("time")).unwrap_or_default();
        seen(floor)
            .parse()
            .is_ok_and(|floor: u64| floor >= WRONG_TIME)
    };
    let set_wrong = |node: &mut TestNode| {
        node.stop();
        mirror::write(
            &node.data_dir().join("time"),
            WRONG_TIME.to_string().as_bytes(),
        )
        .unwrap();
        let before = node.log().len();
        node.up_unready();
        assert!(eventually(|| node.log()[before..]
            .matches("mesh: connected")
            .count()
            >= 2));
    };
    let write = |node: &TestNode, name: &str| {
        let create = ["create", "configmap", name, "--request-timeout=3s"];
        assert!(
            eventually(|| {
                let ran = seen(node.kubectl(&create));
                ran.ok || ran.stderr.contains("already exists")
            }),
            "{}",
            node.log()
        );
    };
    set_wrong(&mut lab.nodes[2]);
    write(&lab.nodes[0], "one-is-wrong");
    assert!(![0, 1, 3].iter().any(|number| is_wrong(&lab.nodes[*number])));

    set_wrong(&mut lab.nodes[1]);
    assert!(eventually(|| is_wrong(&lab.nodes[0])));
    assert!(eventually(|| seen(
        lab.nodes[0].coracle(&["certs", "reset-time"])
    )
    .stdout
    .contains("4 node(s)")));
    for (number, node) in lab.nodes[..3].iter().enumerate() {
        write(node, &format!("corrected-{number}"));
    }
    assert!(eventually(|| !lab.nodes.iter().any(is_wrong)));
}
