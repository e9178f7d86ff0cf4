//! Trials and rollbacks of releases, at a site with three servers of which only one has the options.

use crate::common::{TestNode, coracle, eventually, run, seen};
use crate::lab::Lab;
use serde_json::Value;
use std::fs;

tests![a_release_is_kept_when_it_works_and_only_then];

const SHOP: &str = r"
apiVersion: v1
kind: ConfigMap
metadata: {name: shop}
data: {CHECK: '$CHECK'}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: shop}
spec:
  selector: {matchLabels: {app: shop}}
  template:
    metadata: {labels: {app: shop}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: main
        image: test.local/shop:1
        command: [sh, -c, '$(CHECK) && exec sleep 9999']
        envFrom: [{configMapRef: {name: shop}}]
";

const MIGRATION: &str = r"
apiVersion: v1
kind: Namespace
metadata: {name: office}
---
apiVersion: batch/v1
kind: Job
metadata: {name: migrate, namespace: office}
spec:
  backoffLimit: 0
  ttlSecondsAfterFinished: 0
  template:
    spec:
      restartPolicy: Never
      volumes: [{name: host, hostPath: {path: $DIRECTORY}}]
      containers:
      - name: main
        image: test.local/shop:1
        command: [sh, -c, 'echo $RESULT >> /host/runs; $RESULT']
        volumeMounts: [{name: host, mountPath: /host}]
";

#[track_caller]
fn await_field(site: &TestNode, pointer: &str, number: u64) {
    let status = || {
        serde_json::from_str::<Value>(&site.coracle(&["release", "status", "-o=json"]).stdout)
            .unwrap_or_default()
    };
    assert!(
        eventually(|| seen(status()).pointer(pointer) == Some(&number.into())),
        "{}",
        site.log()
    );
}

#[track_caller]
fn await_shop(site: &TestNode, expected: &str) {
    let pod = || {
        site.kubectl(&[
            "get",
            "pods",
            "-o=name",
            "--field-selector",
            &format!("spec.nodeName={}", site.name),
        ])
        .stdout
    };
    assert!(eventually(|| seen(
        site.kubectl(&[
            "exec",
            pod().trim(),
            "--",
            "sh",
            "-c",
            "echo $(cat /etc/mark) $CHECK"
        ])
        .stdout
    )
    .trim()
        == expected));
}

fn a_release_is_kept_when_it_works_and_only_then() {
    let files = tempfile::tempdir().unwrap();
    let path = |name: &str| files.path().join(name).display().to_string();
    let release = |line: &str| {
        run(coracle()
            .arg("release")
            .args(line.split(' '))
            .current_dir(files.path()))
        .must()
    };
    let build = |check: &str, result: &str, seconds: u32| {
        fs::write(path("manifests/shop.yaml"), SHOP.replace("$CHECK", check)).unwrap();
        fs::write(
            path("manifests/job.yaml"),
            MIGRATION
                .replace("$DIRECTORY", &path(""))
                .replace("$RESULT", result),
        )
        .unwrap();
        release(&format!(
            "build manifests --image image.tar --channel channel --key key --stable-for 3 --ready-within {seconds}"
        ));
    };
    let write_image = |mark: &str| {
        crate::busybox::write_archive_named(
            path("image.tar").as_ref(),
            "test.local/shop:1",
            mark,
            0,
        );
    };
    let key = release("keygen key").stdout;
    fs::create_dir(path("manifests")).unwrap();

    let mut lab = Lab::cluster_with(&["--node-monitor-grace-period=15s"], 3, 0);
    lab.nodes[0].stop();
    lab.nodes[0].options.extend([
        format!("--release-channel={}", path("channel")),
        format!("--release-key={}", key.trim()),
        "--release-interval=1".to_owned(),
    ]);
    lab.nodes[0].up();

    // The site was set up by hand, with other content under the same tag, and a variable that releases lack.
    write_image("unsigned");
    for node in &lab.nodes {
        node.coracle(&["image", "import", &path("image.tar"), "--node", &node.name])
            .must();
    }
    lab.nodes[0]
        .apply(&(SHOP.replace("$CHECK", "false") + "        env: [{name: CHECK, value: true 0}]"));
    await_shop(&lab.nodes[0], "unsigned true 0");

    write_image("signed");
    build("true 1", "false", 600);
    await_field(&lab.nodes[0], "/undone/number", 1);
    for node in &lab.nodes {
        await_shop(node, "unsigned true 0");
    }

    build("true 2", "true", 600);
    await_field(&lab.nodes[0], "/running", 2);
    (lab.nodes[1].coracle(&["history"]))
        .must_say("The trial of release 1 began.")
        .must_say("Release 1 was undone.")
        .must_say("Release 2 was kept.");
    for node in &lab.nodes {
        await_shop(node, "signed true 2");
    }

    // Only the configuration is bad, and the follower is lost during the trial.
    build("false", "true", 5);
    lab.nodes[1].wait_for("default", "configmap/shop", "{.data.CHECK}", "false");
    lab.nodes[0].kill_hard();
    let site = &lab.nodes[1];
    let lost = format!("node/{}", lab.nodes[0].name);
    let ready = "{.status.conditions[?(@.type==\"Ready\")].status}";
    site.wait_for("default", &lost, ready, "Unknown");
    await_field(site, "/undone/number", 3);
    await_shop(site, "signed true 2");

    build("true 4", "true", 600);
    await_field(site, "/running", 4);
    await_shop(site, "signed true 4");

    site.kubectl(&["delete", "configmap/shop"]).must();
    site.coracle(&["release", "repair"]).must();
    site.wait_for("default", "configmap/shop", "{.data.CHECK}", "true 4");
    assert_eq!(fs::read_to_string(path("runs")).unwrap(), "false\ntrue\n");

    let patch = r#"--patch={"stringData": {"content": "{}"}}"#;
    site.kubectl(&[
        "patch",
        "-n=kube-system",
        "secret/coracle-release-state",
        patch,
    ])
    .must_fail_with("only the --release options");
}
