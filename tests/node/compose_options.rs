//! Pods with the options of Compose services.

use crate::busybox::write_archive_with_config;
use crate::common::TestNode;
use crate::common::power::power_off;
use crate::security::exec;
use nix::sys::stat::{Mode, SFlag, makedev, mknod};
use serde_json::{Value, json};

tests![options_apply_and_outlive_the_node_process_and_a_reboot];

const IMAGE: &str = "test.local/service:1";
const READY: &str = r#"{.status.phase} {.status.conditions[?(@.type=="Ready")].status}"#;
const RESTARTS: &str = "{.status.containerStatuses[0].restartCount}";
const EXIT_CODE: &str = "{.status.containerStatuses[0].state.terminated.exitCode}";
/// Fails once the process that wrote its ID to the file has ended.
const UNTIL_TOLD: &str = "until test -s /tmp/end && ! test -e /proc/$(cat /tmp/end); do sleep 0.2; done; rm /tmp/end; exit 3";

fn create(node: &TestNode, name: &str, script: &str, mut options: Value, volumes: &[Value]) {
    options["clearsEntrypoint"] = true.into();
    let options = json!({"containers": {"c": options}}).to_string();
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": name, "annotations": {"coracle.dev/compose": options}},
        "spec": {
            "nodeSelector": {"coracle.dev/runs-compose": "true"},
            "terminationGracePeriodSeconds": 0,
            "containers": [{"name": "c", "image": IMAGE, "args": ["sh", "-c", script]}],
            "volumes": volumes,
        },
    });
    node.apply(&pod.to_string()).must();
}

fn wait(node: &TestNode, pod: &str, paths: &[&str], expected: &str) {
    node.wait_for("default", &format!("pod/{pod}"), &paths.join(" "), expected);
}

fn shell(node: &TestNode, pod: &str, script: &str) -> String {
    exec(node, "default", pod, "c", script)
}

fn options_apply_and_outlive_the_node_process_and_a_reboot() {
    let mut node = TestNode::start();
    let directory = tempfile::tempdir().unwrap();
    let archive = directory.path().join("image.tar");
    let check = json!({"Test": ["CMD-SHELL", "test -e /tmp/healthy"], "Retries": 1});
    write_archive_with_config(
        &archive,
        IMAGE,
        &json!({"Entrypoint": ["false"], "Healthcheck": check}),
    );
    node.coracle(&["image", "import", archive.to_str().unwrap()])
        .must();
    let zero = directory.path().join("zero");
    mknod(&zero, SFlag::S_IFCHR, Mode::S_IRUSR, makedev(1, 5)).unwrap();
    std::os::unix::fs::chown(&zero, Some(1000), None).unwrap();

    let options = json!({
        "restart": "no", "user": "sailor:crew", "groups": ["root", "77"],
        "imageHealthCheck": {"periodSeconds": 1},
        "ulimits": {"nofile": {"soft": 300, "hard": 400}},
        "devices": [{"volume": "bus", "path": "/dev/bus", "permissions": "r"}],
    });
    let volume = json!({"name": "bus", "hostPath": {"path": directory.path()}});
    create(&node, "server", "exec sleep 3600", options, &[volume]);
    create(&node, "once", "true", json!({"restart": "no"}), &[]);
    create(
        &node,
        "twice",
        UNTIL_TOLD,
        json!({"restart": "on-failure", "restartsMax": 1}),
        &[],
    );

    wait(&node, "server", &[READY], "Running False");
    let script = "id -u; id -G; awk '/open files/ {print $4, $5}' /proc/1/limits /proc/self/limits; \
        head -c 2 /dev/bus/zero | wc -c; touch /tmp/healthy";
    assert_eq!(
        shell(&node, "server", script),
        "1000\n3000 0 77\n300 400\n300 400\n2\n"
    );
    wait(&node, "server", &[READY], "Running True");
    wait(&node, "once", &[READY, EXIT_CODE], "Running True 0");
    wait(&node, "twice", &[READY], "Running True");
    shell(&node, "twice", "echo $$ > /tmp/end");
    wait(&node, "twice", &[READY, RESTARTS], "Running True 1");

    // The next process knows the health check and the earlier failure.
    node.kill_hard();
    node.up();
    shell(&node, "server", "rm /tmp/healthy");
    shell(&node, "twice", "echo $$ > /tmp/end");
    wait(&node, "server", &[READY, RESTARTS], "Running False 0");
    wait(&node, "twice", &[RESTARTS, EXIT_CODE], "1 3");

    node.kill_hard();
    power_off(&node);
    node.up();
    wait(&node, "server", &[RESTARTS], "1");
    shell(&node, "server", "touch /tmp/healthy");
    wait(&node, "server", &[READY], "Running True");
    wait(
        &node,
        "once",
        &[READY, RESTARTS, EXIT_CODE],
        "Running True 0 0",
    );
    wait(
        &node,
        "twice",
        &[READY, RESTARTS, EXIT_CODE],
        "Running False 1 3",
    );
    node.reset().must();
}
