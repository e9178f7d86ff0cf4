//! Reboots: pods run again in new sandboxes, with their data on the disk and without their data in memory.

use crate::busybox::IMAGE;
use crate::common::power::power_off;
use crate::common::{TestNode, eventually, seen};
use crate::lifecycle::script_pod;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

tests![
    pods_come_back_after_a_reboot,
    brings_back_probes_sidecars_volumes_and_tokens,
    a_shutdown_stops_pods_by_priority_with_their_hooks,
    pods_inherit_nothing_and_outlive_sigterm_to_their_shim,
];

fn pods_come_back_after_a_reboot() {
    let mut node = TestNode::start();
    crate::import_busybox(&node);
    // In this order, the keeper's address is not the first free one after the reboot.
    for (name, policy) in [("once", "Never"), ("keeper", "Always")] {
        node.apply(&script_pod(name, policy, "sleep 3600"));
        node.wait_for(
            "default",
            &format!("pod/{name}"),
            "{.status.phase}",
            "Running",
        );
    }
    let address = node.value("default", "pod/keeper", "{.status.podIP}");
    let uid = node.value("default", "pod/keeper", "{.metadata.uid}");
    node.kill_hard();
    power_off(&node);
    // As if the next run had begun before the cut, without a report. The kernel mounts a volatile layer only once.
    let runs = node.data_dir().join(format!("pods/{uid}/containers/main"));
    std::fs::rename(runs.join("0"), runs.join("1")).unwrap();
    assert!(runs.join("1/work/work/incompat/volatile").exists());
    std::fs::create_dir_all(runs.join("0/upper")).unwrap();
    node.up();
    node.wait_for(
        "default",
        "pod/keeper",
        "{.status.containerStatuses[0].restartCount}",
        "1",
    );
    node.wait_for("default", "pod/keeper", "{.status.phase}", "Running");
    node.wait_for("default", "pod/once", "{.status.phase}", "Failed");
    node.wait_for(
        "default",
        "pod/keeper",
        "{.status.containerStatuses[0].ready}",
        "true",
    );
    let events = node.kubectl(&["get", "events"]).must().stdout;
    assert!(!events.contains("mounting the root"), "{events}");
    assert_eq!(
        node.value("default", "pod/keeper", "{.status.podIP}"),
        address
    );
    assert!(!runs.join("0").exists(), "the old writable layer stays");
    assert_eq!(
        node.value("default", "pod/keeper", "{.spec.containers[0].image}"),
        IMAGE
    );
    node.reset().must();
}

/// A pod with an init container, a sidecar with a startup probe, other probes, volumes on disk and in memory, a claim,
/// a ConfigMap and a token. Each run appends a line to `runs` on every volume.
fn full_pod() -> String {
    let note =
        |name: &str| format!("for d in /disk /memory /claim; do echo {name} >> $d/runs; done");
    format!(
        r"apiVersion: v1
kind: ConfigMap
metadata: {{name: chart}}
data: {{course: north}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{name: hold}}
spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 1Mi}}}}}}
---
apiVersion: v1
kind: Pod
metadata: {{name: furnished}}
spec:
  terminationGracePeriodSeconds: 1
  volumes:
  - {{name: disk, emptyDir: {{}}}}
  - {{name: memory, emptyDir: {{medium: Memory, sizeLimit: 1Mi}}}}
  - {{name: claim, persistentVolumeClaim: {{claimName: hold}}}}
  - {{name: chart, configMap: {{name: chart}}}}
  initContainers:
  - name: first
    image: {IMAGE}
    command: [sh, -c, '{first}']
    volumeMounts: &mounts
    - {{name: disk, mountPath: /disk}}
    - {{name: memory, mountPath: /memory}}
    - {{name: claim, mountPath: /claim}}
    - {{name: chart, mountPath: /chart}}
  - name: side
    image: {IMAGE}
    restartPolicy: Always
    command: [sh, -c, '{side}; touch /tmp/up; exec sleep 3600']
    startupProbe: {{exec: {{command: [test, -e, /tmp/up]}}, periodSeconds: 1, failureThreshold: 60}}
    volumeMounts: *mounts
  containers:
  - name: main
    image: {IMAGE}
    command: [sh, -c, '{main}; touch /tmp/up; exec sleep 3600']
    startupProbe: {{exec: {{command: [test, -e, /tmp/up]}}, periodSeconds: 1, failureThreshold: 60}}
    readinessProbe: {{exec: {{command: [grep, -q, north, /chart/course]}}, periodSeconds: 1}}
    livenessProbe: {{exec: {{command: [test, -s, /var/run/secrets/kubernetes.io/serviceaccount/token]}}, periodSeconds: 1}}
    volumeMounts: *mounts
",
        first = note("first"),
        side = note("side"),
        main = note("main"),
    )
}

fn brings_back_probes_sidecars_volumes_and_tokens() {
    let mut node = TestNode::start();
    crate::import_busybox(&node);
    node.apply(&full_pod());
    let ready = "{.status.conditions[?(@.type==\"Ready\")].status}";
    node.wait_for("default", "pod/furnished", ready, "True");
    let of = |node: &TestNode, path: &str| node.value("default", "pod/furnished", path);
    let ids =
        "{.status.initContainerStatuses[*].containerID} {.status.containerStatuses[*].containerID}";
    let before = (of(&node, "{.metadata.uid}"), of(&node, ids));
    let read = |node: &TestNode, file: &str| {
        let ran = node.kubectl(&["exec", "furnished", "-c", "main", "--", "cat", file]);
        ran.stdout.lines().collect::<Vec<_>>().join(" ")
    };
    for volume in ["disk", "memory", "claim"] {
        assert_eq!(read(&node, &format!("/{volume}/runs")), "first side main");
    }
    let token = "/var/run/secrets/kubernetes.io/serviceaccount/token";
    assert!(read(&node, token).starts_with("ey"));

    node.kill_hard();
    power_off(&node);
    node.up();

    // The init container ran again in a new sandbox. Every container has one restart.
    node.wait_for(
        "default",
        "pod/furnished",
        "{.status.initContainerStatuses[*].restartCount} {.status.containerStatuses[*].restartCount}",
        "1 1 1",
    );
    node.wait_for("default", "pod/furnished", ready, "True");
    assert_eq!(of(&node, "{.metadata.uid}"), before.0);
    let now = of(&node, ids);
    for id in before.1.split(' ') {
        assert!(!now.contains(id), "{id} is still there: {now}");
    }
    // The exit codes of the runs before the reboot are unknown.
    assert_eq!(
        of(
            &node,
            "{.status.containerStatuses[0].lastState.terminated.exitCode} {.status.containerStatuses[0].lastState.terminated.reason}"
        ),
        "255 Unknown"
    );
    // Volumes on disk keep their data, the one in memory is empty.
    for (volume, runs) in [
        ("disk", "first side main first side main"),
        ("claim", "first side main first side main"),
        ("memory", "first side main"),
    ] {
        assert_eq!(read(&node, &format!("/{volume}/runs")), runs, "{volume}");
    }
    assert_eq!(read(&node, "/chart/course"), "north");
    assert!(read(&node, token).starts_with("ey"));
    let mounted = std::fs::read_to_string("/proc/self/mountinfo").expect("mountinfo");
    let of_pod = mounted.lines().filter(|l| l.contains(&before.0)).count();
    assert_eq!(of_pod, 1, "one memory emptyDir is mounted: {mounted}");
    node.kubectl(&["delete", "pod", "furnished"]).must();
    node.reset().must();
}

/// A pod that appends its hook and its stop to the file `order` in `directory`.
fn noting_pod(name: &str, fields: &str, directory: &std::path::Path) -> String {
    format!(
        r#"apiVersion: v1
kind: Pod
metadata: {{name: {name}}}
spec:
  {fields}
  volumes: [{{name: host, hostPath: {{path: {}}}}}]
  containers:
  - name: main
    image: {IMAGE}
    command: [sh, -c, 'trap "echo {name} stops >> /host/order; exit 0" TERM; touch /host/{name}; sleep 3600 & wait']
    lifecycle: {{preStop: {{exec: {{command: [sh, -c, 'sleep 1; echo {name} hook >> /host/order']}}}}}}
    volumeMounts: [{{name: host, mountPath: /host}}]
"#,
        directory.display()
    )
}

fn a_shutdown_stops_pods_by_priority_with_their_hooks() {
    let (mut node, files) = (TestNode::start(), tempfile::tempdir().unwrap());
    crate::import_busybox(&node);
    for (name, fields) in [
        ("database", "priorityClassName: system-node-critical"),
        ("job", "restartPolicy: OnFailure"),
    ] {
        node.apply(&noting_pod(name, fields, files.path()));
        assert!(eventually(|| files.path().join(name).exists()));
    }
    kill(Pid::from_raw(node.pid() as i32), Signal::SIGPWR).unwrap();
    node.wait_for_crash();
    let order = std::fs::read_to_string(files.path().join("order")).unwrap();
    assert_eq!(
        order,
        "job hook\njob stops\ndatabase hook\ndatabase stops\n",
        "{}",
        node.log()
    );
    // The service starts the node again, but it waits for the power cut.
    node.up_unready();
    assert!(eventually(|| node.log().contains("the power is failing")));
    assert!(!node.coracle(&["get", "pods"]).ok);
    node.stop();
    assert_eq!(node.log().matches("the node is up").count(), 1);

    crate::common::power::forget_memory(&node);
    node.up();
    let database = "{.status.containerStatuses[0].ready} {.status.containerStatuses[0].lastState.terminated.exitCode}";
    node.wait_for("default", "pod/database", database, "true 0");
    node.wait_for(
        "default",
        "pod/job",
        "{.status.phase} {.status.reason}",
        "Failed Terminated",
    );
    node.reset().must();
}

fn pods_inherit_nothing_and_outlive_sigterm_to_their_shim() {
    let mut node = TestNode::prepare();
    std::fs::create_dir_all(node.data_dir()).unwrap();
    node.environment
        .push(("DATA", node.data_dir().display().to_string()));
    node.own_mounts = Some(
        r#"umask 077 && ulimit -Sn 900 && ulimit -Ss 4096 && renice -n 3 $$ > /dev/null && taskset -p 1 $$ > /dev/null &&
        mount --bind "$DATA" "$DATA" && mount -o remount,bind,noexec "$DATA""#,
    );
    node.up();
    crate::import_busybox(&node);
    let script = "cp /bin/busybox /scratch/echo; /scratch/echo $(umask) $(ulimit -s) $(cut -d' ' -f19 /proc/self/stat) $(nproc) \
                  $(( $(ulimit -n) > 900 )) $(wc -l < /etc/hostname); exec sleep 3600";
    let container = serde_json::json!({"name": "main", "image": IMAGE, "command": ["sh", "-c", script],
        "securityContext": {"runAsUser": 1000}, "volumeMounts": [{"name": "scratch", "mountPath": "/scratch"}]});
    let spec = serde_json::json!({"containers": [container], "volumes": [{"name": "scratch", "emptyDir": {}}]});
    node.apply(&serde_json::json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "clean"}, "spec": spec}).to_string());
    let processors = nix::unistd::sysconf(nix::unistd::SysconfVar::_NPROCESSORS_ONLN)
        .unwrap()
        .unwrap();
    let expected = format!("0022 8192 0 {processors} 1 1\n");
    assert!(eventually(
        || seen(node.coracle(&["logs", "clean"]).stdout) == expected
    ));

    let uid = node.value("default", "pod/clean", "{.metadata.uid}");
    let shim =
        std::fs::read_to_string(node.run_dir().join("pods").join(uid).join("shim.pid")).unwrap();
    kill(Pid::from_raw(shim.parse().unwrap()), Signal::SIGTERM).unwrap();
    node.coracle(&["exec", "clean", "--", "true"]).must();
    assert_eq!(
        node.value(
            "default",
            "pod/clean",
            "{.status.containerStatuses[0].restartCount}"
        ),
        "0"
    );
    node.reset().must();
}
