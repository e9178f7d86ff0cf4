//! `coracle reset` leaves nothing on the host.

use crate::common::{CommandResult, TestNode, files_below, in_mount_namespace, program, run};
use crate::lifecycle::script_pod;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

tests![
    reset_leaves_no_difference,
    reset_touches_nothing_where_no_node_lives,
    without_nft_nothing_is_created_and_reset_does_the_rest,
    reset_through_links_keeps_mounted_files = || {
        in_mount_namespace(reset_through_links_keeps_mounted_files);
    },
];

/// Everything that a node could leave on the host. Other tests run nodes at the same time, so shared lists are filtered
/// by this node's names.
fn host_resources(node: &TestNode) -> Vec<String> {
    let mut resources = Vec::new();
    let mut add = |kind: &str, text: String, needles: &[&str]| {
        for line in text
            .lines()
            .filter(|line| needles.iter().any(|needle| line.contains(needle)))
        {
            resources.push(format!("{kind}: {line}"));
        }
    };
    let directory = node.data_dir();
    let directory = directory
        .parent()
        .expect("parent")
        .to_string_lossy()
        .into_owned();
    let cgroup = format!("coracle-{}", node.name);
    let output = |program: &str, arguments: &[&str]| {
        run(Command::new(program).args(arguments)).must().stdout
    };
    add("link", output("ip", &["-o", "link"]), &[node.bridge()]);
    add(
        "route",
        output("ip", &["route", "show", "table", "all"]),
        &[node.bridge()],
    );
    add(
        "nftables",
        output("nft", &["list", "ruleset"]),
        &[node.bridge(), &node.pod_cidr()],
    );
    add(
        "mount",
        std::fs::read_to_string("/proc/mounts").expect("mounts"),
        &[&directory, &cgroup],
    );
    let logs = std::fs::read_dir("/var/log/pods").into_iter().flatten();
    let logs = logs.flatten().map(|entry| {
        let target = std::fs::read_link(entry.path()).unwrap_or_default();
        format!("{} {}\n", entry.path().display(), target.display())
    });
    add("log", logs.collect(), &[&cgroup]);
    add("process", output("ps", &["-eo", "args"]), &[&directory]);
    let cgroups = files_below(Path::new("/sys/fs/cgroup"))
        .iter()
        .map(|path| path.to_string_lossy().into_owned() + "\n")
        .collect();
    add("cgroup", cgroups, &[&cgroup]);
    for root in [node.data_dir(), node.run_dir()] {
        for file in files_below(&root) {
            resources.push(format!("file: {}", file.display()));
        }
    }
    resources
}

fn reset_leaves_no_difference() {
    let mut node = TestNode::prepare();
    assert_eq!(host_resources(&node), Vec::<String>::new());
    node.up();
    crate::import_busybox(&node);
    for number in 0..3 {
        node.apply(&script_pod(
            &format!("left-{number}"),
            "Always",
            "sleep 3600",
        ));
    }
    for number in 0..3 {
        node.wait_for(
            "default",
            &format!("pod/left-{number}"),
            "{.status.phase}",
            "Running",
        );
    }
    let during = host_resources(&node);
    for kind in [
        "link", "route", "nftables", "mount", "log", "process", "cgroup", "file",
    ] {
        assert!(
            during.iter().any(|resource| resource.starts_with(kind)),
            "a node leaves no {kind}? {during:#?}"
        );
    }
    // After SIGKILL the node has cleaned up nothing itself.
    node.kill_hard();

    let claim = node.data_dir().join("storage/pvc-1_shop_data");
    std::fs::create_dir_all(&claim).unwrap();
    run(Command::new(program())
        .args(["reset", "--yes", "--data-dir"])
        .arg(node.data_dir()))
    .must_fail_with("claim shop/data is local")
    .must_fail_with("Confirm with --destroy-volumes");
    assert!(claim.exists());

    node.reset().must();
    assert_eq!(host_resources(&node), Vec::<String>::new());
    // A second reset has nothing to do and succeeds.
    node.reset().must();
}

/// Runs in new namespaces, where a bridge and directories with the default names exist. They could belong to another
/// node.
fn reset_touches_nothing_where_no_node_lives() {
    let script = "mount -t tmpfs none /run && mount -t tmpfs none /sys/fs/cgroup && mkdir -p /run/coracle/leases /sys/fs/cgroup/coracle \
        && ip link add cor0 type bridge && \"$0\" reset --yes --data-dir \"$1\" && ls -d /run/coracle/leases && ip -o link show cor0";
    let directory = tempfile::tempdir().expect("temporary directory");
    for data_dir in [directory.path().to_owned(), directory.path().join("absent")] {
        run(Command::new("unshare")
            .args("--mount --net --pid --fork --mount-proc sh -c".split(' '))
            .arg(script)
            .arg(program())
            .arg(&data_dir))
        .must_say("is not a node's data directory")
        .must_say("/run/coracle/leases")
        .must_say("cor0");
    }
    assert!(directory.path().exists());
}

/// The node has the default directories, in a mount and network namespace of its own. All are links to a disk.
fn reset_through_links_keeps_mounted_files() {
    nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).expect("a network namespace");
    let root = tempfile::tempdir().expect("temporary directory");
    let at = |path: &str| root.path().join(path);
    let create = |path: &str| std::fs::create_dir_all(at(path)).expect("a directory");
    let mount =
        |options: &[&str], point: &Path| run(Command::new("mount").args(options).arg(point)).must();
    for directory in ["nas", "ssd/data", "ssd/run", "ssd/kubelet", "ssd/logs"] {
        create(directory);
    }
    for directory in [
        Path::new("/run"),
        Path::new("/var/lib"),
        Path::new("/var/log"),
    ] {
        mount(&["-t", "tmpfs", "none"], directory);
    }
    for (target, link) in [
        ("ssd/data", "/var/lib/coracle"),
        ("ssd/run", "/run/coracle"),
        ("ssd/kubelet", "/var/lib/kubelet"),
        ("ssd/logs", "/var/log/pods"),
        ("ssd", "/var/lib/ssd"),
    ] {
        symlink(at(target), link).expect("a link");
    }
    std::fs::write(at("nas/photo"), "precious").expect("a file");
    let bind = |point: &str| {
        create(point);
        mount(&["--bind", &at("nas").to_string_lossy()], &at(point));
    };
    let mut record = coracle_node::data_dir::host_record::HostRecord::with_defaults(None);
    record.cgroup_root = format!("coracle-links-{}", std::process::id());
    let reset = |data_dir: &str| {
        let arguments = ["reset", "--yes", "--data-dir", data_dir];
        let result = run(Command::new(program())
            .current_dir("/var/lib")
            .args(arguments));
        assert!(at("nas/photo").exists(), "{data_dir}: {}", result.stderr);
        result
    };
    let is_empty = |path: &str| files_below(&at(path)).is_empty();

    for (data_dir, is_disk) in [
        ("/var/lib/coracle", false),
        ("/var/lib/coracle/", false),
        ("coracle", false),
        ("../lib/ssd/data/", false),
        ("/var/lib/ssd/data", true),
    ] {
        create("ssd/data");
        if is_disk {
            mount(&["-t", "tmpfs", "none"], &at("ssd/data"));
        }
        record.write(&at("ssd/data")).expect("the record");
        bind("ssd/data/pods/1/volumes/nfs");
        bind("ssd/run/volumes/1/left");
        bind("ssd/kubelet/pods/1/volumes/kubernetes.io~csi/claim/mount");
        bind(&format!("ssd/logs/.{}", record.cgroup_root));
        reset(data_dir).must();
        for directory in ["ssd/data", "ssd/run", "ssd/kubelet", "ssd/logs"] {
            assert!(is_empty(directory), "{data_dir}: {directory}");
        }
        reset(data_dir).must();
    }

    // While a mount is left, nothing beside it is deleted, and the next reset finds the node.
    record.write(&at("ssd/data")).expect("the record");
    bind("ssd/data/snapshots");
    create("ssd/data/store");
    reset("coracle").must_fail_with("snapshots is still mounted");
    assert!(at("ssd/data/store").exists());
    run(Command::new("umount").arg(at("ssd/data/snapshots"))).must();
    reset("coracle").must();
    assert!(is_empty("ssd/data"));
    run(Command::new("umount").arg(at("ssd/data"))).must();
}

/// Runs in a mount namespace that hides the directories of `nft`.
fn without_nft(command: &Command) -> CommandResult {
    let script = "for dir in /usr/sbin /sbin /usr/local/sbin; do mount -t tmpfs none $dir; done; exec \"$@\"";
    run(Command::new("unshare")
        .args(["--mount", "sh", "-c", script, "sh"])
        .arg(command.get_program())
        .args(command.get_args())
        .env("PATH", "/usr/bin:/bin"))
}

fn without_nft_nothing_is_created_and_reset_does_the_rest() {
    let mut node = TestNode::prepare();
    without_nft(&node.up_command()).must_fail_with("`nft` is missing");
    assert_eq!(host_resources(&node), Vec::<String>::new());

    node.up();
    node.kill_hard();
    let record = std::fs::read(node.data_dir().join("host.json")).expect("record");
    let mut reset = Command::new(program());
    reset.args(["reset", "--yes", "--data-dir"]);
    reset.arg(node.data_dir());
    without_nft(&reset).must_fail_with("apt install nftables");
    let rest = host_resources(&node);
    assert!(!rest.iter().any(|one| one.starts_with("link")), "{rest:?}");
    node.reset().must();
    assert_eq!(host_resources(&node), Vec::<String>::new());

    // Older versions created a cluster before they needed `nft`.
    std::fs::create_dir_all(node.data_dir()).expect("data directory");
    std::fs::write(node.data_dir().join("host.json"), record).expect("record");
    without_nft(&reset).must();
    assert_eq!(host_resources(&node), Vec::<String>::new());
}
