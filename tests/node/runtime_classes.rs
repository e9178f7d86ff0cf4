//! Pods whose RuntimeClass names an OCI runtime of the host: Debian's `runc`.

use crate::common::host::require_programs;
use crate::namespace;
use crate::volumes::{apply, inside, pod, wait_inside};

tests![runc_runs_pods];

fn runc_runs_pods() {
    require_programs(&["runc"]);
    let space = "host-runtime";
    let node = namespace(space);
    node.apply("apiVersion: node.k8s.io/v1\nkind: RuntimeClass\nmetadata: {name: of-the-host}\nhandler: runc\n");
    let script =
        "echo out; echo err >&2; id -u; until test -e /shared/end; do sleep 0.1; done; exit 7";
    let manifest = pod(
        "runs",
        "Never",
        script,
        "  runtimeClassName: of-the-host\n  volumes: [{name: v, emptyDir: {}}]",
        "    securityContext: {runAsUser: 1000}\n    volumeMounts: [{name: v, mountPath: /shared}]",
    );
    apply(&node, space, &manifest);
    node.wait_for(space, "pod/runs", "{.status.phase}", "Running");
    let uid = node.value(space, "pod/runs", "{.metadata.uid}");
    let state = node.run_dir().join("pods").join(uid).join("host-runtime");
    assert!(state.exists(), "the built-in runtime runs it");
    // The seccomp filter and the pod's address.
    wait_inside(
        &node,
        space,
        "runs",
        "grep Seccomp: /proc/1/status",
        "Seccomp:\t2\n",
    );
    let ip = node.value(space, "pod/runs", "{.status.podIP}");
    assert!(inside(&node, space, "runs", "ip address").contains(&ip));
    let ended = node.kubectl(&["-n", space, "exec", "runs", "--", "sh", "-c", "exit 5"]);
    assert!(ended.stderr.contains("exit code 5"), "{}", ended.stderr);

    inside(&node, space, "runs", "touch /shared/end");
    node.wait_for(space, "pod/runs", "{.status.phase}", "Failed");
    let code = "{.status.containerStatuses[0].state.terminated.exitCode}";
    assert_eq!(node.value(space, "pod/runs", code), "7");
    let log = node.kubectl(&["-n", space, "logs", "runs"]).must().stdout;
    let mut lines: Vec<&str> = log.lines().collect();
    lines.sort_unstable();
    assert_eq!(lines, ["1000", "err", "out"]);
    // A program that does not exist is runc's own error.
    let missing = pod(
        "missing",
        "Never",
        "",
        "  runtimeClassName: of-the-host",
        "",
    )
    .replace("[sh, -c, \"\"]", "[no-such-program]");
    apply(&node, space, &missing);
    node.wait_for(space, "pod/missing", "{.status.phase}", "Failed");
    let message = "{.status.containerStatuses[0].state.terminated.message}";
    let message = node.value(space, "pod/missing", message);
    assert!(
        message.contains("executable file not found in $PATH"),
        "{message}"
    );
    node.kubectl(&["-n", space, "delete", "pod", "--all"])
        .must();
    node.kubectl(&["delete", "runtimeclass", "of-the-host"])
        .must();
}
