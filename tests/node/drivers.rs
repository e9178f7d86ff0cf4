//! Volumes of storage drivers: attached, staged and published, over crashes of the node process and of the driver.
use crate::busybox::IMAGE;
use crate::common::{TestNode, eventually};
use crate::storage_driver::{NAME, StorageDriver};
use std::path::Path;

tests![volumes_outlive_crashes];

/// A pod that keeps running, with the volume at `/v`.
fn pod(name: &str, volume: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}}}\nspec:\n  terminationGracePeriodSeconds: 1\n\
         \x20 containers: [{{name: main, image: {IMAGE}, command: [sh, -c, 'echo kept > /v/f; sleep 3600'], volumeMounts: [{{name: v, mountPath: /v}}]}}]\n\
         \x20 volumes: [{{name: v, {volume}}}]\n"
    )
}

fn mounts_below(directory: &Path) -> String {
    let table = std::fs::read_to_string("/proc/self/mountinfo").unwrap();
    let below = directory.to_string_lossy();
    let found = table.lines().filter(|line| line.contains(&*below));
    found.collect::<Vec<_>>().join("\n")
}

fn volumes_outlive_crashes() {
    let mut node = TestNode::start();
    crate::import_busybox(&node);
    let kubelet = node.data_dir().join("kubelet");
    let content = tempfile::tempdir().unwrap();
    let mut driver = StorageDriver::start(&kubelet, content.path());
    node.apply(&format!(
        "apiVersion: storage.k8s.io/v1\nkind: CSIDriver\nmetadata: {{name: {NAME}}}\nspec: {{podInfoOnMount: true, volumeLifecycleModes: [Persistent, Ephemeral]}}\n---\n\
         apiVersion: v1\nkind: PersistentVolume\nmetadata: {{name: shelf}}\nspec:\n  capacity: {{storage: 1Gi}}\n  accessModes: [ReadWriteOnce]\n\
         \x20 storageClassName: ''\n  csi: {{driver: {NAME}, volumeHandle: books}}\n---\n\
         apiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {{name: books}}\nspec: {{accessModes: [ReadWriteOnce], storageClassName: '', volumeName: shelf, resources: {{requests: {{storage: 1Gi}}}}}}\n"
    ));
    node.wait_for(
        "default",
        "csinodes",
        "{.items[*].spec.drivers[*].name}",
        NAME,
    );
    assert_eq!(
        node.value(
            "default",
            "nodes",
            "{.items[0].metadata.labels.example\\.com/shelf}"
        ),
        "top"
    );
    driver.fail("NodePublishVolume", "the shelf is locked");
    node.apply(&pod("reader", "persistentVolumeClaim: {claimName: books}"));
    // The driver's controller, which would attach the volume, is this test.
    let attachment = "{.items[*].metadata.name}";
    assert!(eventually(|| !node
        .value("default", "volumeattachments", attachment)
        .is_empty()));
    let name = node.value("default", "volumeattachments", attachment);
    let attached = r#"{"status": {"attached": true, "attachmentMetadata": {"device": "top"}}}"#;
    node.kubectl(&[
        "patch",
        "volumeattachment",
        &name,
        "--subresource=status",
        "--type=merge",
        "-p",
        attached,
    ])
    .must();
    let described = || node.kubectl(&["describe", "pod", "reader"]).stdout;
    assert!(
        eventually(|| described().contains("desc = the shelf is locked")),
        "{}",
        described()
    );
    // The process dies between stage and publish.
    node.kill_hard();
    node.up();
    driver.recover();
    node.wait_for("default", "pod/reader", "{.status.phase}", "Running");
    assert!(eventually(|| content.path().join("books/f").exists()));
    let read = |file: &str| std::fs::read_to_string(content.path().join(file)).unwrap();
    assert_eq!(read("books/pod"), "reader");
    assert!(driver.calls().contains(&"stage books top".to_owned()));

    // The driver knows better than the file system how much fits.
    let page = |path: &str| {
        let path = format!("/api/v1/nodes/{}/proxy/{path}", node.name);
        node.kubectl(&["get", "--raw", &path]).must().stdout
    };
    let free = "kubelet_volume_stats_available_bytes{namespace=\"default\",persistentvolumeclaim=\"books\"} 4000\n";
    let metrics = page("metrics");
    assert!(metrics.contains(free), "{metrics}");
    let summary: serde_json::Value = serde_json::from_str(&page("stats/summary")).unwrap();
    let volume = &summary["pods"][0]["volume"][0];
    assert_eq!(
        (&volume["name"], &volume["inodesUsed"]),
        (&"v".into(), &60.into())
    );
    assert_eq!(volume["pvcRef"]["name"], "books");

    let grown =
        r#"{"status": {"conditions": [{"type": "FileSystemResizePending", "status": "True"}]}}"#;
    let size = r#"{"spec": {"capacity": {"storage": "2Gi"}}}"#;
    driver.fail("NodeExpandVolume", "the shelf is full");
    node.kubectl(&["patch", "pv", "shelf", "-p", size]).must();
    node.kubectl(&[
        "patch",
        "pvc",
        "books",
        "--subresource=status",
        "--type=merge",
        "-p",
        grown,
    ])
    .must();
    let claim = || node.kubectl(&["describe", "pvc", "books"]).stdout;
    assert!(
        eventually(|| claim().contains("desc = the shelf is full")),
        "{}",
        claim()
    );
    driver.recover();
    node.wait_for(
        "default",
        "pvc/books",
        "{.status.capacity.storage} {.status.conditions[*].type}",
        "2Gi Unused",
    );
    assert!(
        driver
            .calls()
            .contains(&format!("expand books {}", 2_u64 << 30))
    );

    // Neither the node process nor the driver runs for a while; the pod does.
    let identity = "{.status.containerStatuses[0].containerID}";
    let before = node.value("default", "pod/reader", identity);
    driver.kill();
    node.kill_hard();
    node.up();
    node.apply(&pod("inline", &format!("csi: {{driver: {NAME}}}")));
    let described = || node.kubectl(&["describe", "pod", "inline"]).stdout;
    let missing = "not found in the list of registered CSI drivers";
    assert!(
        eventually(|| described().contains(missing)),
        "{}",
        described()
    );
    assert_eq!(node.value("default", "pod/reader", identity), before);
    node.kubectl(&["delete", "pod", "reader", "--wait=false"])
        .must();
    driver.restart();
    node.wait_for("default", "pod/inline", "{.status.phase}", "Running");
    assert!(eventually(|| node.value(
        "default",
        "pods",
        "{.items[*].metadata.name}"
    ) == "inline"));
    assert!(driver.calls().contains(&"unstage books".to_owned()));
    assert_eq!(read("books/f"), "kept\n");
    assert!(eventually(|| node
        .value("default", "volumeattachments", attachment)
        .is_empty()));

    node.kubectl(&["delete", "pod", "inline"]).must();
    assert_eq!(mounts_below(&kubelet), "");
    assert_eq!(std::fs::read_dir(kubelet.join("pods")).unwrap().count(), 0);
    node.reset().must();
}
