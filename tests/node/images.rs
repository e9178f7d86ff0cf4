//! Images from a registry and from archives.

use crate::busybox;
use crate::common::registry::Registry;
use crate::common::{TestNode, eventually, run, run_with_input, wait_for_output};
use crate::{namespace, shared};
use std::process::Command;

tests![
    a_pod_runs_an_image_pulled_from_a_registry,
    an_image_volume_follows_its_tag_if_always_pulled,
    pull_policies_and_failures_show_in_the_status,
    damaged_archives_are_refused,
    a_huge_archive_is_refused_with_its_reason,
    pull_secrets_are_used_and_a_missing_one_is_reported,
    a_damaged_image_is_reported_and_pulled_again,
    mirrors_of_the_nodes_file_serve_pods,
    garbage_collection_keeps_what_is_pinned_or_runs,
];

fn a_pod_runs_an_image_pulled_from_a_registry() {
    let node = namespace("pulled");
    let registry = Registry::start();
    let archive = registry.directory.path().join("busybox.tar");
    busybox::write_archive_marked(&archive, "only for the registry");
    registry.push(&archive, "harbour/busybox:7");
    let image = format!("{}/harbour/busybox:7", registry.address);

    // `script` gives the command a terminal, so that it shows progress.
    let pull = format!(
        "{} --kubeconfig {} image pull {image}",
        env!("CARGO_BIN_EXE_coracle"),
        node.kubeconfig().display()
    );
    let pulled = run(Command::new("script").args(["-qec", &pull, "/dev/null"])).must();
    assert!(
        pulled.stdout.contains("KiB")
            || pulled.stdout.contains("MiB")
            || pulled.stdout.contains("MB"),
        "no progress in {}",
        pulled.stdout
    );
    let served = registry.blobs_served();
    assert!(served >= 1, "the registry served no layer");
    node.coracle(&["image", "pull", &image]).must();
    assert_eq!(
        registry.blobs_served(),
        served,
        "the second pull transferred something"
    );
    node.coracle(&["image", "ls"]).must_say("harbour/busybox");

    let manifest = format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: from-registry}}\nspec:\n  restartPolicy: Never\n  containers: [{{name: main, image: '{image}', imagePullPolicy: Always, command: [cat, /etc/mark]}}]\n"
    );
    node.kubectl_input(&["-n", "pulled", "apply", "-f", "-"], &manifest)
        .must();
    node.wait_for(
        "pulled",
        "pod/from-registry",
        "{.status.phase}",
        "Succeeded",
    );
    node.kubectl(&["-n", "pulled", "logs", "from-registry"])
        .must_say("only for the registry");
    wait_for_output(
        || node.kubectl(&["-n", "pulled", "describe", "pod", "from-registry"]),
        &["Pulling", "Pulled"],
    );
    assert_eq!(registry.blobs_served(), served);
    node.kubectl(&["-n", "pulled", "delete", "pod", "from-registry"])
        .must();
    node.coracle(&["image", "rm", &image]).must();
}

fn an_image_volume_follows_its_tag_if_always_pulled() {
    let space = "pulled-volume";
    let node = namespace(space);
    let registry = Registry::start();
    let archive = registry.directory.path().join("data.tar");
    let volume = format!(
        "  volumes: [{{name: v, image: {{reference: '{}/data:1', pullPolicy: Always}}}}]",
        registry.address
    );
    for mark in ["first-data", "second-data"] {
        busybox::write_archive_marked(&archive, mark);
        registry.push(&archive, "data:1");
        let mount = "    volumeMounts: [{name: v, mountPath: /v}]";
        let pod = crate::volumes::pod(mark, "Never", "cat /v/etc/mark", &volume, mount);
        assert_eq!(
            crate::volumes::output(&node, space, mark, &pod).trim(),
            mark
        );
    }
}

fn pull_policies_and_failures_show_in_the_status() {
    let node = namespace("policies");
    let reason = "{.status.containerStatuses[0].state.waiting.reason}";
    for (name, image, policy, expected) in [
        ("never", "test.local/absent:1", "Never", "ErrImageNeverPull"),
        (
            "malformed",
            "Not A Reference",
            "IfNotPresent",
            "InvalidImageName",
        ),
        (
            "refused",
            "127.0.0.1:1/nothing/here:1",
            "IfNotPresent",
            "ImagePullBackOff",
        ),
    ] {
        let manifest = format!(
            "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}}}\nspec:\n  containers: [{{name: main, image: '{image}', imagePullPolicy: {policy}}}]\n"
        );
        node.kubectl_input(&["-n", "policies", "apply", "-f", "-"], &manifest)
            .must();
        node.wait_for("policies", &format!("pod/{name}"), reason, expected);
    }
    node.kubectl(&["-n", "policies", "delete", "pods", "--all"])
        .must();
}

fn damaged_archives_are_refused() {
    let node = shared();
    let directory = tempfile::tempdir().expect("temporary directory");
    let intact = directory.path().join("whole.tar");
    busybox::write_archive_marked(&intact, "soon damaged");
    let bytes = std::fs::read(&intact).expect("archive");
    // Other tests pull images on this node at the same time, so compare only this one.
    let own = || {
        let listed = node.coracle(&["image", "ls"]).must().stdout;
        let rows = listed
            .lines()
            .map(|row| row.split_whitespace().collect::<Vec<_>>().join(" "));
        rows.filter(|row| row.starts_with("test.local/busybox 1 "))
            .collect::<Vec<_>>()
    };
    let before = own();
    assert_eq!(before.len(), 1);

    let truncated = directory.path().join("truncated.tar");
    std::fs::write(&truncated, &bytes[..bytes.len() / 2]).expect("file");
    node.coracle(&["image", "import", &truncated.to_string_lossy()])
        .must_fail_with("truncated.tar");

    let flipped = directory.path().join("flipped.tar");
    let mut other = bytes.clone();
    let middle = other.len() / 2;
    other[middle] ^= 0xff;
    std::fs::write(&flipped, &other).expect("file");
    node.coracle(&["image", "import", &flipped.to_string_lossy()])
        .must_fail_with("digest");

    let noise = directory.path().join("noise.tar");
    std::fs::write(&noise, "this is no archive at all").expect("file");
    node.coracle(&["image", "import", &noise.to_string_lossy()])
        .must_fail_with("archive");
    node.coracle(&["image", "import", "/no/such/file.tar"])
        .must_fail_with("/no/such/file.tar");
    assert_eq!(own(), before);
    // The image from before still works.
    run_with_input(
        node.kubectl_command().args(["apply", "-f", "-"]),
        &crate::lifecycle::script_pod("unharmed", "Never", "true"),
    )
    .must();
    node.wait_for("default", "pod/unharmed", "{.status.phase}", "Succeeded");
}

fn a_huge_archive_is_refused_with_its_reason() {
    let mut header = tar::Header::new_gnu();
    header.set_path("layer").unwrap();
    header.set_size(65 << 30);
    header.set_cksum();
    let archive = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&archive, header.as_bytes()).unwrap();
    archive.as_file().set_len(256 << 20).unwrap();
    // The answer races with the upload.
    for _ in 0..8 {
        shared()
            .coracle(&["image", "import", &archive.path().to_string_lossy()])
            .must_fail_with("bytes of the archive");
    }
}

/// A pod that prints its image's `/etc/mark`.
fn cat_pod(name: &str, image: &str, policy: &str, more: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}}}\nspec:\n  restartPolicy: Never\n{more}  containers: [{{name: main, image: '{image}', imagePullPolicy: {policy}, command: [cat, /etc/mark]}}]\n"
    )
}

fn pull_secrets_are_used_and_a_missing_one_is_reported() {
    let namespace_name = "pull-secrets";
    let node = namespace(namespace_name);
    let registry = Registry::start_private(std::net::Ipv4Addr::LOCALHOST);
    let archive = registry.directory.path().join("busybox.tar");
    busybox::write_archive_marked(&archive, "behind a password");
    registry.push(&archive, "private/busybox:1");
    let image = format!("{}/private/busybox:1", registry.address);
    let kubectl = |arguments: &[&str]| node.kubectl(&[&["-n", namespace_name], arguments].concat());

    let without = cat_pod(
        "without",
        &image,
        "Always",
        "  imagePullSecrets: [{name: nowhere}, {name: absent}]\n",
    );
    node.kubectl_input(&["-n", namespace_name, "apply", "-f", "-"], &without)
        .must();
    node.wait_for(
        namespace_name,
        "pod/without",
        "{.status.containerStatuses[0].state.waiting.reason}",
        "ImagePullBackOff",
    );
    let reported = eventually(|| {
        kubectl(&["get", "events", "-o", "jsonpath={.items[*].message}"])
            .stdout
            .contains("Unable to retrieve some image pull secrets (nowhere, absent); attempting to pull the image may not succeed.")
    });
    assert!(reported, "{}", kubectl(&["get", "events"]).stdout);
    wait_for_output(
        || kubectl(&["get", "events"]),
        &["FailedToRetrieveImagePullSecret", "unauthorized"],
    );

    kubectl(&[
        "create",
        "secret",
        "docker-registry",
        "regcred",
        &format!("--docker-server={}", registry.address),
        "--docker-username=tester",
        "--docker-password=secret",
    ])
    .must();
    let with = cat_pod(
        "with",
        &image,
        "Always",
        "  imagePullSecrets: [{name: regcred}]\n",
    );
    node.kubectl_input(&["-n", namespace_name, "apply", "-f", "-"], &with)
        .must();
    node.wait_for(namespace_name, "pod/with", "{.status.phase}", "Succeeded");
    kubectl(&["logs", "with"]).must_say("behind a password");
    let told = eventually(|| {
        let events = kubectl(&[
            "get",
            "events",
            "--field-selector=involvedObject.name=with",
            "-o",
            "jsonpath={.items[*].message}",
        ])
        .stdout;
        events.contains(&format!("Successfully pulled image \"{image}\" in "))
            && events.contains("including waiting). Image size: ")
    });
    assert!(told, "{}", kubectl(&["get", "events"]).stdout);
    assert!(!node.log().contains("secret\":\"") && !node.log().contains("tester:secret"));
    kubectl(&["delete", "pods", "--all"]).must();
    node.coracle(&["image", "rm", &image]).must();
}

fn a_damaged_image_is_reported_and_pulled_again() {
    let namespace_name = "vanished";
    let node = namespace(namespace_name);
    let registry = Registry::start();
    let archive = registry.directory.path().join("busybox.tar");
    busybox::write_archive_marked(&archive, "soon lost");
    registry.push(&archive, "harbour/lost:1");
    let image = format!("{}/harbour/lost:1", registry.address);
    node.coracle(&["image", "pull", &image]).must();

    // A pod whose image is present gets an event that says so.
    let first = cat_pod("first", &image, "IfNotPresent", "");
    node.kubectl_input(&["-n", namespace_name, "apply", "-f", "-"], &first)
        .must();
    node.wait_for(namespace_name, "pod/first", "{.status.phase}", "Succeeded");
    let messages = |pod: &str| {
        node.kubectl(&[
            "-n",
            namespace_name,
            "get",
            "events",
            &format!("--field-selector=involvedObject.name={pod}"),
            "-o",
            "jsonpath={.items[*].message}",
        ])
        .stdout
    };
    let present = format!("Container image \"{image}\" already present on machine");
    assert!(eventually(|| messages("first").contains(&present)));

    // Delete the top layer's files, as a failing SD card would lose them.
    let layers = node.data_dir().join("images/layers");
    let mut lost = 0;
    for entry in std::fs::read_dir(&layers).expect("layers").flatten() {
        let mark = entry.path().join("fs/etc/mark");
        if std::fs::read_to_string(&mark).is_ok_and(|text| text.contains("soon lost")) {
            coracle_host::remove_dir_all(entry.path().join("fs")).expect("removed");
            lost += 1;
        }
    }
    assert_eq!(lost, 1);
    let served = registry.blobs_served();
    let second = cat_pod("second", &image, "IfNotPresent", "");
    node.kubectl_input(&["-n", namespace_name, "apply", "-f", "-"], &second)
        .must();
    node.wait_for(namespace_name, "pod/second", "{.status.phase}", "Succeeded");
    node.kubectl(&["-n", namespace_name, "logs", "second"])
        .must_say("soon lost");
    assert!(registry.blobs_served() > served);
    assert!(
        eventually(|| messages("second").contains("are missing or changed on this node's disk")),
        "{}",
        messages("second")
    );
    node.kubectl(&["-n", namespace_name, "delete", "pods", "--all"])
        .must();
    node.coracle(&["image", "rm", &image]).must();
}

fn mirrors_of_the_nodes_file_serve_pods() {
    let namespace_name = "mirrors";
    let node = namespace(namespace_name);
    let registry = Registry::start();
    let archive = registry.directory.path().join("busybox.tar");
    busybox::write_archive_marked(&archive, "from the mirror");
    registry.push(&archive, "cache/team/tool:1");
    // The file is read at each pull, so no restart is needed.
    let file = node.data_dir().join("registries.yaml");
    std::fs::write(
        &file,
        format!(
            "mirrors:\n  registry.invalid:\n    endpoint: ['http://{}']\n    rewrite: {{'^(.*)$': 'cache/$1'}}\n",
            registry.address
        ),
    )
    .expect("registries.yaml");
    let pod = cat_pod("mirrored", "registry.invalid/team/tool:1", "Always", "");
    node.kubectl_input(&["-n", namespace_name, "apply", "-f", "-"], &pod)
        .must();
    node.wait_for(
        namespace_name,
        "pod/mirrored",
        "{.status.phase}",
        "Succeeded",
    );
    node.kubectl(&["-n", namespace_name, "logs", "mirrored"])
        .must_say("from the mirror");
    node.kubectl(&["-n", namespace_name, "delete", "pods", "--all"])
        .must();
    std::fs::remove_file(&file).expect("removed");
}

/// Imports busybox as a release does, so that garbage collection may remove it.
pub fn import_replaceable(node: &TestNode, name: &str) {
    let directory = tempfile::tempdir().expect("temporary directory");
    let archive = directory.path().join("image.tar");
    busybox::write_archive_named(&archive, name, name, 0);
    let path = format!(
        "/api/v1/nodes/{}/proxy/images/import?replaceable=true",
        node.name
    );
    node.kubectl(&["create", "--raw", &path, "-f", &archive.to_string_lossy()])
        .must_say("done");
}

fn garbage_collection_keeps_what_is_pinned_or_runs() {
    let mut node = TestNode::start();
    let directory = tempfile::tempdir().expect("temporary directory");
    let import = |node: &TestNode, name: &str, mark: &str| {
        let archive = directory.path().join("image.tar");
        busybox::write_archive_named(&archive, name, mark, 0);
        node.coracle(&["image", "import", &archive.to_string_lossy()])
            .must();
    };
    import(&node, "shed.local/only:1", "only");
    import_replaceable(&node, "shed.local/kept:1");
    import_replaceable(&node, "shed.local/spare:1");
    import_replaceable(&node, "shed.local/nightly:1");
    let schedule = ["create", "cronjob", "nightly", "--schedule=0 0 29 2 *"];
    node.kubectl(&[&schedule[..], &["--image=shed.local/nightly:1"]].concat())
        .must();
    import(&node, "shed.local/moved:1", "first");
    node.apply(
        "apiVersion: v1\nkind: Pod\nmetadata: {name: runner}\nspec:\n  terminationGracePeriodSeconds: 0\n  \
         containers: [{name: main, image: 'shed.local/moved:1', imagePullPolicy: Never, command: [sleep, '3600']}]\n",
    );
    node.wait_for("default", "pod/runner", "{.status.phase}", "Running");
    // Another image takes the name of the running one.
    import(&node, "shed.local/moved:1", "second");
    std::fs::write(
        node.data_dir().join("registries.yaml"),
        "pinned: ['shed.local/kept']\n",
    )
    .expect("registries.yaml");
    node.stop();
    node.options = [
        "--image-gc-high-threshold=1",
        "--image-gc-low-threshold=0",
        "--minimum-image-ttl-duration=0s",
    ]
    .map(str::to_owned)
    .to_vec();
    node.up();
    // This event marks the end of a garbage collection.
    let is_over = eventually(|| {
        let events = node.kubectl(&["get", "events", "-o", "json"]).stdout;
        events.contains("FreeDiskSpaceFailed")
    });
    assert!(is_over, "{}", node.log());
    let left = node.coracle(&["image", "ls"]).must().stdout;
    assert!(
        left.contains("shed.local/kept")
            && left.contains("shed.local/only")
            && left.contains("shed.local/nightly")
            && !left.contains("shed.local/spare"),
        "{left}"
    );
    let mark = node.kubectl(&["exec", "runner", "--", "cat", "/etc/mark"]);
    assert_eq!(mark.must().stdout.trim(), "first");
}
