//! A full disk: writes fail with a clear error, running pods continue, and the node recovers when space is free again.

use crate::busybox;
use crate::common::seen;
use crate::common::{TestNode, eventually, files_below, in_mount_namespace, run, tail};
use crate::lifecycle::script_pod;
use std::process::Command;

tests![
    while_containers_log = || {
        in_mount_namespace(while_containers_log);
    },
    while_an_image_is_unpacked = || {
        in_mount_namespace(while_an_image_is_unpacked);
    },
    at_a_restart = || {
        in_mount_namespace(at_a_restart);
    },
    where_the_node_logs_to,
];

/// Space for the store's reserve, the images and the logs of a test.
const SPACE_MIB: u32 = 64;

/// Starts a node on a disk with [`SPACE_MIB`] in addition to the built-in image, which holds this binary.
fn on_a_small_disk() -> (TestNode, u32) {
    let program = std::fs::metadata(crate::common::program()).expect("the program");
    let disk_mib = SPACE_MIB + (program.len() >> 20) as u32;
    let mut node = TestNode::prepare();
    node.use_tmpfs_disk(disk_mib);
    node.up();
    crate::import_busybox(&node);
    (node, disk_mib)
}

fn free_bytes(node: &TestNode) -> u64 {
    let stat = nix::sys::statvfs::statvfs(&node.data_dir()).expect("statvfs");
    stat.blocks_available() * stat.fragment_size()
}

fn assert_unharmed(node: &TestNode) {
    let log = node.log();
    assert!(!log.contains("panicked"), "{}", tail(&log, 60));
}

fn while_containers_log() {
    let (mut node, _) = on_a_small_disk();
    // Logs a counter in lines of 2 kB, which soon fill a disk block, and also writes it to /dev/shm.
    let count = "p=$(head -c 2000 /dev/zero | tr '\\0' .); i=0; while true; do i=$((i+1)); echo $p $i; echo $i > /dev/shm/i; sleep 0.02; done";
    node.apply(&script_pod("talker", "Always", count));
    node.apply(&script_pod("eater", "Always", "sleep 3600"));
    for pod in ["pod/talker", "pod/eater"] {
        node.wait_for("default", pod, "{.status.phase}", "Running");
    }
    // The store has unflushed changes in memory when the disk becomes full.
    let eat = "dd if=/dev/zero of=/food bs=64k; dd if=/dev/zero of=/crumbs bs=1; true";
    let mut eater = node
        .kubectl_command()
        .args(["exec", "eater", "--", "sh", "-c", eat])
        .spawn()
        .expect("kubectl");
    let mut created = 0;
    let refused = eventually(|| {
        let ran = node.kubectl(&["create", "configmap", &format!("kept-{created}")]);
        created += u32::from(ran.ok);
        // The client gets the error.
        ran.stderr.contains("no space left on device")
    });
    assert!(refused, "{created} were taken, none was refused");
    assert!(eater.wait().expect("kubectl").success());
    assert!(free_bytes(&node) < 4_096, "{}", free_bytes(&node));

    // Reads still work.
    node.kubectl(&["get", "pods"]).must_say("talker");
    let last = || {
        let ran = node.kubectl(&["logs", "talker", "--tail", "1"]);
        let number = ran.stdout.trim().rsplit(' ').next().map(str::to_owned);
        number.and_then(|n| n.parse::<u64>().ok()).unwrap_or(0)
    };
    // The container continues, although its log lines are lost.
    let before = last();
    let counter = || {
        let ran = node.kubectl(&["exec", "talker", "--", "cat", "/dev/shm/i"]);
        ran.stdout.trim().parse::<u64>().unwrap_or(0)
    };
    assert!(
        eventually(|| seen(counter()) > before + 20),
        "{before} {}",
        counter()
    );
    let spoke = "{.status.containerStatuses[0].restartCount} {.status.phase}";
    assert_eq!(node.value("default", "pod/talker", spoke), "0 Running");

    node.kubectl(&["exec", "eater", "--", "rm", "/food", "/crumbs"])
        .must();
    let now = counter();
    assert!(eventually(|| seen(last()) > now), "{now} {}", last());
    node.kubectl(&["logs", "talker"])
        .must_say("log lines were lost, the disk was full]");
    assert!(eventually(|| node
        .kubectl(&["create", "configmap", "taken"])
        .ok));
    node.apply(&script_pod("later", "Always", "sleep 3600"));
    node.wait_for("default", "pod/later", "{.status.phase}", "Running");
    for pod in ["pod/talker", "pod/eater"] {
        assert_eq!(node.value("default", pod, spoke), "0 Running");
    }
    assert_unharmed(&node);
    // All writes that were accepted are on the disk.
    node.kill_hard();
    node.up();
    node.kubectl(&["get", "configmap", "taken"]).must();
    for number in 0..created {
        let name = format!("kept-{number}");
        node.kubectl(&["get", "configmap", &name]).must();
    }
    node.wait_for("default", "pod/talker", "{.status.phase}", "Running");
    node.reset().must();
}

fn while_an_image_is_unpacked() {
    let (mut node, disk_mib) = on_a_small_disk();
    node.apply(&script_pod("beside", "Always", "sleep 3600"));
    node.wait_for("default", "pod/beside", "{.status.phase}", "Running");
    let registry = crate::common::registry::Registry::start();
    let archive = registry.directory.path().join("large.tar");
    // The archive compresses well, so the size becomes known only while it is unpacked.
    busybox::write_archive_sized(&archive, "too large for this disk", 60 << 20);
    registry.push(&archive, "harbour/large:1");
    let image = format!("{}/harbour/large:1", registry.address);
    let before = free_bytes(&node);
    node.apply(&format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: large}}\nspec:\n  terminationGracePeriodSeconds: 0\n  containers: [{{name: main, image: '{image}', command: [sleep, '3600']}}]\n"
    ));
    let waiting = "{.status.containerStatuses[0].state.waiting.reason}";
    node.wait_for("default", "pod/large", waiting, "ImagePullBackOff");
    let message = node.value(
        "default",
        "pod/large",
        "{.status.containerStatuses[0].state.waiting.message}",
    );
    assert!(message.contains("no space left on device"), "{message}");
    let why = node.coracle(&["why", "pod/large"]).stdout;
    assert!(why.contains("the node's disk is full"), "{why}");
    // No part of the image is left.
    assert!(
        eventually(|| free_bytes(&node) + (2 << 20) > before),
        "{before} {}",
        free_bytes(&node)
    );
    assert_unharmed(&node);
    assert_eq!(
        node.value("default", "pod/beside", "{.status.phase}"),
        "Running"
    );

    // The next retry after the back-off finds enough space.
    node.grow_disk(disk_mib + 2 * SPACE_MIB);
    node.wait_for("default", "pod/large", "{.status.phase}", "Running");
    assert_unharmed(&node);
    node.reset().must();
}

/// The pod fills the disk while no node process runs, and takes all space that becomes free.
fn at_a_restart() {
    let mut node = TestNode::prepare();
    node.use_ext4_disk(1024);
    node.options = vec!["--eviction-hard=nodefs.available<10%".to_owned()];
    node.up();
    crate::import_busybox(&node);
    let script = "echo > /food; touch /crumbs; while [ -s /food ]; do sleep 0.1; done; while :; do cat /dev/zero >> /crumbs; sleep 0.05; done 2> /dev/null";
    node.apply(&script_pod("beside", "Always", "sleep 3600"));
    node.wait_for("default", "pod/beside", "{.status.phase}", "Running");
    node.apply(&script_pod("eater", "Always", script));
    let find = |node: &TestNode, name: &str| {
        files_below(&node.data_dir())
            .into_iter()
            .find(|path| path.ends_with(name))
    };
    assert!(eventually(
        || find(&node, "food").is_some() && find(&node, "reserve/511").is_some()
    ));
    node.wait_for("default", "pod/eater", "{.status.phase}", "Running");
    node.kubectl(&["create", "configmap", "before"]).must();

    node.kill_hard();
    let food = node.data_dir().join(find(&node, "food").unwrap());
    let _ = run(Command::new("fallocate")
        .args(["-l", "1G"])
        .arg(food.with_file_name("bulk")));
    std::fs::write(&food, "").unwrap();
    assert!(eventually(|| std::fs::write(
        food.with_file_name("trial"),
        vec![1; 65_536]
    )
    .is_err()));
    node.up_unready();

    node.wait_for("default", "pod/eater", "{.status.reason}", "Evicted");
    assert!(eventually(|| node
        .kubectl(&["create", "configmap", "after"])
        .ok));
    node.kubectl(&["get", "configmap", "before"]).must();
    assert!(node.coracle(&["status"]).stdout.contains("of its reserve"));
    node.coracle(&["exec", "beside", "--", "true"]).must();
    assert_eq!(node.log().matches("evicted: ").count(), 1);
    node.reset().must();
}

fn where_the_node_logs_to() {
    let mut node = TestNode::prepare();
    // Every write to /dev/full fails with ENOSPC.
    let full = std::fs::File::options().write(true).open("/dev/full");
    node.up_unready_with_log(full.expect("/dev/full"));
    node.wait_until_ready();
    node.stop();
    node.reset().must();
}
