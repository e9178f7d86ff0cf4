//! `coracle upgrade --cluster`: all nodes in turns, from one server.

use crate::common::{eventually, program, run};
use crate::health::receiver::Receiver;
use crate::lab::Lab;
use crate::pod::Pod;
use std::path::{Path, PathBuf};
use std::process::Command;

tests![nodes_are_upgraded_in_turns_and_a_bad_binary_stops_at_the_first];

/// What a binary is recognised by.
pub const STAMP: &[u8] = b"\ncoracle binary v9.9.9+\n";

/// Builds a small program that becomes the program under test, which takes long to compress and to send. A copy that ends with
/// `broken` only prints its version.
pub fn small_program(directory: &Path) -> PathBuf {
    let (source, program) = (directory.join("small.rs"), directory.join("small"));
    let text = r#"use std::os::unix::process::CommandExt;
        fn main() {
            let is_broken = std::fs::read("/proc/self/exe").unwrap().ends_with(b"broken");
            if is_broken && std::env::args().nth(1).unwrap() != "version" {
                std::process::exit(3);
            }
            let error = std::process::Command::new("PROGRAM").args(std::env::args_os().skip(1)).exec();
            panic!("{error}");
        }"#;
    let text = text.replace("PROGRAM", crate::common::program().to_str().unwrap());
    std::fs::write(&source, text).unwrap();
    let mut rustc = Command::new("rustc");
    rustc.args([
        "--edition=2024",
        "-Ctarget-feature=+crt-static",
        "-Cstrip=symbols",
        "-o",
    ]);
    run(rustc.arg(&program).arg(&source)).must();
    program
}

fn nodes_are_upgraded_in_turns_and_a_bad_binary_stops_at_the_first() {
    let directory = tempfile::tempdir().unwrap();
    let file = |name: &str| directory.path().join(name);
    let copy = |from: &Path, name: &str, addition: &[u8]| {
        let content = [std::fs::read(from).unwrap(), addition.to_vec()].concat();
        std::fs::write(file(name), content).unwrap();
    };
    copy(&small_program(directory.path()), "new", STAMP);
    copy(&crate::common::host::busybox_program(), "bad", STAMP);
    let names = ["server", "agent"];
    let mut lab = Lab::new();
    for (number, role) in names.into_iter().enumerate() {
        lab.add_node();
        std::fs::copy(program(), file(role)).unwrap();
        lab.nodes[number].binary = Some(file(role));
        if number == 0 {
            lab.nodes[0].up();
        } else {
            let token = lab.token(&[]);
            lab.join(number, 0, &token, role);
            lab.await_ready(number);
        }
    }
    let pods = [0, 1].map(|node| Pod::on(&lab, node));
    let containers = || {
        pods.each_ref().map(|pod| {
            let status = "{.status.containerStatuses[0].containerID} {.status.containerStatuses[0].restartCount}";
            lab.nodes[0].value("default", &format!("pod/{}", pod.name), status)
        })
    };
    let before = containers();
    let data_dir = format!("--data-dir={}", lab.nodes[0].data_dir().display());
    let upgrade = |name: &str| {
        let binary = format!("--binary={}", file(name).display());
        lab.nodes[0].coracle(&["upgrade", "--cluster", &binary, &data_dir])
    };
    let bytes = |name: &str| std::fs::metadata(file(name)).unwrap().len();
    let (old, new) = (bytes("server"), bytes("new"));

    let stopped = upgrade("bad").must_fail_with("Stopped: it failed on the first node");
    assert!(
        stopped.stdout.contains("not a coracle"),
        "{}",
        stopped.stdout
    );
    assert!(
        !stopped.stdout.contains(&lab.nodes[1].name),
        "{}",
        stopped.stdout
    );
    assert_eq!(names.map(bytes), [old; 2]);

    let receiver = Receiver::start(lab.host());
    lab.nodes[0]
        .coracle(&["alerts", "set", &receiver.url, "--after=6s"])
        .must();
    upgrade("new").must_say("All 2 nodes have the new binary");
    assert_eq!(names.map(bytes), [new; 2]);
    assert_eq!(containers(), before, "a container was restarted");
    lab.nodes[0]
        .coracle(&["upgrade", "--cluster", &data_dir])
        .must_say("All 2 nodes have the new binary");
    let is_clean = || {
        let pods = lab.nodes[0].kubectl(&["get", "pods", "-A", "-l", "coracle.dev/upgrade"]);
        let images = names.iter().enumerate().map(|(number, _)| {
            let node = format!("--node={}", lab.nodes[number].name);
            lab.nodes[0].coracle(&["image", "ls", &node]).stdout
        });
        pods.stdout.is_empty()
            && images
                .into_iter()
                .all(|images| !images.contains("/upgrade"))
    };
    assert!(eventually(is_clean), "the upgrade left pods or images");
    assert_eq!(
        receiver.bodies("POST"),
        [""; 0],
        "the upgrade has raised an alarm"
    );
}
