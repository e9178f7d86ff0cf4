//! The direct binds of a Compose project: in its backups, and on their way into the claim and out of it.

use crate::backups::RESTIC;
use crate::common::host::{Need, require, require_programs};
use crate::common::{eventually, program, run, wait_for_output};
use crate::compose_board::Board;
use serde_json::json;
use std::fs;
use std::os::unix::fs::{MetadataExt, chown};

tests![
    direct_binds_are_backed_up_and_restored_with_the_volumes,
    binds_move_into_the_claim_and_back,
    a_terminal_without_an_answer_gets_copied_binds
];

fn a_terminal_without_an_answer_gets_copied_binds() {
    require_programs(&["script"]);
    let board = Board::start("/etc/os-release");
    board.compose("down").must();

    // Each case is a project of its own. `keyboard` is a redirection, and `script` runs on the terminal.
    let up = |name: &str, keyboard: &str, script: &str| {
        let line = format!(
            "[ -p ../keyboard ] || mkfifo ../keyboard; timeout 120 script -qefc '{script}' ../{name}.screen {keyboard}"
        );
        let up = format!("{} compose -p {name} up -d", program().display());
        let mut shell = board.command("bash");
        shell.env("UP", up).env("SHELL", "/bin/bash");
        let said = run(shell.args(["-c", &line])).must();

        board
            .compose(&format!("-p {name} exec app touch /data/{name}"))
            .must();
        let is_direct = board.path(&format!("home/data/{name}")).exists();
        board.compose(&format!("-p {name} down")).must();
        match (said.stdout.contains("[Y/n]"), is_direct) {
            (true, true) => "asked, direct",
            (true, false) => "asked, copied",
            (false, true) => "direct",
            (false, false) => "copied",
        }
    };

    let answer = |name: &str, typed: &str| {
        let prompt = format!("until grep -qs Y/n ../{name}.screen; do sleep 0.1; done");
        let keyboard = format!("< <(timeout 120 sh -c '{prompt}' 2>&-; echo {typed})");
        up(name, &keyboard, "$UP")
    };

    assert_eq!(answer("yes", "yes"), "asked, direct");
    assert_eq!(answer("enter", ""), "asked, direct");
    assert_eq!(answer("no", "n"), "asked, copied");
    assert_eq!(up("closed", "< /dev/null", "$UP"), "asked, copied");
    assert_eq!(up("silent", "<> ../keyboard", "$UP"), "asked, copied");
    assert_eq!(
        up("job", "<> ../keyboard", "set -m; $UP & wait $!"),
        "copied"
    );
    let reads_on = "read && $UP && read next && [ $next = ls ]";
    assert_eq!(up("pasted", r"<<< $'first\nls'", reads_on), "copied");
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
    assert!(
        board
            .compose("restart")
            .must()
            .stderr
            .contains("it keeps its copies")
    );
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
