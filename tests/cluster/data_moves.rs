//! A node's data directory moves, by the command and by hand, while a pod writes to a local and a replicated claim.

use crate::common::host::{Need, require};
use crate::common::{
    CommandResult, TestNode, eventually, in_mount_namespace, power, run, seen, wait_for_output,
};
use crate::lab::Lab;
use crate::services::clients::import_busybox;
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

tests![
    the_command_loses_no_row_wherever_it_is_killed,
    // It renames a directory that has a mount.
    claims_follow_a_copy_that_was_made_while_their_pods_ran =
        || in_mount_namespace(claims_follow_a_copy_that_was_made_while_their_pods_ran),
];

/// It goes on from the last row of each claim, and notes each synced one outside. So a lost row is noted twice.
const WRITER: &str = r"
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  volumeClaimTemplates:
  - metadata: {name: local}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}
  - metadata: {name: replicated}
    spec: {storageClassName: coracle-replicated, accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 1
      volumes: [{name: notes, hostPath: {path: NOTES}}]
      containers:
      - name: main
        image: test.local/busybox:1
        volumeMounts: [{name: local, mountPath: /local}, {name: replicated, mountPath: /replicated}, {name: notes, mountPath: /notes}]
        command:
        - sh
        - -c
        - |
          write() {
            touch /$1/rows; row=`wc -l < /$1/rows`
            while row=$((row + 1)) && echo $row | dd of=/$1/rows oflag=append conv=notrunc,fsync status=none; do
              echo $row >> /notes/$1; sleep 0.1
            done
          }
          trap exit TERM; write local & write replicated & wait
";

struct Board {
    lab: Lab,
    files: tempfile::TempDir,
}

impl Board {
    fn start() -> Board {
        require(Need::ReplicatedVolumes);
        let (lab, files) = (Lab::cluster(1, 0), tempfile::tempdir().unwrap());
        import_busybox(&lab, &[0]);
        lab.nodes[0].apply(&WRITER.replace("NOTES", &files.path().to_string_lossy()));
        let board = Board { lab, files };
        board.await_rows(&["local", "replicated"]);
        board
    }

    fn node(&mut self) -> &mut TestNode {
        &mut self.lab.nodes[0]
    }

    fn rows(&self, claim: &str) -> Vec<String> {
        let text = std::fs::read_to_string(self.files.path().join(claim));
        text.unwrap_or_default()
            .lines()
            .map(str::to_owned)
            .collect()
    }

    /// Waits for new rows, and checks that none was lost.
    #[track_caller]
    fn await_rows(&self, claims: &[&str]) {
        for claim in claims {
            let before = self.rows(claim).len();
            let goes_on = eventually(|| self.rows(claim).len() > before + 3);
            assert!(goes_on, "{claim}: {}", self.lab.nodes[0].log());
            let rows = self.rows(claim);
            assert_eq!(
                rows.iter().collect::<BTreeSet<_>>().len(),
                rows.len(),
                "{claim}: {rows:?}"
            );
        }
    }

    /// Starts the node, and checks that the pod's new rows reach the data directory in `place`.
    #[track_caller]
    fn start_in(&mut self, place: &Path) {
        self.node().up();
        let written = || {
            let line = "cat \"$0\"/storage/pvc-*/rows";
            run(Command::new("sh").args(["-c", line]).arg(place))
                .stdout
                .len()
        };
        let before = written();
        assert!(
            eventually(|| written() > before),
            "{}",
            self.lab.nodes[0].log()
        );
        self.await_rows(&["local", "replicated"]);
    }

    fn move_command(&self, target: &Path) -> Command {
        let mut command = self
            .lab
            .command_in(0, &crate::common::program().to_string_lossy());
        command.arg("move-data").arg(target);
        command.arg("--data-dir").arg(self.lab.nodes[0].data_dir());
        command
    }

    fn status(&self) -> CommandResult {
        self.lab.nodes[0].coracle(&["status", "-o", "json"])
    }
}

fn copy(from: &Path, to: &Path) {
    // The mounts of pods are left out.
    run(Command::new("cp")
        .args(["--archive", "--one-file-system"])
        .args([from, to]))
    .must();
}

fn the_command_loses_no_row_wherever_it_is_killed() {
    let mut board = Board::start();
    let (data_dir, target) = (board.node().data_dir(), board.files.path().join("ssd"));
    run(&mut board.move_command(board.files.path())).must_fail_with("is not empty");
    run(&mut board.move_command(&data_dir.join("below"))).must_fail_with("within each other");

    for step in ["Stopping", "Copying", "Verifying"] {
        let mut command = board
            .move_command(&target)
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let mut said = BufReader::new(command.stderr.take().unwrap()).lines();
        assert!(said.any(|line| line.unwrap().starts_with(step)), "{step}");
        command.kill().unwrap();
        command.wait().unwrap();

        board.node().stop();
        board.start_in(&data_dir);
    }

    run(&mut board.move_command(&target)).must();
    assert_eq!(data_dir.canonicalize().unwrap(), target);
    board.node().stop();

    // The disk is missing, and then comes late.
    let away = board.files.path().join("away");
    std::fs::rename(&target, &away).unwrap();
    run(&mut board.node().up_command()).must_fail_with("its disk is missing");
    std::fs::rename(&away, &target).unwrap();
    coracle_host::remove_dir_all(data_dir.with_extension("before-move")).unwrap();
    board.start_in(&target);
    assert!(!board.status().stdout.contains("DataInTwoPlaces"));
}

fn claims_follow_a_copy_that_was_made_while_their_pods_ran() {
    let mut board = Board::start();
    let card = board.node().data_dir();
    let [first, second] = ["first", "second"].map(|name| board.files.path().join(name));

    // Only the service is stopped, and a link takes the directory's place.
    board.node().stop();
    // Earlier releases have no such record.
    coracle_host::mirror::remove(&card.join("location.json")).unwrap();
    copy(&card, &first);
    board.await_rows(&["local"]);
    std::fs::rename(&card, card.with_extension("old")).unwrap();
    std::os::unix::fs::symlink(&first, &card).unwrap();
    board.start_in(&first);
    wait_for_output(
        || board.status(),
        &["DataInTwoPlaces", "keeps their older copies"],
    );
    coracle_host::remove_dir_all(first.join("outdated")).unwrap();

    // The board boots with another --data-dir.
    board.node().stop();
    std::fs::create_dir(&second).unwrap();
    let moved: PathBuf = second.join("data");
    copy(&first, &moved);
    board.await_rows(&["local"]);
    power::power_off(board.node());
    board.node().use_disk(second.clone());
    board.start_in(&moved);

    // An earlier release writes to the old place again.
    let old = board
        .node()
        .value("default", "pv", "{.items[*].spec.hostPath.path}");
    assert!(Path::new(old.trim()).starts_with(&card), "{old}");
    board.node().stop();
    run(Command::new("touch")
        .arg("--date=tomorrow")
        .arg(Path::new(old.trim()).join("rows")))
    .must();
    board.start_in(&moved);
    assert!(eventually(
        || seen(board.status().stdout).contains("in two places")
    ));
}
