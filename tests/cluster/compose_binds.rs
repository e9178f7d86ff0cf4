//! The direct binds of a Compose project: in its backups, and on their way into the claim and out of it.

use crate::backups::{RESTIC, write_restic_image};
use crate::common::host::{Need, require};
use crate::common::{CommandResult, eventually, run, wait_for_output};
use crate::lab::Lab;
use crate::services::clients::import_busybox;
use serde_json::json;
use std::fs;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::PathBuf;
use tempfile::TempDir;

tests![
    direct_binds_are_backed_up_and_restored_with_the_volumes,
    binds_move_into_the_claim_and_back
];

const PROJECT: &str = r"
name: home
services:
  app:
    image: test.local/busybox:1
    volumes: ['./data:/data', './app.conf:/app.conf', './site:/site:ro', 'db:/db', 'OUTSIDE:/outside']
    stop_grace_period: 1s
volumes: {db: }
";

struct Board {
    lab: Lab,
    files: TempDir,
}

impl Board {
    /// `outside` is the source of a bind that is no part of the project.
    fn start(outside: &str) -> Board {
        let board = Board {
            lab: Lab::cluster(1, 0),
            files: tempfile::tempdir().unwrap(),
        };
        import_busybox(&board.lab, &[0]);
        fs::create_dir_all(board.path("home/site")).unwrap();
        fs::write(
            board.path("home/compose.yaml"),
            PROJECT.replace("OUTSIDE", &board.path(outside).to_string_lossy()),
        )
        .unwrap();
        for file in ["home/app.conf", "home/site/index"] {
            fs::write(board.path(file), "one").unwrap();
        }
        board.compose("up -d --binds direct").must();
        board
    }

    fn path(&self, name: &str) -> PathBuf {
        self.files.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    fn coracle(&self, arguments: &[&str]) -> CommandResult {
        let mut command = self
            .lab
            .command_in(0, &crate::common::program().to_string_lossy());
        command
            .env("KUBECONFIG", self.lab.nodes[0].kubeconfig())
            .current_dir(self.path("home"));
        run(command.args(arguments))
    }

    fn compose(&self, line: &str) -> CommandResult {
        self.coracle(
            &["compose"]
                .into_iter()
                .chain(line.split(' '))
                .collect::<Vec<_>>(),
        )
    }

    #[track_caller]
    fn inside(&self, script: &str) -> String {
        self.coracle(&["compose", "exec", "app", "sh", "-ec", script])
            .must()
            .stdout
    }
}

fn direct_binds_are_backed_up_and_restored_with_the_volumes() {
    let board = Board::start("documents");
    let text = |name: &str| board.path(name).to_string_lossy().into_owned();
    write_restic_image(&text("image"));
    board.coracle(&["image", "import", &text("image")]).must();
    fs::create_dir(board.path("stick")).unwrap();
    fs::write(board.path("password"), "sesame").unwrap();

    board.inside("printf good > /data/f; printf good > /db/f; chown 7:8 /data/f");
    let line = format!(
        "volume backup data -n home --image {RESTIC} --repository {} --password-file {}",
        text("stick"),
        text("password")
    );
    let said = board.coracle(&line.split(' ').collect::<Vec<_>>()).must();
    said.must_say(&format!("leaves out {}.", text("documents")));

    board.inside(
        "printf bad > /data/f; printf bad > /db/f; printf bad > /app.conf; touch /data/later",
    );
    fs::write(board.path("home/site/index"), "two").unwrap();
    // An editor of the namespace asks for the backup's files in another directory.
    let forged = json!({"node": "", "binds": [{"source": text("victim"), "claimPath": "volumes/db", "isFile": false}]});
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
    write_restic_image(&board.path("image").to_string_lossy());
    board
        .coracle(&["image", "import", &board.path("image").to_string_lossy()])
        .must();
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
