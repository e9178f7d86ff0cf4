//! Resource limits of pods: cgroup values at each level, a fork bomb, and in-place resizes.

use crate::busybox::IMAGE;
use crate::common::{TestNode, eventually, tail};
use crate::namespace;
use serde_json::{Value, json};
use std::fs;
use std::path::Path;

tests![
    pods_and_classes_have_cgroups_with_limits,
    a_fork_bomb_stays_in_its_pod,
    resources_change_while_a_container_runs,
    several_containers_are_resized_by_patch_and_by_update,
    downward_api_files_show_the_granted_resources,
    a_change_waits_for_room_and_outlives_the_node_process,
    an_editor_changes_resources_and_used_memory_is_not_taken,
    an_oom_killed_child_ends_its_container_only_with_cgroup_v2,
    a_too_small_memory_limit_is_reported,
];

/// A pod with one sleeping container for each of `containers` (its resources); `more` are lines of the pod's spec.
fn pod(name: &str, containers: &[&str], more: &str) -> String {
    let list: String = containers
        .iter()
        .enumerate()
        .map(|(at, more)| {
            format!(
                "  - name: c{at}\n    image: {IMAGE}\n    command: [sh, -c, 'exec sleep 3600']\n    {more}\n"
            )
        })
        .collect();
    format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}}}\nspec:\n  terminationGracePeriodSeconds: 0\n{more}  containers:\n{list}"
    )
}

/// Reads a file of a cgroup below the node's root: `v1` is controller and file in cgroup v1, `v2` the file in v2.
fn read_cgroup_file(node: &TestNode, below: &str, v1: (&str, &str), v2: &str) -> String {
    let root = Path::new("/sys/fs/cgroup");
    let path = if root.join("cgroup.controllers").exists() {
        root.join(node.cgroup_root()).join(below).join(v2)
    } else {
        let (controller, name) = v1;
        let root = root.join(controller).join(node.cgroup_root());
        root.join(below).join(name)
    };
    let text = fs::read_to_string(&path).unwrap_or_else(|e| format!("{}: {e}", path.display()));
    text.trim().to_owned()
}

fn unified() -> bool {
    Path::new("/sys/fs/cgroup/cgroup.controllers").exists()
}

/// The expected value for this host's version of cgroups.
fn by_version(v1: &'static str, v2: &'static str) -> &'static str {
    if unified() { v2 } else { v1 }
}

fn shares(node: &TestNode, below: &str) -> String {
    read_cgroup_file(node, below, ("cpu", "cpu.shares"), "cpu.weight")
}

fn memory(node: &TestNode, below: &str) -> String {
    read_cgroup_file(
        node,
        below,
        ("memory", "memory.limit_in_bytes"),
        "memory.max",
    )
}

fn quota(node: &TestNode, below: &str) -> String {
    read_cgroup_file(node, below, ("cpu", "cpu.cfs_quota_us"), "cpu.max")
}

fn running(node: &TestNode, space: &str, name: &str, manifest: &str) -> String {
    node.kubectl_input(&["-n", space, "apply", "-f", "-"], manifest)
        .must();
    node.wait_for(space, &format!("pod/{name}"), "{.status.phase}", "Running");
    node.value(space, &format!("pod/{name}"), "{.metadata.uid}")
}

#[track_caller]
fn wait_for_value(node: &TestNode, expected: &str, mut value: impl FnMut() -> String) {
    let mut last = String::new();
    let reached = eventually(|| {
        last = value();
        last == expected
    });
    assert!(
        reached,
        "wanted {expected:?}, last saw {last:?}\n{}",
        tail(&node.log(), 40)
    );
}

fn pods_and_classes_have_cgroups_with_limits() {
    let mut node = TestNode::start();
    crate::import_busybox(&node);
    let guaranteed = "resources: {limits: {cpu: 200m, memory: 64Mi}}";
    let half = "resources: {requests: {cpu: 100m}, limits: {memory: 32Mi}}";
    let one = running(
        &node,
        "default",
        "one",
        &pod("one", &[guaranteed, guaranteed], ""),
    );
    let two = running(
        &node,
        "default",
        "two",
        &pod("two", &[guaranteed, half], ""),
    );
    let three = running(&node, "default", "three", &pod("three", &[""], ""));
    let own = "  resources: {requests: {cpu: 300m}, limits: {cpu: 500m, memory: 48Mi}}\n";
    let four = running(&node, "default", "four", &pod("four", &["", ""], own));

    let at = format!("pod{one}");
    assert_eq!(
        (shares(&node, &at), quota(&node, &at), memory(&node, &at)),
        (
            by_version("409", "49").into(),
            by_version("40000", "40000 100000").into(),
            (128 << 20).to_string()
        )
    );
    let at = format!("burstable/pod{two}");
    assert_eq!(
        (shares(&node, &at), quota(&node, &at), memory(&node, &at)),
        (
            by_version("307", "40").into(),
            by_version("-1", "max 100000").into(),
            (96 << 20).to_string()
        )
    );
    let at = format!("burstable/pod{four}");
    assert_eq!(
        (shares(&node, &at), quota(&node, &at), memory(&node, &at)),
        (
            by_version("307", "40").into(),
            by_version("50000", "50000 100000").into(),
            (48 << 20).to_string()
        )
    );
    assert_eq!(
        shares(&node, &format!("besteffort/pod{three}")),
        by_version("2", "1")
    );
    assert_eq!(shares(&node, "besteffort"), by_version("2", "1"));
    // 200m + 100m + 300m.
    wait_for_value(&node, by_version("614", "67"), || {
        shares(&node, "burstable")
    });
    node.kubectl(&["delete", "pod", "four"]).must();
    wait_for_value(&node, by_version("307", "40"), || {
        shares(&node, "burstable")
    });

    let pids = read_cgroup_file(
        &node,
        &format!("pod{one}"),
        ("pids", "pids.max"),
        "pids.max",
    );
    assert!(pids == "4096" || pids == "1024", "{pids}");
    let score = |name: &str| {
        let ran = node.kubectl(&[
            "exec",
            name,
            "-c",
            "c0",
            "--",
            "cat",
            "/proc/1/oom_score_adj",
        ]);
        ran.must().stdout.trim().to_owned()
    };
    assert_eq!(score("three"), "1000");
    let burstable: i32 = score("two").parse().expect("a number");
    assert!((3..1000).contains(&burstable), "{burstable}");
    for (text, message) in [
        (
            pod(
                "bad",
                &["resources: {limits: {cpu: 2}}"],
                "  resources: {limits: {cpu: 1}}\n",
            ),
            "must be less than or equal to pod limits of 1",
        ),
        (
            pod("bad", &["resources: {requests: {example.com/gpu: 1}}"], ""),
            "Limit must be set for non overcommitable resources",
        ),
        (
            pod("bad", &["resources: {limits: {hugepages-2Mi: 2Mi}}"], ""),
            "HugePages require cpu or memory",
        ),
    ] {
        node.kubectl_input(&["apply", "-f", "-"], &text)
            .must_fail_with(message);
    }
    node.stop();
}

fn a_fork_bomb_stays_in_its_pod() {
    let mut node = TestNode::prepare();
    node.options = vec![
        "--pod-max-pids=64".to_owned(),
        "--system-reserved=memory=100Mi,cpu=100m,pid=500".to_owned(),
        "--eviction-hard=memory.available<1Mi".to_owned(),
    ];
    node.up();
    crate::import_busybox(&node);
    let uid = running(&node, "default", "bomb", &pod("bomb", &[""], ""));
    let below = format!("besteffort/pod{uid}");
    let pids = |name: &str| read_cgroup_file(&node, &below, ("pids", name), name);
    assert_eq!(pids("pids.max"), "64");
    // Each process forks two more until the kernel refuses.
    node.kubectl(&["exec", "bomb", "--", "sh", "-c", "b() { b | b & b; }; b"]);
    // The kernel counts refusals in the cgroup with the limit; with v1, in the one where the fork was tried.
    let id = node.value(
        "default",
        "pod/bomb",
        "{.status.containerStatuses[0].containerID}",
    );
    let inner = format!("{below}/{}", id.trim_start_matches("coracle://"));
    let refused = || {
        [&below, &inner].iter().any(|at| {
            let text = read_cgroup_file(&node, at, ("pids", "pids.events"), "pids.events");
            text.starts_with("max ") && text != "max 0"
        })
    };
    assert!(eventually(refused), "no fork was refused");
    let count: u64 = pids("pids.current").parse().expect("a number");
    assert!(count <= 64, "{count}");
    // The node still starts other pods, and the pod can be deleted.
    running(&node, "default", "beside", &pod("beside", &[""], ""));
    node.kubectl(&["delete", "pod", "bomb", "--timeout=60s"])
        .must();
    let total = fs::read_to_string("/proc/meminfo").expect("meminfo");
    let total: u64 = total
        .lines()
        .find_map(|l| l.strip_prefix("MemTotal:"))
        .and_then(|l| l.trim().strip_suffix(" kB")?.parse().ok())
        .expect("MemTotal");
    let all: u64 = memory(&node, "").parse().expect("a limit of all pods");
    let expected = total * 1024 - (100 << 20);
    assert!(expected - all < 65_536, "{all} is not {expected}");
    let below = read_cgroup_file(&node, "", ("pids", "pids.max"), "pids.max");
    assert!(below.parse::<u64>().is_ok(), "{below}");
    node.stop();
}

const RESTARTS: &str = "{.status.containerStatuses[0].restartCount}";

fn patch(
    node: &TestNode,
    space: &str,
    name: &str,
    resources: &str,
) -> crate::common::CommandResult {
    let patch =
        format!(r#"{{"spec": {{"containers": [{{"name": "c0", "resources": {resources}}}]}}}}"#);
    node.kubectl(&[
        "-n",
        space,
        "patch",
        "pod",
        name,
        "--subresource",
        "resize",
        "-p",
        &patch,
    ])
}

fn resources_change_while_a_container_runs() {
    let node = namespace("resize");
    let first = "resources: {requests: {cpu: 100m, memory: 32Mi}, limits: {cpu: 200m, memory: 64Mi}}\n    resizePolicy: [{resourceName: memory, restartPolicy: RestartContainer}]";
    let uid = running(&node, "resize", "one", &pod("one", &[first], ""));
    let id = node.value(
        "resize",
        "pod/one",
        "{.status.containerStatuses[0].containerID}",
    );
    let id = id.trim_start_matches("coracle://").to_owned();
    let below = format!("burstable/pod{uid}");
    let at = format!("{below}/{id}");
    patch(
        &node,
        "resize",
        "one",
        r#"{"requests": {"cpu": "150m"}, "limits": {"cpu": "400m"}}"#,
    )
    .must();
    let quota_of = |milli: u32| {
        if unified() {
            format!("{} 100000", milli * 100)
        } else {
            (milli * 100).to_string()
        }
    };
    wait_for_value(&node, &quota_of(400), || quota(&node, &at));
    wait_for_value(&node, &quota_of(400), || quota(&node, &below));
    node.wait_for(
        "resize",
        "pod/one",
        "{.status.containerStatuses[0].resources.limits.cpu}",
        "400m",
    );
    assert_eq!(
        node.value(
            "resize",
            "pod/one",
            "{.status.containerStatuses[0].allocatedResources.cpu}"
        ),
        "150m"
    );
    assert_eq!(node.value("resize", "pod/one", RESTARTS), "0");
    assert_eq!(
        node.value("resize", "pod/one", "{.metadata.generation}"),
        "2"
    );
    node.wait_for("resize", "pod/one", "{.status.observedGeneration}", "2");
    // This container's memory changes with a restart.
    patch(&node, "resize", "one", r#"{"limits": {"memory": "96Mi"}}"#).must();
    node.wait_for("resize", "pod/one", RESTARTS, "1");
    node.wait_for(
        "resize",
        "pod/one",
        "{.status.containerStatuses[0].resources.limits.memory}",
        "96Mi",
    );
    wait_for_value(&node, &(96 << 20).to_string(), || memory(&node, &below));
    wait_for_value(&node, "", || {
        node.value(
            "resize",
            "pod/one",
            "{.status.conditions[?(@.type==\"PodResizeInProgress\")].status}",
        )
    });
    for (resources, message) in [
        (
            r#"{"limits": {"cpu": null}}"#,
            "resource limits cannot be removed",
        ),
        (
            r#"{"requests": {"cpu": "400m", "memory": "96Mi"}}"#,
            "Pod QOS Class may not change",
        ),
        (
            r#"{"limits": {"ephemeral-storage": "1Gi"}}"#,
            "only cpu and memory resources are mutable",
        ),
    ] {
        patch(&node, "resize", "one", resources).must_fail_with(message);
    }
}

fn several_containers_are_resized_by_patch_and_by_update() {
    let space = "resize-several";
    let node = namespace(space);
    let sized = |request: u32, limit: u32| {
        let amounts = |size| json!({"cpu": format!("{size}m"), "memory": format!("{size}Mi")});
        json!({"requests": amounts(request), "limits": amounts(limit)})
    };
    let cpu = |request: &str, limit: &str| json!({"requests": {"cpu": request}, "limits": {"cpu": limit}});
    let changes = [
        (sized(20, 200), sized(30, 300)),
        (sized(20, 200), sized(10, 100)),
        (json!({}), sized(20, 200)),
        (json!({"requests": {"cpu": "10m"}}), cpu("10m", "200m")),
        // Both requests give the lowest weight that a cgroup can have.
        (cpu("2m", "200m"), cpu("1m", "200m")),
        // The kernel's lowest quota equals 10m.
        (cpu("2m", "200m"), cpu("2m", "5m")),
    ];
    let before = changes
        .each_ref()
        .map(|(before, _)| format!("resources: {before}"));
    let uid = running(
        &node,
        space,
        "one",
        &pod("one", &before.each_ref().map(String::as_str), ""),
    );
    let expect = |index: usize, resources: &Value| {
        let status = |field| {
            node.value(
                space,
                "pod/one",
                &format!("{{.status.containerStatuses[{index}].{field}}}"),
            )
        };
        assert!(eventually(|| serde_json::from_str::<Value>(&status(
            "resources"
        ))
        .is_ok_and(|found| found == *resources)));
        assert_eq!(status("restartCount"), "0");
        let cgroup = format!(
            "burstable/pod{uid}/{}",
            status("containerID").trim_start_matches("coracle://")
        );
        let limit = |name: &str| {
            resources["limits"][name]
                .as_str()?
                .trim_end_matches(char::is_alphabetic)
                .parse::<u64>()
                .ok()
        };
        assert_eq!(
            quota(&node, &cgroup).trim_end_matches(" 100000"),
            (limit("cpu").unwrap().max(10) * 100).to_string()
        );
        if let Some(mib) = limit("memory") {
            assert_eq!(memory(&node, &cgroup), (mib << 20).to_string());
        }
    };
    let containers = changes
        .iter()
        .enumerate()
        .map(|(index, (_, after))| json!({"name": format!("c{index}"), "resources": after}));
    let patch = json!({"spec": {"containers": containers.collect::<Vec<_>>()}}).to_string();
    node.kubectl(&[
        "-n",
        space,
        "patch",
        "pod/one",
        "--subresource=resize",
        "-p",
        &patch,
    ])
    .must();
    for (index, (_, after)) in changes.iter().enumerate() {
        expect(index, after);
    }

    let path = format!("/api/v1/namespaces/{space}/pods/one");
    let resize = format!("{path}/resize");
    let read = |path: &str| -> Value {
        serde_json::from_str(&node.kubectl(&["get", "--raw", path]).must().stdout).unwrap()
    };
    let mut pod = read(&resize);
    pod["metadata"]["resourceVersion"] = Value::Null;
    pod["spec"]["containers"][0]["resources"] = sized(15, 150);
    node.kubectl_input(&["replace", "--raw", &resize, "-f", "-"], &pod.to_string())
        .must();
    expect(0, &sized(15, 150));
    assert!(eventually(|| read(&resize) == read(&path)));
}

fn downward_api_files_show_the_granted_resources() {
    let space = "resize-files";
    let node = namespace(space);
    let items = json!([
        {"path": "cpu", "resourceFieldRef": {"containerName": "c0", "resource": "requests.cpu", "divisor": "1m"}},
        {"path": "labels", "fieldRef": {"fieldPath": "metadata.labels"}},
    ]);
    let volumes = format!("  volumes: [{{name: v, downwardAPI: {{items: {items}}}}}]\n");
    let container =
        "resources: {requests: {cpu: 10m}}\n    volumeMounts: [{name: v, mountPath: /v}]";
    running(&node, space, "one", &pod("one", &[container], &volumes));
    let read = |path| {
        node.kubectl(&["-n", space, "exec", "one", "--", "cat", path])
            .stdout
    };

    patch(&node, space, "one", r#"{"requests": {"cpu": "20m"}}"#).must();
    wait_for_value(&node, "20", || read("/v/cpu"));

    // No node has this much. The label makes the kubelet write the files again.
    patch(&node, space, "one", r#"{"requests": {"cpu": "5000"}}"#).must();
    node.kubectl(&["-n", space, "label", "pod/one", "a=b"])
        .must();
    wait_for_value(&node, r#"a="b""#, || read("/v/labels"));
    assert_eq!(read("/v/cpu"), "20");
}

fn a_change_waits_for_room_and_outlives_the_node_process() {
    let mut node = TestNode::start();
    crate::import_busybox(&node);
    let cpus = std::thread::available_parallelism()
        .expect("processors")
        .get();
    let small = "resources: {requests: {cpu: 100m}}";
    let large = format!("resources: {{requests: {{cpu: {}m}}}}", cpus * 1000 - 400);
    let uid = running(&node, "default", "small", &pod("small", &[small], ""));
    running(&node, "default", "large", &pod("large", &[&large], ""));
    let pending = "{.status.conditions[?(@.type==\"PodResizePending\")].reason}";
    patch(&node, "default", "small", r#"{"requests": {"cpu": "500"}}"#).must();
    node.wait_for("default", "pod/small", pending, "Infeasible");
    patch(
        &node,
        "default",
        "small",
        r#"{"requests": {"cpu": "800m"}}"#,
    )
    .must();
    node.wait_for("default", "pod/small", pending, "Deferred");
    let granted = "{.status.containerStatuses[0].allocatedResources.cpu}";
    assert_eq!(node.value("default", "pod/small", granted), "100m");
    node.kill_hard();
    node.up();
    node.wait_for("default", "pod/small", pending, "Deferred");
    assert_eq!(node.value("default", "pod/small", granted), "100m");
    node.kubectl(&["delete", "pod", "large"]).must();
    node.wait_for("default", "pod/small", granted, "800m");

    wait_for_value(&node, by_version("819", "84"), || {
        shares(&node, &format!("burstable/pod{uid}"))
    });
    wait_for_value(&node, by_version("819", "84"), || {
        shares(&node, "burstable")
    });

    assert_eq!(node.value("default", "pod/small", RESTARTS), "0");
    assert_eq!(node.value("default", "pod/small", pending), "");
    node.stop();
}

fn an_editor_changes_resources_and_used_memory_is_not_taken() {
    let space = "resize-edit";
    let node = namespace(space);
    let first =
        "resources: {requests: {cpu: 100m, memory: 16Mi}, limits: {cpu: 200m, memory: 64Mi}}";
    let uid = running(&node, space, "one", &pod("one", &[first], ""));
    let edit = |script: &str| {
        crate::common::run(
            node.kubectl_command()
                .env("KUBE_EDITOR", format!("sed -i '{script}'"))
                .env("TMPDIR", node.run_dir())
                .args(["-n", space, "edit", "pod", "one", "--subresource", "resize"]),
        )
    };
    let status = |path: &str| format!("{{.status.containerStatuses[0].{path}}}");
    edit("s/cpu: 200m/cpu: 300m/").must_say("pod/one edited");
    node.wait_for(space, "pod/one", &status("resources.limits.cpu"), "300m");
    // Without a change the command does nothing; an invalid quantity opens the editor again.
    let unchanged = edit("s/a/a/").must();
    assert!(
        unchanged
            .stderr
            .contains("Edit cancelled, no changes made.")
    );
    edit("s/cpu: 300m/cpu: lots/").must_fail_with("pods \"one\" is invalid");
    assert_eq!(node.value(space, "pod/one", RESTARTS), "0");

    // Use memory with a file on tmpfs.
    let exec = |script: &str| {
        node.kubectl(&["-n", space, "exec", "one", "--", "sh", "-c", script])
            .must()
    };
    exec("head -c 40000000 /dev/zero > /dev/shm/held");
    patch(&node, space, "one", r#"{"limits": {"memory": "24Mi"}}"#).must();
    let condition =
        |field: &str| format!("{{.status.conditions[?(@.type==\"PodResizeInProgress\")].{field}}}");
    node.wait_for(space, "pod/one", &condition("reason"), "Error");
    let message = node.value(space, "pod/one", &condition("message"));
    assert!(
        message.starts_with(
            "attempting to set container \"c0\" memory limit (25165824) below current usage ("
        ),
        "{message}"
    );
    let below = format!("burstable/pod{uid}");
    assert_eq!(memory(&node, &below), (64 << 20).to_string());
    let limit = status("resources.limits.memory");
    assert_eq!(node.value(space, "pod/one", &limit), "64Mi");
    assert_eq!(node.value(space, "pod/one", RESTARTS), "0");
    // After the memory is freed, the limit is lowered.
    exec("rm /dev/shm/held");
    node.wait_for(space, "pod/one", &limit, "24Mi");
    wait_for_value(&node, &(24 << 20).to_string(), || memory(&node, &below));
    node.wait_for(space, "pod/one", &condition("status"), "");
    assert_eq!(node.value(space, "pod/one", RESTARTS), "0");
}

fn an_oom_killed_child_ends_its_container_only_with_cgroup_v2() {
    let node = namespace("oom-child");
    let script = "sh -c 'busybox tail /dev/zero'; echo it said $?; exit 0";
    let manifest = format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: parent}}\nspec:\n  restartPolicy: Never\n  containers:\n  - name: c0\n    image: {IMAGE}\n    resources: {{limits: {{memory: 16Mi}}}}\n    command: [sh, -c, {}]\n",
        Value::from(script)
    );
    node.kubectl_input(&["-n", "oom-child", "apply", "-f", "-"], &manifest)
        .must();
    node.wait_for(
        "oom-child",
        "pod/parent",
        "{.status.phase}",
        by_version("Succeeded", "Failed"),
    );
    assert_eq!(
        node.value(
            "oom-child",
            "pod/parent",
            "{.status.containerStatuses[0].state.terminated.reason}"
        ),
        by_version("Completed", "OOMKilled")
    );
    let log = node
        .kubectl(&["-n", "oom-child", "logs", "parent"])
        .must()
        .stdout;
    assert_eq!(log.contains("it said 137"), !unified(), "{log}");
}

fn a_too_small_memory_limit_is_reported() {
    let space = "too-small";
    let node = namespace(space);
    // `128m` is 0.128 bytes, a common mistake for `128M`.
    for (name, limit) in [("milli", "128m"), ("kilo", "128k")] {
        let manifest = pod(
            name,
            &[&format!("resources: {{limits: {{memory: {limit}}}}}")],
            "",
        );
        node.kubectl_input(&["-n", space, "apply", "-f", "-"], &manifest)
            .must();
        let messages = || {
            let container = "{.status.containerStatuses[0]";
            let of = |state| {
                node.value(
                    space,
                    &format!("pod/{name}"),
                    &format!("{container}.{state}.message}}"),
                )
            };
            of("state.waiting") + &of("lastState.terminated")
        };
        let reported = eventually(|| messages().contains("memory limit is too low"));
        assert!(reported, "{limit}: {}", messages());
    }
}
