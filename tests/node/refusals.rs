//! Bad input: each error names the problem, its place and the remedy, and nothing else is affected.

use crate::busybox::IMAGE;
use crate::common::{TestNode, coracle, eventually, run};
use crate::{namespace, shared};

tests![
    invalid_manifests,
    missing_runtimes,
    bodies_past_the_limits,
    a_port_in_use_and_a_second_node_on_the_data,
    a_full_disk_refuses_writes_and_keeps_what_it_has,
    command_line_mistakes,
    a_reader_that_went_away,
];

fn invalid_manifests() {
    let node = shared();
    let pod = |rest: &str| {
        format!("apiVersion: v1\nkind: Pod\nmetadata: {{name: wrong}}\nspec: {rest}\n")
    };
    for (manifest, message) in [
        (
            "apiVersion: v1\nkind: Pod\nmetadata: {name: x\n".to_owned(),
            "yaml",
        ),
        (
            "apiVersion: v1\nkind: Pood\nmetadata: {name: x}\n".to_owned(),
            "Pood",
        ),
        (
            pod("{containers: [{name: a, image: b, imagee: c}]}"),
            "unknown field \"spec.containers[0].imagee\"",
        ),
        (pod("{containers: 7}"), "containers"),
        (pod("{containers: []}"), "spec.containers: Required value"),
        (
            pod("{containers: [{name: Upper_Case, image: b}]}"),
            "spec.containers[0].name",
        ),
        (
            pod("{containers: [{name: a, image: b, resources: {limits: {memory: 12Quarts}}}]}"),
            "quantit",
        ),
        (
            pod("{containers: [{name: a, image: b, livenessProbe: {tcpSocket: {port: 0}}}]}"),
            "livenessProbe.tcpSocket.port",
        ),
    ] {
        let ran = node.kubectl_input(&["apply", "-f", "-"], &manifest);
        assert!(!ran.ok, "accepted: {manifest}");
        let text = ran.stdout + &ran.stderr;
        assert!(
            text.to_lowercase().contains(&message.to_lowercase()),
            "wanted {message:?} for\n{manifest}\ngot {text}"
        );
    }
    let name = "x".repeat(254);
    node.kubectl(&["create", "configmap", &name])
        .must_fail_with("253");
    let directory = tempfile::tempdir().expect("temporary directory");
    let file = directory.path().join("two.yaml");
    std::fs::write(
        &file,
        "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: fine}\n---\nkind: [\n",
    )
    .expect("file");
    node.coracle(&["apply", "-f", &file.to_string_lossy()])
        .must_fail_with("two.yaml");
    node.kubectl(&["get", "pod", "wrong"])
        .must_fail_with("not found");
}

/// The API refuses a pod whose RuntimeClass does not exist, and the node one whose runtime is not configured.
fn missing_runtimes() {
    let space = "runtimes";
    let node = namespace(space);
    let pod = |class: &str| {
        let manifest = format!(
            "apiVersion: v1\nkind: Pod\nmetadata: {{name: {class}}}\nspec:\n  runtimeClassName: {class}\n  \
             containers: [{{name: a, image: {IMAGE}, command: [sleep, '3600']}}]\n"
        );
        node.kubectl_input(&["-n", space, "apply", "-f", "-"], &manifest)
    };
    for (name, handler) in [("plain", "runc"), ("graphics", "nvidia")] {
        node.apply(&format!(
            "apiVersion: node.k8s.io/v1\nkind: RuntimeClass\nmetadata: {{name: {name}}}\nhandler: {handler}\n"
        ));
    }
    pod("absent").must_fail_with("pod rejected: RuntimeClass \"absent\" not found");
    pod("plain").must();
    pod("graphics").must();
    node.wait_for(space, "pod/plain", "{.status.phase}", "Running");
    let reported = eventually(|| {
        node.kubectl(&["-n", space, "get", "events"])
            .stdout
            .contains("no runtime for \"nvidia\" is configured")
    });
    assert!(
        reported,
        "{}",
        node.kubectl(&["-n", space, "get", "events"]).stdout
    );
    node.kubectl(&["delete", "runtimeclass", "plain", "graphics"])
        .must();
}

fn bodies_past_the_limits() {
    let node = shared();
    let large = format!(
        "{{\"apiVersion\":\"v1\",\"kind\":\"ConfigMap\",\"metadata\":{{\"name\":\"large\"}},\"data\":{{\"a\":\"{}\"}}}}",
        "x".repeat(4 << 20)
    );
    let refused = node.kubectl_input(&["create", "--validate=false", "-f", "-"], &large);
    assert!(
        !refused.ok
            && (refused.stderr.contains("too large") || refused.stderr.contains("Too long")),
        "{}",
        refused.stderr
    );
    let deep = format!(
        "{{\"apiVersion\":\"v1\",\"kind\":\"ConfigMap\",\"metadata\":{{\"name\":\"deep\"}},\"x\":{}1{}}}",
        "[".repeat(5000),
        "]".repeat(5000)
    );
    let refused = node.kubectl_input(&["create", "--validate=false", "-f", "-"], &deep);
    assert!(!refused.ok, "{}", refused.stdout);
    node.kubectl(&["get", "--raw", "/readyz"]).must_say("ok");
}

fn a_port_in_use_and_a_second_node_on_the_data() {
    let node = shared();
    let second = run(&mut node.up_command());
    assert!(!second.ok);
    let errors = &second.stderr;
    assert!(
        errors.contains("another") && errors.contains(&*node.data_dir().to_string_lossy()),
        "{errors}"
    );
    let mut other = TestNode::prepare();
    other.port = node.port;
    let refused = run(&mut other.up_command());
    assert!(!refused.ok);
    assert!(
        refused.stderr.contains(&format!("127.0.0.1:{}", node.port))
            && refused.stderr.contains("in use"),
        "{}",
        refused.stderr
    );
    node.kubectl(&["get", "--raw", "/readyz"]).must_say("ok");
}

/// A mounted file system, unmounted on drop.
struct Mounted(std::path::PathBuf);

impl Drop for Mounted {
    fn drop(&mut self) {
        let _ = std::process::Command::new("umount").arg(&self.0).status();
        let _ =
            coracle_host::remove_dir_all(self.0.parent().expect("a directory below the node's"));
    }
}

/// Drops the node before its disk, in the order of the fields.
struct OnSmallDisk {
    node: TestNode,
    _disk: Mounted,
}

fn a_full_disk_refuses_writes_and_keeps_what_it_has() {
    let node = TestNode::prepare();
    let data = node.data_dir();
    std::fs::create_dir_all(&data).expect("directory");
    // Space for the built-in image (this binary) and a little more.
    let binary = std::fs::metadata(crate::common::program())
        .expect("the binary")
        .len();
    let size = format!("size={}", binary + (96 << 20));
    run(std::process::Command::new("mount")
        .args(["-t", "tmpfs", "-o", &size, "none"])
        .arg(&data))
    .must();
    let mut small_disk = OnSmallDisk {
        node,
        _disk: Mounted(data.clone()),
    };
    let node = &mut small_disk.node;
    node.up();
    node.kubectl(&["create", "configmap", "before", "--from-literal=kept=yes"])
        .must();
    let filler = data.join("filler");
    let _ = std::fs::write(&filler, vec![7; 72 << 20]);
    let value = format!("--from-literal=x={}", "y".repeat(100_000));
    let mut refused = None;
    for number in 0..2000 {
        let ran = node.kubectl(&["create", "configmap", &format!("filling-{number}"), &value]);
        if !ran.ok {
            refused = Some(ran);
            break;
        }
    }
    let refused = refused.expect("a small disk does not take 200 MB");
    assert!(refused.stderr.contains("space"), "{}", refused.stderr);
    assert_eq!(
        node.value("default", "configmap/before", "{.data.kept}"),
        "yes"
    );
    std::fs::remove_file(&filler).expect("filler");
    node.kill_hard();
    node.up();
    assert_eq!(
        node.value("default", "configmap/before", "{.data.kept}"),
        "yes"
    );
    node.kubectl(&["create", "configmap", "after", "--from-literal=x=y"])
        .must();
}

fn command_line_mistakes() {
    run(coracle().args(["gett", "pods"])).must_fail_with("gett");
    run(coracle().args(["up", "--pod-cidr", "10.1.2.3.4/99"])).must_fail_with("10.1.2.3.4/99");
    run(coracle().args(["up", "--profile", "toaster"])).must_fail_with("toaster");
    let nobody = run(coracle().env("HOME", "/nonexistent").args([
        "--kubeconfig",
        "/no/such/config",
        "get",
        "pods",
    ]));
    nobody.must_fail_with("/no/such/config");
    let node = shared();
    node.coracle(&["get", "pood"]).must_fail_with("pood");
    node.coracle(&["get", "pod", "nobody"])
        .must_fail_with("pods \"nobody\" not found");
    node.coracle(&["apply", "-f", "/no/such/file.yaml"])
        .must_fail_with("/no/such/file.yaml");
    run(std::process::Command::new("setpriv").args([
        "--reuid=65534",
        "--clear-groups",
        env!("CARGO_BIN_EXE_coracle"),
        "up",
        "--data-dir",
        "/tmp/never-made",
    ]))
    .must_fail_with("root");
}

fn a_reader_that_went_away() {
    let (reader, writer) = std::io::pipe().expect("pipe");
    drop(reader);
    let mut command = coracle();
    let ended = command.args(["profile", "ls"]).stdout(writer).output();
    let errors = ended.expect("coracle").stderr;
    assert!(errors.is_empty(), "{}", String::from_utf8_lossy(&errors));
}
