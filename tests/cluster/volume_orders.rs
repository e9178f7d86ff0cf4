//! The leader restores and replicates claims, with the real restic.

use crate::backups::{RESTIC, write_restic_image};
use crate::common::host::{Need, require, require_programs};
use crate::common::{eventually, run, seen};
use crate::console::browser::Browser;
use crate::ordering::Servers;
use std::fs;
use std::process::Command;
use tempfile::TempDir;

tests![
    a_project_is_restored_without_its_client_and_its_leader,
    a_claim_is_replicated_without_its_client_and_its_leader,
];

const DEFAULT_IMAGE: &str = "docker.io/restic/restic:0.18.1";
/// The node of the project.
const BOARD: usize = 2;
const PASSWORD: &str = "sesame";
const PROJECT: &str = r"
name: home
services:
  app:
    image: test.local/restic:1
    command: [sleep, '9999']
    volumes: ['./data:/data', 'db:/db']
    stop_grace_period: 1s
volumes: {db: }
";
const APPLICATION: &str = r#"
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: NAME}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: NAME}
spec:
  selector: {matchLabels: {app: NAME}}
  template:
    metadata: {labels: {app: NAME}}
    spec:
      terminationGracePeriodSeconds: 1
      volumes: [{name: v, persistentVolumeClaim: {claimName: NAME}}]
      containers:
      - {name: c, image: "test.local/restic:1", command: [sleep, "9999"], volumeMounts: [{name: v, mountPath: /v}]}
"#;
const READER: &str = r"
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: reader}
rules: [{apiGroups: ['*'], resources: ['*'], verbs: [get, list]}]
";

struct Cluster {
    servers: Servers,
    files: TempDir,
}

impl Cluster {
    fn start() -> Cluster {
        let cluster = Cluster {
            servers: Servers::start(&[]),
            files: tempfile::tempdir().unwrap(),
        };
        write_restic_image(&cluster.path("image"));
        cluster.import("image");
        cluster
    }

    fn import(&self, archive: &str) {
        let (archive, node) = (self.path(archive), &self.servers.node().name);
        let line = format!("image import {archive} --node {node}");
        self.servers.call(&line).must();
    }

    fn path(&self, name: &str) -> String {
        self.files.path().join(name).display().to_string()
    }

    /// The user `clerk` may read everything, and change one namespace.
    fn add_clerk(&self, namespace: &str) {
        self.servers.node().apply(READER);
        for line in [
            "create clusterrolebinding reader --clusterrole=reader --user=clerk",
            &format!("create rolebinding clerk --clusterrole=admin --user=clerk -n {namespace}"),
        ] {
            self.servers.call(line).must();
        }
    }

    #[track_caller]
    fn await_output(&self, namespace: &str, workload: &str, script: &str, expected: &str) {
        let workload = format!("deployment/{workload}");
        let exec = [
            "exec", "-n", namespace, &workload, "--", "sh", "-ec", script,
        ];
        let output = || seen(self.servers.node().kubectl(&exec));
        assert!(eventually(|| output().stdout.trim() == expected));
    }

    fn open_claim(&self, namespace: &str, name: &str) -> Browser {
        let browser = self.servers.open_console();
        let page = format!("#/object/-/v1/persistentvolumeclaims/{namespace}/{name}");
        browser.evaluate(&format!("location.hash = '{page}'"));
        browser
    }

    /// While all nodes are cordoned, the Job that fills a volume waits.
    fn set_scheduling(&self, verb: &str) {
        let line = format!("{verb} --selector=kubernetes.io/hostname");
        assert!(eventually(|| seen(self.servers.call(&line)).ok));
    }

    /// `order` returns its client. Returns the operation's notes.
    #[track_caller]
    fn lose_client_and_leader<C>(
        &mut self,
        title: &str,
        order: impl FnOnce(&Cluster) -> C,
    ) -> String {
        self.set_scheduling("cordon");
        let client = order(self);
        assert!(eventually(|| {
            let operation = self.servers.operation(title);
            let parts = operation["parts"].to_string().to_lowercase();
            operation["state"] == "running" && parts.contains("filling")
        }));
        drop(client);

        self.servers.kill_leader_during(title);
        self.set_scheduling("uncordon");
        self.servers.await_end(title, "done")["notes"].to_string()
    }
}

fn a_project_is_restored_without_its_client_and_its_leader() {
    const TITLE: &str = "restore of claim home/data";
    const RESTORE: &str = "volume restore data -n home --replace";
    require_programs(&["script"]);
    let mut cluster = Cluster::start();
    let place = start_project(&cluster);
    let write = |cluster: &Cluster, text: &str| {
        let script = format!("printf {text} | tee /data/f > /db/f; echo written");
        cluster.await_output("home", "app", &script, "written");
    };
    let expect_restored = |cluster: &Cluster, notes: &str, kept: &str, text: &str| {
        cluster.await_output("home", "app", "cat /data/f /db/f", "savedsaved");
        let kept = cluster.path(kept);
        assert_eq!(fs::read_to_string(format!("{kept}/f")).unwrap(), text);
        assert!(
            notes.contains(&kept) && !notes.contains(PASSWORD),
            "{notes}"
        );
    };

    write(&cluster, "saved");
    let back_up = format!("volume backup data -n home --same-disk {place}");
    cluster.servers.call(&back_up).must();
    cluster.add_clerk("home");
    for line in [RESTORE, "volume restore --all"] {
        let refused = cluster.servers.call(&format!("{line} --as=clerk"));
        refused.must_fail_with("which is a step of this operation");
    }

    // The error would quote the password, which is a part of this path.
    let wrong = place.replace("/stick", &format!("/{PASSWORD}"));
    let failed = cluster.servers.call(&format!("{RESTORE} {wrong}"));
    let failed = failed.must_fail_with(&cluster.path("***"));
    assert!(!(failed.stdout + &failed.stderr).contains(PASSWORD));

    write(&cluster, "first");
    let notes = cluster.lose_client_and_leader(TITLE, |cluster| cluster.servers.spawn(RESTORE));
    expect_restored(&cluster, &notes, "disk/data.replaced-1", "first");

    let tasks =
        "get secrets -n kube-system -l coracle.dev/operation -o jsonpath={.items[*].data.task}";
    assert_eq!(cluster.servers.call(tasks).must().stdout, "");

    // The repeated command only shows the result that nobody has seen.
    write(&cluster, "second");
    cluster.servers.call(RESTORE).must().must_say("is done");

    let notes = cluster.lose_client_and_leader(TITLE, |cluster| {
        let browser = cluster.open_claim("home", "data");
        browser.press("Restore the newest backup");
        browser.see("home/data on");
        browser.press("Restore the newest backup");
        browser.see("is under way");
        browser.assert_without_exceptions();
        browser
    });
    expect_restored(&cluster, &notes, "disk/data.replaced-2", "second");
    a_lost_board_needs_consent_for_its_binds(&mut cluster);
}

/// The bind is a link to another disk. Returns the options for the repository.
fn start_project(cluster: &Cluster) -> String {
    for directory in ["home", "disk/data", "stick"] {
        fs::create_dir_all(cluster.path(directory)).unwrap();
    }
    std::os::unix::fs::symlink(cluster.path("disk/data"), cluster.path("home/data")).unwrap();
    fs::write(cluster.path("home/compose.yaml"), PROJECT).unwrap();
    fs::write(cluster.path("password"), PASSWORD).unwrap();

    let data_dir = cluster.servers.lab.nodes[BOARD].data_dir();
    let (file, data_dir) = (cluster.path("home/compose.yaml"), data_dir.display());
    let up = format!("compose -f {file} --data-dir={data_dir} up -d --binds direct");
    cluster.servers.call(&up).must();

    let (stick, password) = (cluster.path("stick"), cluster.path("password"));
    format!("--image {RESTIC} --repository {stick} --password-file {password}")
}

/// All nodes see the same directories, so the next one seems to have files of its own.
fn a_lost_board_needs_consent_for_its_binds(cluster: &mut Cluster) {
    cluster.servers.call("compose -p home stop").must();
    cluster.servers.lab.nodes[BOARD].kill_hard();
    let (servers, node) = (&cluster.servers, cluster.servers.node());
    let board = &servers.lab.nodes[BOARD].name;
    let remove = format!("node remove {board} --destroy-volumes");
    assert!(eventually(|| seen(servers.call(&remove)).ok));

    let file = cluster.path("disk/data/f");
    fs::write(&file, "newer").unwrap();

    servers
        .call("volume restore data -n home --replace --size 1Gi")
        .must_fail_with("has other files in");
    let question = format!("the files in {} on node-", cluster.path("home/data"));
    let refused = servers.call("volume restore --all");
    refused.must_fail_with(&question);
    assert_eq!(fs::read_to_string(&file).unwrap(), "newer");

    // On a terminal, the command asks and orders again.
    let line = format!(
        "{} volume restore --all",
        crate::common::program().display()
    );
    let mut terminal = Command::new("script");
    terminal.args(["--quiet", "--return", "--command", &line, "/dev/null"]);
    terminal.env("KUBECONFIG", node.kubeconfig());
    let answered = crate::common::run_with_input(&mut terminal, "y\n");
    answered
        .must()
        .must_say("1 restored, 0 left as they are, 0 failed");
    servers.call("compose -p home start").must();
    cluster.await_output("home", "app", "cat /data/f /db/f", "savedsaved");
}

fn a_claim_is_replicated_without_its_client_and_its_leader() {
    require(Need::ReplicatedVolumes);
    let mut cluster = Cluster::start();
    // The console's order names no image.
    let restic = run(Command::new("sh").args(["-c", "command -v restic"])).must();
    let (archive, program) = (cluster.path("default"), restic.stdout.trim());
    crate::busybox::write_archive_with_program(archive.as_ref(), DEFAULT_IMAGE, program.as_ref());
    cluster.import("default");

    for name in ["notes", "photos"] {
        let application = APPLICATION.replace("NAME", name);
        cluster.servers.node().apply(&application);
        cluster.await_output("default", name, "echo kept | tee /v/f", "kept");
    }
    let expect_class = |cluster: &Cluster, name: &str, class: &str| {
        cluster.await_output("default", name, "cat /v/f", "kept");
        let (node, claim) = (cluster.servers.node(), format!("pvc/{name}"));
        assert_eq!(
            node.value("default", &claim, "{.spec.storageClassName}"),
            class
        );
    };

    let line = format!("volume replicate notes --image {RESTIC}");
    cluster.add_clerk("default");
    let refused = cluster.servers.call(&format!("{line} --as=clerk"));
    refused.must_fail_with("cannot create configmaps in namespace kube-system");

    // A cancellation starts the workload again, with its old volume.
    cluster.set_scheduling("cordon");
    let client = cluster.servers.spawn(&line);
    let node = cluster.servers.node();
    node.wait_for("default", "deployment/notes", "{.spec.replicas}", "0");
    drop(client);
    let cancelled = cluster.servers.call("volume cancel notes");
    cancelled.must().must_say("stays as it is");
    assert!(cluster.servers.operation("replication").is_null());
    cluster.set_scheduling("uncordon");
    expect_class(&cluster, "notes", "coracle-local-path");

    let title = "replication of claim default/notes";
    cluster.lose_client_and_leader(title, |cluster| cluster.servers.spawn(&line));
    expect_class(&cluster, "notes", "coracle-replicated");

    cluster.lose_client_and_leader("replication of claim default/photos", |cluster| {
        let browser = cluster.open_claim("default", "photos");
        browser.press("Replicate");
        browser.see("its old one is kept");
        browser.press("Replicate");
        browser.see("is under way");
        browser.assert_without_exceptions();
        browser
    });
    expect_class(&cluster, "photos", "coracle-replicated");
}
