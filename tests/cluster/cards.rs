//! Cards that damage files, go back in time, run full or turn read-only.

use crate::busybox;
use crate::common::power::power_off;
use crate::common::{TestNode, eventually, files_below, in_mount_namespace, run, seen};
use crate::lab::Lab;
use std::fs;
use std::path::Path;
use std::process::Command;

tests![
    every_file_of_a_single_server_and_an_agent_is_damaged,
    a_server_of_three_gets_store_and_keys_from_the_others,
    a_single_server_loses_writes_only_when_told_to,
    a_store_that_cannot_write_a_large_value_recovers_by_itself,
    a_dying_card_takes_its_server_out_of_service =
        || in_mount_namespace(a_dying_card_takes_its_server_out_of_service),
];

const IMAGE: &str = "127.0.0.1:1/cards/app:1";
const MARK: &str = "as it was unpacked";

/// Flips a bit in the middle of the bytes that are in use.
pub fn flip(path: &Path) {
    let mut bytes = fs::read(path).unwrap();
    if let Some(end) = bytes.iter().rposition(|byte| *byte != 0) {
        bytes[end / 2] ^= 4;
        fs::write(path, bytes).unwrap();
    }
}

fn damage_files(node: &TestNode, is_chosen: impl Fn(&str) -> bool, damage: fn(&Path)) {
    let files = files_below(&node.data_dir()).into_iter();
    let files = files
        .filter(|file| is_chosen(&file.to_string_lossy()))
        .map(|file| node.data_dir().join(file));
    // The built-in image's binary is a link to the one under test.
    files
        .filter(|file| file.symlink_metadata().unwrap().is_file() && !file.ends_with("fs/coracle"))
        .for_each(|file| damage(&file));
}

fn verify(node: &TestNode) -> crate::common::CommandResult {
    node.coracle(&[
        "doctor",
        "--verify",
        &format!("--data-dir={}", node.data_dir().display()),
    ])
}

fn create(node: &TestNode, name: &str) {
    let create = [
        "create",
        "secret",
        "generic",
        name,
        "--from-literal=word=sesame",
    ];
    assert!(
        eventually(|| seen(node.kubectl(&create)).ok),
        "{}",
        node.log()
    );
}

fn await_secret(node: &TestNode, name: &str) {
    let object = format!("secret/{name}");
    assert!(
        eventually(|| seen(node.value("default", &object, "{.data.word}")) == "c2VzYW1l"),
        "{}",
        node.log()
    );
}

/// Purges the whole log, so that a repair needs a snapshot.
fn purge_log(node: &TestNode) {
    node.coracle(&["encryption", "rotate"]).must();
}

fn await_status(node: &TestNode, text: &str) {
    assert!(
        eventually(|| seen(node.coracle(&["status"]).stdout).contains(text)),
        "{text}"
    );
}

fn every_file_of_a_single_server_and_an_agent_is_damaged() {
    let archives = tempfile::tempdir().unwrap();
    busybox::write_archive_named(&archives.path().join("app.tar"), IMAGE, MARK, 0);
    let mut lab = Lab::new();
    lab.options = vec![format!("--image-dir={}", archives.path().display())];
    lab.start_first_server();
    lab.join_nodes(1, 1);
    create(&lab.nodes[0], "early");
    purge_log(&lab.nodes[0]);
    create(&lab.nodes[0], "late");
    for name in lab.nodes.iter().map(|node| &node.name) {
        lab.nodes[0].apply(&format!(
            r#"{{"apiVersion":"v1","kind":"Pod","metadata":{{"name":"{name}"}},"spec":{{"nodeName":"{name}","terminationGracePeriodSeconds":0,
            "containers":[{{"name":"main","image":"{IMAGE}","command":["sleep","3600"]}}]}}}}"#
        ));
    }
    let await_pods = |lab: &Lab| {
        for node in &lab.nodes {
            let read =
                || seen(lab.nodes[0].kubectl(&["exec", &node.name, "--", "cat", "/etc/mark"]));
            assert!(
                eventually(|| read().stdout.contains(MARK)),
                "{}",
                node.log()
            );
        }
    };
    await_pods(&lab);

    // Each file is in one round, and no round has both copies of anything.
    let round_of = |file: &str| match file {
        _ if file.starts_with("store/log/") => 2,
        _ if [".copy", "/checksum", "/watermark", "/snapshot.local"]
            .iter()
            .any(|end| file.ends_with(end)) =>
        {
            1
        }
        _ => 0,
    };
    let empty: fn(&Path) = |path| fs::write(path, "").unwrap();
    for (round, damage) in [(0, flip as fn(&Path)), (1, flip), (2, empty), (0, empty)] {
        for node in &mut lab.nodes {
            node.stop();
            power_off(node);
            damage_files(node, |file| round_of(file) == round, damage);
        }
        lab.nodes.iter_mut().for_each(TestNode::up_unready);
        for name in ["early", "late"] {
            await_secret(&lab.nodes[0], name);
        }
        await_pods(&lab);
        await_status(&lab.nodes[0], "has repaired damage on its disk");
        for node in &lab.nodes {
            verify(node).must();
            verify(node).must_say("are intact");
        }
        create(&lab.nodes[0], &format!("after-{}", lab.nodes[0].pid()));
    }
    let agent = &mut lab.nodes[1];
    agent.stop();
    verify(agent).must_say("are intact");
    damage_files(
        agent,
        |file| file.ends_with("etc/mark") || file == "identity/node.key",
        flip,
    );
    verify(agent)
        .must_say("was damaged; it is fetched again")
        .must_say("node.key was damaged");
}

fn a_server_of_three_gets_store_and_keys_from_the_others() {
    let mut lab = Lab::cluster(3, 0);
    lab.await_voters(0, 3);
    create(&lab.nodes[0], "early");
    let (data, image) = (
        lab.nodes[0].data_dir(),
        lab.nodes[0].data_dir().with_file_name("image"),
    );
    let authority = fs::read(data.join("pki/ca.key")).unwrap();
    let comes_back = |lab: &Lab, secret: &str| {
        await_secret(&lab.nodes[0], secret);
        await_status(&lab.nodes[1], "has repaired damage on its disk");
        create(&lab.nodes[0], &format!("after-{secret}"));
        lab.await_voters(1, 3);
        assert_eq!(fs::read(data.join("pki/ca.key")).unwrap(), authority);
    };

    // The server that has created the cluster must not create another.
    lab.nodes[0].stop();
    run(Command::new("cp")
        .arg("-a")
        .args([data.join("store"), image.clone()]))
    .must();
    for lost in ["store", "pki"] {
        coracle_host::remove_dir_all(data.join(lost)).unwrap();
    }
    verify(&lab.nodes[0]).must_fail_with("the store: it is missing");
    lab.nodes[0].up_unready();
    comes_back(&lab, "early");

    create(&lab.nodes[0], "late");
    lab.nodes[1..].iter().for_each(purge_log);
    lab.nodes[0].stop();
    coracle_host::remove_dir_all(data.join("store")).unwrap();
    fs::rename(image, data.join("store")).unwrap();
    lab.nodes[0].up_unready();
    comes_back(&lab, "late");
    assert!(lab.nodes[0].log().contains("went back in time"));

    // While it runs, with the pages in its cache.
    purge_log(&lab.nodes[0]);
    damage_files(&lab.nodes[0], |file| file.starts_with("store/db/"), flip);
    verify(&lab.nodes[0]).must_fail_with("the node restarts to repair it");
    assert!(eventually(|| lab.nodes[0]
        .log()
        .contains("starting again, to repair")));
    comes_back(&lab, "after-late");
    assert!(data.join("store/damaged/db").exists());
}

fn a_single_server_loses_writes_only_when_told_to() {
    let mut node = TestNode::start();
    let (data_dir, snapshot) = (
        format!("--data-dir={}", node.data_dir().display()),
        node.data_dir().with_file_name("saved"),
    );
    create(&node, "early");
    node.coracle(&["snapshot", "save", &snapshot.to_string_lossy()])
        .must();
    purge_log(&node);
    create(&node, "late");
    node.stop();
    let remove = |node: &TestNode, part: &str| {
        coracle_host::remove_dir_all(node.data_dir().join(part)).unwrap();
    };

    remove(&node, "store/db");
    remove(&node, "store/log");
    run(&mut node.up_command())
        .must_fail_with("log entries are lost (last write: 20")
        .must_fail_with("`coracle recover`");
    node.coracle(&["recover", "--yes", &data_dir])
        .must_say("log entries were missing");
    node.up();
    await_secret(&node, "early");
    node.kubectl(&["get", "secret", "late"])
        .must_fail_with("NotFound");

    node.stop();
    remove(&node, "store");
    for _ in 0..2 {
        run(&mut node.up_command()).must_fail_with("`coracle snapshot restore --force FILE`");
    }
    node.coracle(&[
        "snapshot",
        "restore",
        "--force",
        &snapshot.to_string_lossy(),
        &data_dir,
    ])
    .must();
    node.up();
    await_secret(&node, "early");
}

/// Such a value has a file of its own.
fn a_store_that_cannot_write_a_large_value_recovers_by_itself() {
    crate::common::host::require_programs(&["chattr"]);
    let lab = Lab::cluster(1, 0);
    let node = &lab.nodes[0];
    create(node, "early");
    let shell = |script: &str| {
        let directory = node.data_dir().join("store/db");
        run(Command::new("sh")
            .args(["-c", script])
            .current_dir(directory))
        .must();
    };
    let starts = || node.log().matches("the node is up").count();
    let text = "x".repeat(100_000);
    let data = format!("--from-literal=text={text}");
    for (name, cause, undo) in [
        ("refused", "chattr +i values", "chattr -i values"),
        ("gone", "rm -r values", "true"),
    ] {
        let (before, logged) = (starts(), node.log().len());
        shell(cause);
        let created = node.kubectl(&["create", "configmap", name, &data]);
        let has_failed = eventually(|| node.log()[logged..].contains("cannot flush the state"));
        shell(undo);
        created.must();
        assert!(
            has_failed && eventually(|| starts() > before),
            "{name}: {}",
            node.log()
        );
        lab.await_ready(0);
        create(node, name);
        await_secret(node, "early");
        assert_eq!(
            node.value("default", &format!("configmap/{name}"), "{.data.text}"),
            text
        );
        verify(node).must();
    }
}

fn a_dying_card_takes_its_server_out_of_service() {
    let mut lab = Lab::new();
    lab.add_node();
    let program = fs::metadata(crate::common::program()).unwrap().len();
    lab.nodes[0].use_ext4_disk(128 + (program >> 20) as u32);
    lab.nodes[0].up();
    lab.join_nodes(3, 0);
    lab.await_voters(0, 3);
    let (dying, other) = (&lab.nodes[0], &lab.nodes[1]);
    let object = format!("node/{}", dying.name);
    let is_out_of_service = |reason: &str, words: &str| {
        let condition = |kind: &str, field: &str| {
            format!("{{.status.conditions[?(@.type==\"{kind}\")].{field}}}")
        };
        other.wait_for(
            "default",
            &object,
            &condition("StorageFault", "reason"),
            reason,
        );
        other.wait_for("default", &object, &condition("Ready", "status"), "False");
        dying
            .kubectl(&["get", "--raw", "/readyz"])
            .must_fail_with("[-]storage failed");
        assert!(eventually(|| seen(lab.await_voters(1, 3)) != 0));
        other.coracle(&["status"]).must_fail_with(words);
        create(other, &reason.to_lowercase());
    };

    let full = dying.fill_disk();
    is_out_of_service("DiskFull", "is out of service: its disk is full");
    drop(full);
    lab.await_ready(0);
    create(dying, "again");
    dying.kubectl(&["get", "--raw", "/readyz"]).must();

    let disk = dying.data_dir().with_file_name("");
    run(Command::new("mount")
        .args(["-o", "remount,errors=remount-ro"])
        .arg(&disk))
    .must();
    let device = run(Command::new("findmnt").args(["-no", "SOURCE"]).arg(&disk))
        .must()
        .stdout;
    let device = device.trim().trim_start_matches("/dev/");
    fs::write(format!("/sys/fs/ext4/{device}/trigger_fs_error"), "worn").unwrap();
    is_out_of_service("DiskReadOnly", "is out of service: its disk is read-only");
}
