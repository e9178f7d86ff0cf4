//! The direct binds of a Compose project: in its backups, and on their way into the claim and out of it.

use crate::backups::RESTIC;
use crate::common::host::{Need, require};
use crate::common::power::forget_memory;
use crate::common::{eventually, wait_for_output};
use crate::compose_board::Board;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;
use std::fs;
use std::os::unix::fs::{MetadataExt, chown};

tests![
    direct_binds_are_backed_up_and_restored_with_the_volumes,
    binds_move_into_the_claim_and_back,
    a_new_project_has_direct_binds_and_keeps_its_files_at_a_shutdown
];

fn a_new_project_has_direct_binds_and_keeps_its_files_at_a_shutdown() {
    let mut board = Board::start("/etc/os-release");
    board.compose("down").must();

    let file = board.text("home/compose.yaml");
    for verb in ["up -d", "create", "run --rm app true"] {
        let line = format!("compose -p new -f {file} --data-dir=/nowhere {verb}");
        board.lab.nodes[0]
            .coracle(&line.split(' ').collect::<Vec<_>>())
            .must_fail_with("--binds copied");
    }
    board
        .compose("-p new up -d")
        .must_say("binds: (none) -> direct");
    board.compose("-p new exec app touch /data/new /own").must();
    assert!(board.path("home/data/new").exists());

    let node = &mut board.lab.nodes[0];
    kill(Pid::from_raw(node.pid().cast_signed()), Signal::SIGPWR).unwrap();
    node.wait_for_crash();
    forget_memory(node);
    node.up();
    assert!(eventually(|| board.compose("-p new exec app true").ok));
    board.compose("-p new exec app ls /own").must();
}

fn direct_binds_are_backed_up_and_restored_with_the_volumes() {
    let board = Board::start("documents");
    board.inside("printf good > /data/f; printf good > /db/f; chown 7:8 /data/f");
    board
        .try_back_up()
        .must_fail_with("would lack the writable mounts");
    board
        .compose(&format!("up -d --host-path {}", board.text("documents")))
        .must();
    let said = board.back_up();
    said.must_say(&format!("leaves out {}.", board.text("documents")));

    board.inside(
        "printf bad > /data/f; printf bad > /db/f; printf bad > /app.conf; touch /data/later",
    );
    fs::write(board.path("home/site/index"), "two").unwrap();
    // An editor of the namespace asks for the backup's files in another directory.
    let forged = json!({"node": "", "binds": [{"source": board.text("victim"), "claimPath": "volumes/db", "isFile": false}]});
    let forged = format!("coracle.dev/compose-binds={forged}");
    board
        .coracle(&[
            "annotate",
            "pvc",
            "data",
            "-n",
            "home",
            "--overwrite",
            &forged,
        ])
        .must();
    board
        .coracle(&["volume", "restore", "data", "-n", "home", "--replace"])
        .must();
    assert!(!board.path("victim").exists());
    board.compose("up -d").must();
    assert_eq!(
        board.inside("cat /data/* /db/f /app.conf /site/index; ls /data"),
        "goodgoodonetwof\n"
    );
    assert_eq!(board.path("home/data/f").metadata().unwrap().uid(), 7);
    assert_eq!(board.read("home/data.replaced-1/f"), "bad");

    // The new claim's backups have the binds too, and a missing one must not look empty.
    board
        .coracle(&["volume", "backup", "data", "-n", "home"])
        .must()
        .must_say("includes the direct binds");
    fs::rename(board.path("home/data"), board.path("unmounted")).unwrap();
    board
        .coracle(&["volume", "backup", "data", "-n", "home"])
        .must_fail_with("home/data");
}

fn binds_move_into_the_claim_and_back() {
    require(Need::ReplicatedVolumes);
    let board = Board::start("/etc/os-release");
    board.import_restic();
    board.inside("printf direct > /data/f; printf volume > /db/f; ln -s f /data/link");
    chown(board.path("home/data/f"), Some(7), Some(8)).unwrap();

    // Another computer has other directories.
    let file = board.path("home/compose.yaml");
    let remote = [
        "compose",
        "-f",
        file.to_str().unwrap(),
        "up",
        "-d",
        "--data-dir=/nowhere",
    ];
    board.lab.nodes[0]
        .coracle(&remote)
        .must_fail_with("run this command there");

    // The data does not fit, so the project goes on as it was.
    fs::write(board.path("home/data/large"), vec![1; 40 << 20]).unwrap();
    board
        .compose(&format!("up -d --replicated 32Mi --copy-image {RESTIC}"))
        .must_fail_with("the binds stay where they were");
    board.inside("rm /data/large");
    assert!(!board.path("home/data/large").exists());

    board
        .compose("up -d --replicated 32Mi")
        .must_say("now live in the claim");
    assert_eq!(
        board.inside("cat /data/link /db/f; stat -c %u /data/f; printf claim > /data/f"),
        "directvolume7\n"
    );
    assert_eq!(board.read("home/data/f"), "direct");

    // The outdated directory may go. Settings still follow their sources, but only with `up`.
    coracle_host::remove_dir_all(board.path("home/data")).unwrap();
    for file in ["home/app.conf", "home/site/index"] {
        fs::write(board.path(file), "two").unwrap();
    }
    for line in ["restart", "-p home restart"] {
        board
            .compose(line)
            .must_fail_with("Files of app have changed");
    }
    board.compose("stop").must();
    board.compose("start").must_fail_with("--keep-old-files");
    board.compose("up -d").must();
    assert_eq!(
        board.inside("cat /data/f /app.conf /site/index"),
        "claimtwotwo"
    );

    board.compose("up -d --binds direct").must();
    assert_eq!(board.read("home/data/link"), "claim");
    board.inside("printf again > /data/f");
    assert_eq!(board.read("home/data/f"), "again");

    board
        .compose("export db ../db")
        .must_fail_with("is running");
    board.compose("stop").must();
    board.compose("export db ../db").must();
    assert_eq!(board.read("db/f"), "volume");
    wait_for_output(|| board.compose("ps -a"), &["Stopped"]);
    assert!(eventually(|| !board
        .coracle(&["status"])
        .stdout
        .contains("home/app")));
}
