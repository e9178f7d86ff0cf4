//! Volume mounts: subPath, propagation, hostPath, image volumes and read-only mounts. No mount may be left over.

use crate::common::seen;
use crate::common::{TestNode, eventually, run};
use crate::crashes::{apply_ignoring_result, crash_at};
use crate::volumes::{apply, inside, output, pod, wait_inside};
use crate::{import_busybox, namespace};
use std::path::Path;
use std::process::Command;

tests![
    sub_paths_stay_in_their_volume,
    host_paths_of_every_type,
    mounts_propagate_as_asked,
    read_only_reaches_as_deep_as_asked,
    images_are_volumes,
    volumes_of_an_image_are_writable,
    a_volume_at_dev_stays_as_it_is,
    nothing_stays_mounted,
];

fn sub_paths_stay_in_their_volume() {
    let node = namespace("mnt-sub");
    let text = output(
        &node,
        "mnt-sub",
        "parts",
        &pod(
            "parts",
            "Never",
            "echo hello > /a/f; ls /whole; cat /whole/first/f; busybox stat -c %a /whole/first; ls /whole/$POD; touch /ro/x || echo read only",
            "  volumes: [{name: v, emptyDir: {}}]",
            "    env: [{name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}]\n    volumeMounts:\n    - {name: v, mountPath: /whole}\n\
             \x20   - {name: v, mountPath: /a, subPath: first}\n    - {name: v, mountPath: /b, subPathExpr: $(POD)/deep}\n    - {name: v, mountPath: /ro, subPath: first, readOnly: true}",
        ),
    );
    assert!(
        text.starts_with("first\nparts\nhello\n777\ndeep\n") && text.contains("read only"),
        "{text}"
    );
    // A container creates a symbolic link to the host. A mount below the link must fail.
    let directory = tempfile::tempdir().expect("temporary directory");
    std::fs::write(directory.path().join("secret"), "of the host").expect("file");
    let escape = format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: escapes}}\nspec:\n  restartPolicy: Never\n  volumes: [{{name: v, emptyDir: {{}}}}]\n\
         \x20 initContainers: [{{name: plants, image: {0}, command: [sh, -c, 'busybox ln -s {1} /v/out'], volumeMounts: [{{name: v, mountPath: /v}}]}}]\n\
         \x20 containers: [{{name: main, image: {0}, command: [cat, /v/secret], volumeMounts: [{{name: v, mountPath: /v, subPath: out}}]}}]\n",
        crate::busybox::IMAGE,
        directory.path().display()
    );
    apply(&node, "mnt-sub", &escape);
    node.wait_for(
        "mnt-sub",
        "pod/escapes",
        "{.status.containerStatuses[0].state.waiting.reason}",
        "CreateContainerConfigError",
    );
    let message = node.value(
        "mnt-sub",
        "pod/escapes",
        "{.status.containerStatuses[0].state.waiting.message}",
    );
    assert!(message.contains("leads out of its volume"), "{message}");
    apply(
        &node,
        "mnt-sub",
        &pod(
            "unset",
            "Never",
            "true",
            "  volumes: [{name: v, emptyDir: {}}]",
            "    volumeMounts: [{name: v, mountPath: /v, subPathExpr: $(NOBODY)}]",
        ),
    );
    node.wait_for(
        "mnt-sub",
        "pod/unset",
        "{.status.containerStatuses[0].state.waiting.message}",
        "missing value for \"NOBODY\"",
    );
}

fn host_paths_of_every_type() {
    let node = namespace("mnt-host");
    let directory = tempfile::tempdir().expect("temporary directory");
    let root = directory.path().display();
    std::fs::write(directory.path().join("file"), "of the host").expect("file");
    let _socket =
        std::os::unix::net::UnixListener::bind(directory.path().join("socket")).expect("socket");
    let text = output(
        &node,
        "mnt-host",
        "all",
        &pod(
            "all",
            "Never",
            "cat /file; echo; echo changed > /new/f; echo made > /newfile; test -S /socket && echo socket; test -c /null && echo device; ls /any",
            &format!(
                "  volumes:\n  - {{name: file, hostPath: {{path: {root}/file, type: File}}}}\n  - {{name: new, hostPath: {{path: {root}/new, type: DirectoryOrCreate}}}}\n\
                 \x20 - {{name: newfile, hostPath: {{path: {root}/newfile, type: FileOrCreate}}}}\n  - {{name: socket, hostPath: {{path: {root}/socket, type: Socket}}}}\n\
                 \x20 - {{name: device, hostPath: {{path: /dev/null, type: CharDevice}}}}\n  - {{name: any, hostPath: {{path: {root}}}}}"
            ),
            "    volumeMounts: [{name: file, mountPath: /file}, {name: new, mountPath: /new}, {name: newfile, mountPath: /newfile}, {name: socket, mountPath: /socket}, {name: device, mountPath: /null}, {name: any, mountPath: /any}]",
        ),
    );
    assert_eq!(
        text,
        "of the host\nsocket\ndevice\nfile\nnew\nnewfile\nsocket\n"
    );
    let host_file =
        |name: &str| std::fs::read_to_string(directory.path().join(name)).unwrap_or_default();
    assert_eq!(
        (host_file("new/f"), host_file("newfile")),
        ("changed\n".into(), "made\n".into())
    );
    apply(
        &node,
        "mnt-host",
        &pod(
            "wrong",
            "Never",
            "true",
            &format!("  volumes: [{{name: v, hostPath: {{path: {root}/file, type: Directory}}}}]"),
            "    volumeMounts: [{name: v, mountPath: /v}]",
        ),
    );
    assert!(eventually(|| node
        .kubectl(&["-n", "mnt-host", "describe", "pod", "wrong"])
        .stdout
        .contains("hostPath type check failed")));
}

/// A host directory on a shared mount, as systemd makes all mounts.
struct SharedMount(tempfile::TempDir);

impl SharedMount {
    fn new() -> SharedMount {
        let shared = SharedMount(tempfile::tempdir().expect("temporary directory"));
        run(Command::new("mount")
            .args(["-t", "tmpfs", "tmpfs"])
            .arg(shared.0.path()))
        .must();
        run(Command::new("mount")
            .arg("--make-shared")
            .arg(shared.0.path()))
        .must();
        shared
    }
}

impl Drop for SharedMount {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-R").arg(self.0.path()).status();
    }
}

fn mounts_propagate_as_asked() {
    let node = namespace("mnt-propagate");
    let shared = SharedMount::new();
    let root = shared.0.path();
    for name in ["before", "later", "up"] {
        std::fs::create_dir(root.join(name)).expect("directory");
    }
    let volume = format!(
        "  volumes: [{{name: v, hostPath: {{path: {}}}}}]",
        root.display()
    );
    let manifest = pod(
        "three",
        "Always",
        "sleep 3600",
        &volume,
        "    securityContext: {privileged: true}\n    volumeMounts: [{name: v, mountPath: /none}, {name: v, mountPath: /down, mountPropagation: HostToContainer}, {name: v, mountPath: /both, mountPropagation: Bidirectional}]",
    );
    apply(&node, "mnt-propagate", &manifest);
    node.wait_for("mnt-propagate", "pod/three", "{.status.phase}", "Running");
    run(Command::new("mount")
        .args(["-t", "tmpfs", "tmpfs"])
        .arg(root.join("later")))
    .must();
    std::fs::write(root.join("later/f"), "").expect("file");
    let check = |command: &str, expected: &str| {
        wait_inside(&node, "mnt-propagate", "three", command, expected);
    };
    check(
        "ls /down/later /both/later",
        "/both/later:\nf\n\n/down/later:\nf\n",
    );
    check("ls /none/later", "");
    // From the container to the host only with Bidirectional.
    inside(
        &node,
        "mnt-propagate",
        "three",
        "busybox mount -t tmpfs tmpfs /both/up; touch /both/up/g; busybox mount -t tmpfs tmpfs /down/before; touch /down/before/h",
    );
    assert!(eventually(|| root.join("up/g").exists()));
    assert!(!root.join("before/h").exists());
    node.kubectl(&["-n", "mnt-propagate", "delete", "pod", "three"])
        .must();
    // On a mount that is not shared, propagation is impossible and the container must fail.
    let private = SharedMount::new();
    run(Command::new("mount")
        .arg("--make-private")
        .arg(private.0.path()))
    .must();
    let volume = format!(
        "  volumes: [{{name: v, hostPath: {{path: {}}}}}]",
        private.0.path().display()
    );
    apply(
        &node,
        "mnt-propagate",
        &pod(
            "alone",
            "Never",
            "true",
            &volume,
            "    volumeMounts: [{name: v, mountPath: /v, mountPropagation: HostToContainer}]",
        ),
    );
    node.wait_for("mnt-propagate", "pod/alone", "{.status.phase}", "Failed");
    let message = node.value(
        "mnt-propagate",
        "pod/alone",
        "{.status.containerStatuses[0].state.terminated.message}",
    );
    assert!(
        message.contains("is not a shared or slave mount"),
        "{message}"
    );
}

fn read_only_reaches_as_deep_as_asked() {
    let node = namespace("mnt-deep");
    let shared = SharedMount::new();
    let below = shared.0.path().join("below");
    std::fs::create_dir(&below).expect("directory");
    run(Command::new("mount")
        .args(["-t", "tmpfs", "tmpfs"])
        .arg(&below))
    .must();
    let text = output(
        &node,
        "mnt-deep",
        "deep",
        &pod(
            "deep",
            "Never",
            "for d in /flat /flat/below /deep /deep/below; do touch $d/x 2>/dev/null && echo $d writable || echo $d read-only; done; busybox grep -c ' /opt .*nosuid.*noexec' /proc/mounts",
            &format!(
                "  volumes: [{{name: v, hostPath: {{path: {}}}}}]",
                shared.0.path().display()
            ),
            "    volumeMounts: [{name: v, mountPath: /flat, readOnly: true}, {name: v, mountPath: /deep, readOnly: true, recursiveReadOnly: Enabled}, {name: v, mountPath: /opt, bindMountOptions: [noexec, nosuid]}]",
        ),
    );
    assert_eq!(
        text,
        "/flat read-only\n/flat/below writable\n/deep read-only\n/deep/below read-only\n1\n"
    );
}

fn images_are_volumes() {
    let node = namespace("mnt-image");
    let text = output(
        &node,
        "mnt-image",
        "carries",
        &pod(
            "carries",
            "Never",
            "cat /image/etc/mark; echo; cat /mark; echo; ls /etc-of-it; touch /image/x || echo read only",
            &format!(
                "  volumes: [{{name: v, image: {{reference: {}, pullPolicy: IfNotPresent}}}}]",
                crate::busybox::IMAGE
            ),
            "    volumeMounts: [{name: v, mountPath: /image}, {name: v, mountPath: /mark, subPath: etc/mark}, {name: v, mountPath: /etc-of-it, subPath: etc}]",
        ),
    );
    assert!(
        text.starts_with("the usual one\nthe usual one\ngroup\nmark\npasswd\n")
            && text.contains("read only"),
        "{text}"
    );
    apply(
        &node,
        "mnt-image",
        &pod(
            "absent",
            "Never",
            "true",
            "  volumes: [{name: v, image: {reference: test.local/absent:1, pullPolicy: Never}}]",
            "    volumeMounts: [{name: v, mountPath: /v}]",
        ),
    );
    assert!(eventually(|| node
        .kubectl(&["-n", "mnt-image", "describe", "pod", "absent"])
        .stdout
        .contains("is not present with pull policy of Never")));
}

fn volumes_of_an_image_are_writable() {
    let space = "mnt-declared";
    let node = namespace(space);
    let directory = tempfile::tempdir().expect("temporary directory");
    let archive = directory.path().join("image.tar");
    let name = "test.local/declares:1";
    // Redis' image declares a volume, and OpenWrt's has a dangling link as /etc/resolv.conf.
    let links = [("etc/resolv.conf", "/tmp/resolv.conf")];
    crate::busybox::write_archive_with_volumes(&archive, name, &["/data"], &links);
    node.coracle(&["image", "import", &archive.to_string_lossy()])
        .must();
    let manifest = pod(
        "store",
        "Always",
        "exec 2>&1; ls /data; head -c 3000000 /dev/zero >/data/f; touch /f; grep -c nameserver /etc/resolv.conf; until test -e /data/end; do sleep 0.1; done",
        "",
        "    securityContext: {readOnlyRootFilesystem: true}",
    );
    let manifest = manifest.replace(crate::busybox::IMAGE, name);
    apply(&node, space, &manifest);
    node.wait_for(space, "pod/store", "{.status.phase}", "Running");
    wait_inside(&node, space, "store", "wc -c /data/f", "3000000 /data/f\n");
    let log = || node.kubectl(&["-n", space, "logs", "store"]).must().stdout;
    let assert_volume_began_empty = || {
        assert!(eventually(|| log().ends_with("\n1\n")), "{}", log());
        assert_eq!(log(), "touch: /f: Read-only file system\n1\n");
    };
    assert_volume_began_empty();

    // The volume belongs to the container's run: the next run gets an empty one.
    let uid = node.value(space, "pod/store", "{.metadata.uid}");
    let run = |attempt: &str| {
        let pods = node.data_dir().join("pods").join(&uid);
        pods.join("containers/main")
            .join(attempt)
            .join("volumes/0/f")
    };
    assert!(run("0").exists());
    inside(&node, space, "store", "touch /data/end");
    let restarts = "{.status.containerStatuses[0].restartCount}";
    node.wait_for(space, "pod/store", restarts, "1");
    assert!(eventually(|| run("1").exists() && !run("0").exists()));
    assert_volume_began_empty();
}

fn a_volume_at_dev_stays_as_it_is() {
    let space = "mnt-dev";
    let node = namespace(space);
    // A copy of the host's /dev, because a failed test must not damage the real one.
    let dev = tempfile::tempdir().expect("temporary directory");
    run(Command::new("cp")
        .args(["-a", "/dev/null", "/dev/zero"])
        .arg(dev.path()))
    .must();
    std::fs::write(dev.path().join("ptmx"), "as it was").expect("file");
    let list = || {
        run(Command::new("ls").arg("-lA").arg(dev.path()))
            .must()
            .stdout
    };
    let before = list();
    let text = output(
        &node,
        space,
        "plugin",
        &pod(
            "plugin",
            "Never",
            "ls /dev; cat /dev/ptmx >/dev/null",
            &format!(
                "  volumes: [{{name: dev, hostPath: {{path: {}}}}}]",
                dev.path().display()
            ),
            "    securityContext: {privileged: true}\n    volumeMounts: [{name: dev, mountPath: /dev}]",
        ),
    );
    assert_eq!(text, "null\nptmx\nzero\n");
    assert_eq!(list(), before);
}

/// Mounts of this host below the node's directories.
fn mounted(node: &TestNode) -> Vec<String> {
    let roots = [node.data_dir(), node.run_dir()];
    let table = std::fs::read_to_string("/proc/self/mountinfo").expect("mountinfo");
    table
        .lines()
        .filter_map(|line| line.split(' ').nth(4))
        .filter(|point| roots.iter().any(|root| Path::new(point).starts_with(root)))
        .map(str::to_owned)
        .collect()
}

fn many_mounts(name: &str) -> String {
    pod(
        name,
        "Always",
        "sleep 3600",
        &format!(
            "  volumes:\n  - {{name: memory, emptyDir: {{medium: Memory}}}}\n  - {{name: disk, emptyDir: {{}}}}\n  - {{name: image, image: {{reference: {}, pullPolicy: IfNotPresent}}}}",
            crate::busybox::IMAGE
        ),
        "    volumeMounts: [{name: memory, mountPath: /memory}, {name: memory, mountPath: /part, subPath: part}, {name: disk, mountPath: /disk, subPath: a/b}, {name: image, mountPath: /image, subPath: etc}]",
    )
}

fn nothing_stays_mounted() {
    let mut node = TestNode::start();
    import_busybox(&node);
    let before = mounted(&node);
    node.apply(&many_mounts("plain"));
    node.wait_for("default", "pod/plain", "{.status.phase}", "Running");
    assert_eq!(
        mounted(&node).len(),
        before.len() + 1,
        "only the tmpfs is the host's"
    );
    node.kubectl(&["delete", "pod", "plain"]).must();
    assert_eq!(mounted(&node), before);
    // Crash the node while the pod starts and while it is deleted.
    for (round, point) in [
        "after PrepareVolumes",
        "after StartContainer",
        "before CleanUp",
        "after CleanUp",
    ]
    .into_iter()
    .enumerate()
    {
        let name = format!("cut-{round}");
        if point.ends_with("CleanUp") {
            node.apply(&many_mounts(&name));
            node.wait_for(
                "default",
                &format!("pod/{name}"),
                "{.status.phase}",
                "Running",
            );
            crash_at(&mut node, point, |node| {
                // The node can die before it answers.
                node.kubectl(&["delete", "pod", &name, "--wait=false"]);
            });
        } else {
            crash_at(&mut node, point, |node| {
                apply_ignoring_result(node, &many_mounts(&name));
            });
            node.wait_for(
                "default",
                &format!("pod/{name}"),
                "{.status.phase}",
                "Running",
            );
            wait_inside(
                &node,
                "default",
                &name,
                "ls /image",
                "group\nmark\npasswd\n",
            );
            node.kubectl(&["delete", "pod", &name]).must();
        }
        assert!(
            eventually(|| seen(mounted(&node)) == before),
            "{point}: {:?}\n{}",
            mounted(&node),
            crate::common::tail(&node.log(), 40)
        );
    }
    // Delete a pod just before a crash: the next start removes its mounts.
    node.apply(&many_mounts("orphan"));
    node.wait_for("default", "pod/orphan", "{.status.phase}", "Running");
    node.kubectl(&[
        "delete",
        "pod",
        "orphan",
        "--force",
        "--grace-period=0",
        "--wait=false",
    ])
    .must();
    node.kill_hard();
    node.up();
    assert!(
        eventually(|| seen(mounted(&node)) == before),
        "{:?}",
        mounted(&node)
    );
    node.reset().must();
}
