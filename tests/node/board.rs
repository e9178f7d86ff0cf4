//! Host integration: devices for pods, options from a file, readiness and watchdog messages for systemd.

use crate::busybox::IMAGE;
use crate::common::host::{Need, require};
use crate::common::{TestNode, WAIT_TIMEOUT, eventually, seen};
use crate::import_busybox;
use std::os::unix::net::UnixDatagram;

tests![
    devices_are_for_pods_that_ask_for_them,
    a_device_that_returns_reaches_its_containers,
    options_come_from_a_file_and_systemd_gets_notifications,
];

/// A pod that tries to open the device and then sleeps. Without the device it creates a device node itself.
fn opener(name: &str, limits: &str) -> String {
    let script = "ls /dev/loop-control; mknod /own c 10 237; for device in /dev/loop-control /own; do \
                  (: < $device) && echo $device opened; done; exec sleep 3600";
    format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}}}\nspec:\n  terminationGracePeriodSeconds: 0\n  containers:\n  \
         - name: main\n    image: {IMAGE}\n    command: [sh, -c, '{script}']\n    resources: {{limits: {limits}}}\n"
    )
}

fn devices_are_for_pods_that_ask_for_them() {
    require(Need::LoopDevices);
    let mut node = TestNode::prepare();
    node.options = vec![
        "--device=/dev/loop-control".to_owned(),
        "--device=modem=/dev/coracle-has-no-modem".to_owned(),
    ];
    node.up();
    import_busybox(&node);
    let object = format!("node/{}", node.name);
    let amount = |field: &str, name: &str| {
        node.value(
            "",
            &object,
            &format!("{{.status.{field}.coracle\\.dev/{name}}}"),
        )
    };
    assert_eq!(amount("allocatable", "loop-control"), "1");
    assert_eq!(
        (amount("capacity", "modem"), amount("allocatable", "modem")),
        ("1".into(), "0".into())
    );

    node.apply(&opener("has", "{coracle.dev/loop-control: 1}"));
    node.apply(&opener("has-not", "{cpu: 100m}"));
    for (pod, expected) in [
        (
            "has",
            "/dev/loop-control\n/dev/loop-control opened\n/own opened\n",
        ),
        ("has-not", ""),
    ] {
        node.wait_for(
            "default",
            &format!("pod/{pod}"),
            "{.status.phase}",
            "Running",
        );
        let output = || {
            let log = node.kubectl(&["logs", pod]).stdout;
            let plain = log
                .lines()
                .filter(|line| !line.contains("sh:") && !line.contains("ls:"));
            plain.map(|line| format!("{line}\n")).collect::<String>()
        };
        let tried = || node.kubectl(&["logs", pod]).stdout.lines().count() >= 3;
        assert!(eventually(tried), "{}", output());
        assert_eq!(output(), expected, "{pod}");
    }

    // There is one device, and another pod uses it.
    node.apply(&opener("waits", "{coracle.dev/loop-control: 1}"));
    let message = "{.status.conditions[?(@.type==\"PodScheduled\")].message}";
    assert!(eventually(|| node
        .value("default", "pod/waits", message)
        .contains("Insufficient coracle.dev/loop-control")));
    node.kubectl(&["delete", "pod", "has"]).must();
    node.wait_for("default", "pod/waits", "{.status.phase}", "Running");
    node.reset().must();
}

fn a_device_that_returns_reaches_its_containers() {
    let directory = tempfile::tempdir_in("/dev").unwrap();
    let link = directory.path().join("by-id").display().to_string();
    std::os::unix::fs::symlink("/dev/zero", &link).unwrap();
    let mut node = TestNode::prepare();
    node.options = vec![format!("--device=stick={link}")];
    node.up();
    import_busybox(&node);
    node.apply(&opener("offered", "{coracle.dev/stick: 1}"));
    node.apply(&format!(
        "{}    volumeMounts: [{{name: stick, mountPath: /stick}}]\n  volumes: [{{name: stick, hostPath: {{path: {link}}}}}]\n",
        opener("mounted", "{}")
    ));
    let minor_numbers = |node: &TestNode| {
        let read = |(pod, path)| {
            node.coracle(&["exec", pod, "--", "busybox", "stat", "-Lc%T", path])
                .stdout
        };
        [("offered", link.as_str()), ("mounted", "/stick")]
            .map(read)
            .concat()
    };
    assert!(eventually(|| seen(minor_numbers(&node)) == "5\n5\n"));

    std::fs::remove_file(&link).unwrap();
    let status = |node: &TestNode| seen(node.coracle(&["status", "-o", "json"]).stdout);
    assert!(eventually(|| {
        let status = status(&node);
        ["DeviceMissing", "coracle.dev/stick", "default/mounted"]
            .iter()
            .all(|text| status.contains(text))
    }));

    // It returns while no node process runs.
    node.kill_hard();
    std::os::unix::fs::symlink("/dev/full", &link).unwrap();
    node.up();
    assert!(eventually(|| seen(minor_numbers(&node)) == "7\n7\n"));
    assert!(eventually(|| !status(&node).contains("DeviceMissing")));
    node.wait_for(
        "default",
        "pods",
        "{.items[*].status.containerStatuses[0].restartCount}",
        "1 1",
    );
    node.reset().must();
}

fn options_come_from_a_file_and_systemd_gets_notifications() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("coracle.toml");
    let socket = directory.path().join("manager");
    let manager = UnixDatagram::bind(&socket).unwrap();
    // A socket queues only ten messages, so one that nobody reads would hold up a slow start.
    let (sender, messages) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        let mut bytes = [0; 64];
        while let Ok(length) = manager.recv(&mut bytes)
            && sender.send(bytes[..length].to_vec()).is_ok()
        {}
    });
    std::fs::write(&file, "node-label = ['room=kitchen', 'floor=1']\n").unwrap();
    let config = format!("--config={}", file.display());

    let mut node = TestNode::prepare();
    node.options = vec![config.clone()];
    // The watchdog expects a message every two seconds.
    node.environment = vec![
        ("NOTIFY_SOCKET", socket.to_string_lossy().into_owned()),
        ("WATCHDOG_USEC", "2000000".to_owned()),
    ];
    node.up();
    node.kubectl(&["get", "node", "-l", "room=kitchen,floor=1", "-o", "name"])
        .must_say(&node.name);
    let mut alive_after_ready = 0;
    let mut is_ready = false;
    while alive_after_ready < 2 {
        let message = messages.recv_timeout(WAIT_TIMEOUT);
        match &message.expect("a message from the node")[..] {
            b"READY=1" => is_ready = true,
            b"WATCHDOG=1" => alive_after_ready += i32::from(is_ready),
            other => panic!("{}", String::from_utf8_lossy(other)),
        }
    }

    let status = || std::fs::read_to_string(file.with_file_name("coracle-status.txt"));
    let has_joined = || status().is_ok_and(|text| text.contains("joined its cluster"));
    assert!(eventually(has_joined), "{:?}", status());
    node.reset().must();

    let data_dir = format!("--data-dir={}", node.data_dir().display());
    for (text, reason) in [
        (
            "node-lable = ['room=kitchen']",
            "node-lable: no such option",
        ),
        ("role = 'worker'", "must be server or agent"),
        ("role = 'agent'", "name a server with --join"),
    ] {
        std::fs::write(&file, text).unwrap();
        node.coracle(&["up", &config, &data_dir])
            .must_fail_with(reason);
        assert!(status().unwrap().contains(reason), "{text}");
    }
}
