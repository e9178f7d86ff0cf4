//! Crashes of the node process at every step of a pod's start, restart and end, and crashes of a shim. The pod must end
//! in the state that Kubernetes shows, without leaks on the host.

use crate::busybox::IMAGE;
use crate::common::leaks::{HostSnapshot, assert_no_leaks};
use crate::common::{TestNode, eventually, run};
use crate::import_busybox;
use crate::lifecycle::script_pod;

tests![
    at_every_step_of_a_start,
    at_every_step_of_a_restart,
    at_every_step_of_a_changed_image,
    at_every_step_of_an_end,
    of_a_shim_is_a_crash_of_its_pod,
    a_start_waits_for_a_lock_that_outlives_the_crash,
];

/// Names of `crash::point` during a pod's start, in order.
const START: &[&str] = &[
    "before PrepareVolumes",
    "after PrepareVolumes",
    "before CreateSandbox",
    "sandbox without an address",
    "sandbox without its hosts file",
    "after CreateSandbox",
    "before EnsureImage",
    "after EnsureImage",
    "before StartContainer",
    "after StartContainer",
];

/// Crash points between two runs of a container.
const RESTART: &[&str] = &["before RemoveContainer", "after RemoveContainer"];

/// Crash points while a pod ends.
const END: &[&str] = &[
    "before Stop",
    "after Stop",
    "before RemoveSandbox",
    "sandbox gone, address held",
    "after RemoveSandbox",
    "before CleanUp",
    "after CleanUp",
    "before DeletePod",
    "after DeletePod",
];

fn manifest(name: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}}}\nspec:\n  terminationGracePeriodSeconds: 5\n  \
         volumes: [{{name: disk, emptyDir: {{}}}}, {{name: memory, emptyDir: {{medium: Memory}}}}, {{name: words, configMap: {{name: words}}}}]\n  \
         initContainers: [{{name: first, image: {IMAGE}, command: [sh, -c, 'echo x >> /disk/f'], volumeMounts: [{{name: disk, mountPath: /disk}}]}}]\n  \
         containers:\n  - name: main\n    image: {IMAGE}\n    command: [sh, -c, \"trap 'exit 0' TERM; sleep 3600 & wait\"]\n    \
         volumeMounts: [{{name: disk, mountPath: /disk}}, {{name: memory, mountPath: /memory}}, {{name: words, mountPath: /words}}]\n"
    )
}

fn prepared() -> (TestNode, HostSnapshot) {
    let node = TestNode::start();
    import_busybox(&node);
    node.kubectl(&["create", "configmap", "words", "--from-literal=a=b"])
        .must();
    node.apply(&manifest("first"));
    node.wait_for("default", "pod/first", "{.status.phase}", "Running");
    node.kubectl(&["delete", "pod", "first"]).must();
    let before = HostSnapshot::of(&node);
    (node, before)
}

/// Runs `act`, waits until the node dies at `point`, and starts it again.
pub fn crash_at(node: &mut TestNode, point: &str, act: impl FnOnce(&TestNode)) {
    node.stop();
    node.environment = vec![("CORACLE_CRASH_AT", point.to_owned())];
    node.up();
    act(node);
    node.wait_for_crash();
    node.environment.clear();
    node.up();
}

/// Applies a manifest and ignores the result: the node can die before it answers. Its crash point proves that the pod
/// was stored.
pub fn apply_ignoring_result(node: &TestNode, manifest: &str) {
    node.kubectl_input(&["apply", "-f", "-"], manifest);
}

fn at_every_step_of_a_start() {
    let (mut node, before) = prepared();
    for (number, point) in START.iter().enumerate() {
        let name = format!("start-{number}");
        crash_at(&mut node, point, |node| {
            apply_ignoring_result(node, &manifest(&name));
        });
        let pod = format!("pod/{name}");
        node.wait_for("default", &pod, "{.status.phase}", "Running");
        node.wait_for(
            "default",
            &pod,
            "{.status.containerStatuses[0].restartCount}",
            "0",
        );
        // The init container ran once, and the volumes have their content.
        let output = node.kubectl(&[
            "exec", &name, "-c", "main", "--", "cat", "/disk/f", "/words/a",
        ]);
        assert!(
            output.stdout.starts_with('x') && output.stdout.ends_with('b'),
            "{point}: {output:?}"
        );
        node.kubectl(&["delete", "pod", &name]).must();
        assert_no_leaks(&node, &before);
    }
}

fn at_every_step_of_a_restart() {
    let (mut node, before) = prepared();
    for (number, point) in RESTART.iter().enumerate() {
        let name = format!("restart-{number}");
        crash_at(&mut node, point, |node| {
            // The first run fails, the second one stays.
            let script = "test -f /disk/again && exec sleep 3600; touch /disk/again; exit 1";
            apply_ignoring_result(
                node,
                &manifest(&name).replace("trap 'exit 0' TERM; sleep 3600 & wait", script),
            );
        });
        let pod = format!("pod/{name}");
        node.wait_for(
            "default",
            &pod,
            "{.status.containerStatuses[0].restartCount}",
            "1",
        );
        node.wait_for(
            "default",
            &pod,
            "{.status.containerStatuses[0].ready}",
            "true",
        );
        node.wait_for(
            "default",
            &pod,
            "{.status.containerStatuses[0].lastState.terminated.exitCode}",
            "1",
        );
        node.kubectl(&["delete", "pod", &name, "--grace-period=1"])
            .must();
        assert_no_leaks(&node, &before);
    }
}

/// The status after an edit is delayed, so the exit must be on the node's disk, or else in the API. Each edit meets a
/// container that an earlier process has started.
fn at_every_step_of_a_changed_image() {
    let (mut node, before) = prepared();
    let archive = node.data_dir().with_file_name("newer.tar");
    crate::busybox::write_archive_named(&archive, "test.local/busybox:2", "newer", 0);
    node.coracle(&["image", "import", &archive.to_string_lossy()])
        .must();
    let unreported = node.data_dir().join("unreported");
    for (name, point, can_save) in [
        ("running", "before Stop", true),
        ("saved", "after RemoveContainer", true),
        ("reported", "after RemoveContainer", false),
    ] {
        let pod = format!("pod/{name}");
        let script = "trap 'exit 7' TERM; echo set; sleep 3600 & wait";
        node.apply(&script_pod(name, "Always", script));
        assert!(eventually(
            || node.kubectl(&["logs", name]).stdout == "set\n"
        ));
        if !can_save {
            coracle_host::remove_if_present(&unreported).unwrap();
            std::fs::write(&unreported, "").unwrap();
        }
        crash_at(&mut node, point, |node| {
            assert!(eventually(|| node
                .kubectl(&["exec", name, "--", "true"])
                .ok));
            // The node can die before it answers.
            node.kubectl(&["set", "image", &pod, "main=test.local/busybox:2"]);
        });
        let status = "{range .status.containerStatuses[0]}{.image} {.restartCount} {.lastState.terminated.exitCode}{end}";
        node.wait_for("default", &pod, status, "test.local/busybox:2 1 7");
        node.kubectl(&["delete", &pod, "--grace-period=1"]).must();
    }
    std::fs::remove_file(unreported).unwrap();
    assert_no_leaks(&node, &before);
}

fn at_every_step_of_an_end() {
    let (mut node, before) = prepared();
    for (number, point) in END.iter().enumerate() {
        let name = format!("end-{number}");
        node.apply(&manifest(&name));
        node.wait_for(
            "default",
            &format!("pod/{name}"),
            "{.status.phase}",
            "Running",
        );
        crash_at(&mut node, point, |node| {
            // The node can die before it answers.
            let deletion = node.kubectl(&["delete", "pod", &name, "--wait=false"]);
            if !deletion.ok {
                eprintln!("{point}: {}", deletion.stderr);
            }
        });
        node.kubectl(&[
            "wait",
            "--for=delete",
            &format!("pod/{name}"),
            "--timeout=60s",
        ])
        .must();
        assert_no_leaks(&node, &before);
    }
}

fn of_a_shim_is_a_crash_of_its_pod() {
    let (node, before) = prepared();
    node.apply(&script_pod(
        "again",
        "Always",
        "trap 'exit 0' TERM; sleep 3600 & wait",
    ));
    node.apply(&script_pod("once", "Never", "sleep 3600"));
    for pod in ["pod/again", "pod/once"] {
        node.wait_for("default", pod, "{.status.phase}", "Running");
    }
    for name in ["again", "once"] {
        let uid = node.value("default", &format!("pod/{name}"), "{.metadata.uid}");
        let pid = std::fs::read_to_string(node.run_dir().join("pods").join(&uid).join("shim.pid"));
        let pid: i32 = pid
            .expect("the shim's pid file")
            .trim()
            .parse()
            .expect("a number");
        nix::sys::signal::kill(
            nix::unistd::Pid::from_raw(pid),
            nix::sys::signal::Signal::SIGKILL,
        )
        .expect("kill");
    }
    node.wait_for(
        "default",
        "pod/again",
        "{.status.containerStatuses[0].restartCount}",
        "1",
    );
    node.wait_for(
        "default",
        "pod/again",
        "{.status.containerStatuses[0].lastState.terminated.exitCode}",
        "255",
    );
    node.wait_for("default", "pod/again", "{.status.phase}", "Running");
    node.wait_for("default", "pod/once", "{.status.phase}", "Failed");
    node.kubectl(&["delete", "pods", "--all"]).must();
    assert_no_leaks(&node, &before);
}

fn a_start_waits_for_a_lock_that_outlives_the_crash() {
    let mut node = TestNode::start();
    run(&mut node.up_command()).must_fail_with("another process uses this directory");
    node.kill_hard();

    // The test stands for a child of the node between its fork and its exec.
    let mut lock = None;
    assert!(eventually(|| {
        lock = coracle_host::lock_directory(&node.data_dir()).ok();
        lock.is_some()
    }));
    node.up_unready();
    let has_met_the_lock = || node.log().contains("another process");
    assert!(eventually(has_met_the_lock), "{}", node.log());
    drop(lock);
    node.wait_until_ready();
}
