//! The server tells a one-shot from a crashed service by the project's record.

use super::Browser;
use super::applications::{confirm, link};
use crate::busybox;
use crate::common::host::require_programs;
use crate::common::{eventually, seen};
use crate::lab::Lab;

/// Neither service has a role, and both end. The worker runs on only with a newer image.
const SHOP: &str = r#"
name: shop
services:
  seed: {image: "test.local/busybox:1", command: [echo, seeded]}
  worker:
    image: "test.local/busybox:1"
    init: true
    command: [sh, -c, 'grep -q mended /etc/mark || exit 1; exec sleep 9999']
"#;

pub fn a_crashed_service_is_no_one_shot() {
    require_programs(&["chromium"]);
    let mut lab = Lab::cluster(1, 0);
    let phone = lab.add_node();
    let (browser, node) = (Browser::start(&lab.network_namespace(phone)), &lab.nodes[0]);
    let directory = tempfile::tempdir().unwrap();
    let [archive, file] = ["busybox.tar", "compose.yaml"].map(|name| directory.path().join(name));
    let import = |mark: &str| {
        busybox::write_archive_marked(&archive, mark);
        node.coracle(&["image", "import", archive.to_str().unwrap()])
            .must();
    };
    let pods_of = |service: &str| {
        let selector = format!("-l=coracle.dev/compose-service={service}");
        node.kubectl(&["-n=shop", "get", "pods", "--no-headers", &selector])
            .stdout
    };
    let restarts = |service: &str| {
        let selector = format!("-l=coracle.dev/compose-service={service}");
        let counts = "-o=jsonpath={.items[*].status.containerStatuses[0].restartCount}";
        node.kubectl(&["-n=shop", "get", "pods", &selector, counts])
            .must()
            .stdout
    };

    import("broken");
    std::fs::write(&file, SHOP).unwrap();
    node.coracle(&["compose", "-f", file.to_str().unwrap(), "up", "-d"])
        .must();
    let record = || node.value("shop", "namespace/shop", "{.metadata.annotations}");
    assert!(eventually(|| seen(record()).contains("replicaSet")));
    assert!(eventually(|| seen(pods_of("worker")).contains("Error")));

    browser.resize(390, 844);
    browser.open(&link(node, &["--admin"]));
    browser.press("Apps");
    browser.press("shop");
    browser.see("has ended");
    browser.see("0 of 1 ready");
    let seed_generation = || node.value("shop", "deployment/seed", "{.metadata.generation}");
    let before = seed_generation();
    confirm(&browser, "Restart");
    browser.see("The restart of shop is done.");
    assert_eq!(seed_generation(), before);
    assert_eq!([restarts("worker"), restarts("seed")], ["1", "0"]);

    import("mended");
    confirm(&browser, "Update");
    browser.see("Newer images for: worker.");
    browser.see("1 of 1 ready");

    for (width, height) in [(390, 844), (1280, 800)] {
        browser.resize(width, height);
        browser.press("Restart");
        browser.see("keep their files: worker.");
        browser.press("Cancel");

        browser.press("seed");
        browser.see("Settings");
        browser.press("Restart");
        browser.see("seed is a one-shot");
        browser.press("Cancel");
        browser.press("Back");
        browser.see("Compose project");
    }

    // The worker ends on the signal, with an exit code other than 0.
    browser.see("Compose project");
    browser.see("1 of 1 ready");
    browser.see("has ended");
    confirm(&browser, "Stop");
    node.wait_for("shop", "deployment/worker", "{.spec.replicas}", "0");
    browser.press("worker");
    browser.press("worker-");
    browser.see("Containers");
    browser.see("It was stopped");
    assert!(!browser.text().contains("has failed"), "{}", browser.text());
    browser.assert_without_exceptions();
}
