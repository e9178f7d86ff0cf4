//! The commands that move or delete a Compose project's data, when they are killed, cancelled or refused.

use crate::common::background::Background;
use crate::common::{eventually, program, run};
use crate::compose_board::Board;
use std::fs;
use std::io::{BufRead, BufReader};
use std::process::Stdio;

tests![
    a_restore_without_its_command_ends_or_is_cancelled,
    a_killed_move_of_binds_can_be_repeated,
    a_move_leaves_no_data_behind,
    only_volumes_are_deleted
];

const RESTORE: [&str; 6] = ["volume", "restore", "data", "-n", "home", "--replace"];

/// Kills the command when it prints `text`.
#[track_caller]
fn kill_at(board: &Board, arguments: &[&str], text: &str) {
    let (reader, writer) = std::io::pipe().unwrap();
    let mut command = board.command(&program().to_string_lossy());
    command
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(writer.try_clone().unwrap())
        .stderr(writer);
    let _process = Background::spawn(&mut command);
    drop(command);

    let mut said = String::new();
    let has_said = BufReader::new(reader)
        .lines()
        .map(Result::unwrap)
        .any(|line| {
            said.push_str(&line);
            line.contains(text)
        });
    assert!(has_said, "{arguments:?} has not said {text:?}: {said}");
}

fn write_everywhere(board: &Board, text: &str) {
    board.inside(&format!(
        "printf {text} > /data/f; printf {text} > /db/f; printf {text} > /app.conf"
    ));
}

#[track_caller]
fn expect_everywhere(board: &Board, text: &str) {
    assert_eq!(board.inside("cat /data/f /db/f /app.conf"), text.repeat(3));
}

fn a_restore_without_its_command_ends_or_is_cancelled() {
    let board = Board::start("/etc/os-release");
    let scheduling = |verb| board.coracle(&[verb, &board.lab.nodes[0].name]).must();
    // The restore's Job waits for the node.
    let abandon_restore = || {
        scheduling("cordon");
        kill_at(&board, &RESTORE, "Filling the new volume");
        for line in ["up -d", "start", "restart", "run --rm app true"] {
            board.compose(line).must_fail_with("restore still runs");
        }
    };
    // The leader starts the project, and a script's own `start` still succeeds.
    let await_start = || {
        assert!(eventually(|| board.compose("exec app true").ok));
        board.compose("start").must();
    };
    write_everywhere(&board, "old");
    board.back_up();
    write_everywhere(&board, "new");

    // A directory that cannot be replaced is refused before anything stops.
    let data = board.text("home/data");
    run(board.command("mount").args(["--bind", &data, &data])).must();
    let refused = board.coracle(&RESTORE);
    run(board.command("umount").args(["--lazy", &data])).must();
    refused.must_fail_with("is a mount point");
    expect_everywhere(&board, "new");

    abandon_restore();
    board
        .coracle(&["volume", "cancel", "data", "-n", "home"])
        .must();
    scheduling("uncordon");
    await_start();
    expect_everywhere(&board, "new");
    let namespace = board
        .coracle(&["get", "namespace", "home", "-o", "yaml"])
        .must();
    assert!(
        !namespace.stdout.contains("restores-binds"),
        "{}",
        namespace.stdout
    );

    abandon_restore();
    scheduling("uncordon");
    await_start();
    expect_everywhere(&board, "old");
    assert_eq!(board.read("home/data.replaced-1/f"), "new");

    // It happens once.
    write_everywhere(&board, "later");
    board.compose("restart").must();
    expect_everywhere(&board, "later");

    // As after the restore of a cluster, the binds are still in the claim, and nobody has allowed that they replace files.
    board.compose("stop").must();
    let volume = board.lab.nodes[0].value("home", "pvc/data", "{.spec.volumeName}");
    let claim = board.lab.nodes[0].value("home", &format!("pv/{volume}"), "{.spec.hostPath.path}");
    fs::create_dir_all(format!("{claim}/project/data")).unwrap();
    fs::write(format!("{claim}/project/data/f"), "saved").unwrap();
    let pending = r#"coracle.dev/compose-restores-binds={"volume":"old","stopped":["app"],"needsConsent":true}"#;
    board
        .coracle(&["annotate", "namespace", "home", pending])
        .must();

    board
        .compose("start")
        .must_fail_with("may be newer than the backup");
    assert_eq!(board.read("home/data/f"), "later");
    fs::remove_file(board.path("home/data/f")).unwrap();
    board.compose("start").must();
    assert_eq!(board.inside("cat /data/f"), "saved");
}

fn a_killed_move_of_binds_can_be_repeated() {
    let board = Board::start("/etc/os-release");
    for (number, (mode, moment)) in [
        ("copied", "to project/data"),
        ("direct", "Copied project/app.conf"),
        ("copied", "now live in the claim"),
        ("direct", "Removed"),
    ]
    .into_iter()
    .enumerate()
    {
        let text = number.to_string();
        write_everywhere(&board, &text);
        let up = ["compose", "up", "-d", "--binds", mode];
        kill_at(&board, &up, moment);

        board.coracle(&up).must();
        expect_everywhere(&board, &text);
        board.inside("printf where > /data/f");
        assert_eq!(
            board.read("home/data/f") == "where",
            mode == "direct",
            "{mode} at {moment}"
        );

        // A backup would take the outdated directory for the data.
        let claim = board
            .coracle(&["get", "pvc", "data", "-n", "home", "-o", "yaml"])
            .must();
        assert_eq!(
            claim.stdout.contains("project/data"),
            mode == "direct",
            "{}",
            claim.stdout
        );
    }
}

fn a_move_leaves_no_data_behind() {
    let board = Board::start("/etc/os-release");
    let plain = board.read("home/compose.yaml");
    let set_file = |text: &str| fs::write(board.path("home/compose.yaml"), text).unwrap();
    let with_worker = |source: &str, extension: &str| {
        let worker = format!(
            "{{image: 'test.local/busybox:1', stop_grace_period: 1s, volumes: ['{source}:/work']}}"
        );
        let services = plain.replace("services:", &format!("services:\n  worker: {worker}"));
        set_file(&format!("{services}x-coracle: {{{extension}}}"));
    };
    let in_worker = |script| {
        board
            .coracle(&["compose", "exec", "worker", "sh", "-ec", script])
            .must()
            .stdout
    };

    with_worker("./data/inner", "claim_paths: [./data/inner]");
    board.compose("up -d").must_fail_with("stored elsewhere");
    let both = "'./data:/data', './data/inner:/data/inner'";
    set_file(
        &board
            .read("home/compose.yaml")
            .replace("'./data:/data'", both),
    );
    board.compose("up -d").must();
    in_worker("printf inner > /work/f");
    board
        .compose("up -d --binds copied")
        .must_fail_with("cannot move");
    assert_eq!(in_worker("cat /work/f"), "inner");

    with_worker("./work", "");
    board
        .compose("up -d --claim-path=")
        .must_fail_with("Confirm with --yes");
    board.compose("up -d --claim-path= --yes").must();
    in_worker("printf direct > /work/f");
    set_file(&plain);
    board
        .compose("up -d --binds copied")
        .must_fail_with("worker is not in the file");

    // The data of a service that is left out moves too.
    with_worker("./work", "");
    board.compose("up -d --binds copied").must();
    assert_eq!(in_worker("cat /work/f; printf claim > /work/f"), "direct");
    board
        .compose("up -d --binds direct --without worker --remove-orphans")
        .must();
    board
        .compose("up -d")
        .must_say("remembers --without for worker");
    board
        .compose("up -d --without=")
        .must_say("without: worker -> (none)");
    assert_eq!(in_worker("cat /work/f"), "claim");
}

fn only_volumes_are_deleted() {
    let board = Board::start("documents");
    let file = board
        .read("home/compose.yaml")
        .replace("'db:/db'", "'db:/db', /unnamed");
    fs::write(board.path("home/compose.yaml"), file).unwrap();
    let fill = || {
        board.compose("up -d").must();
        board.inside("for place in data db unnamed outside; do printf $place > /$place/f; done");
    };
    let remaining = || {
        board.compose("up -d").must();
        board.inside("ls /data/f /db/f /outside/f /unnamed/f 2> /dev/null | xargs")
    };

    fill();
    board.compose("rm -v").must();
    board.compose("rm -sv").must_fail_with("--force");
    assert_eq!(remaining(), "/data/f /db/f /outside/f /unnamed/f\n");
    board.compose("rm -fsv").must();
    assert_eq!(remaining(), "/data/f /db/f /outside/f\n");

    // A one-off must not take a service's objects with it.
    board
        .compose("run --rm --name app app true")
        .must_fail_with("name of a service");

    for line in ["down -v", "down -v --binds"] {
        fill();
        board.compose(line).must();
        assert_eq!(
            [board.read("home/data/f"), board.read("documents/f")],
            ["data", "outside"]
        );
        assert_eq!(remaining(), "/data/f /outside/f\n");
    }
}
