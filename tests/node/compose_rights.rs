//! What the `admin` of a namespace may do with a Compose project.

use crate::busybox::IMAGE;
use crate::common::CommandResult;
use crate::namespace;
use serde_json::json;
use std::fs;

tests![a_namespaces_admin_runs_a_project_within_pod_security];

const SPACE: &str = "compose-rights";
const PUBLISHED: &str = "coracle.dev/compose-published";

fn a_namespaces_admin_runs_a_project_within_pod_security() {
    let node = namespace(SPACE);
    let kubectl = |line: &str| {
        node.kubectl(
            &["-n", SPACE]
                .into_iter()
                .chain(line.split(' '))
                .collect::<Vec<_>>(),
        )
    };
    kubectl("create serviceaccount ann").must();
    kubectl(&format!(
        "create rolebinding ann --clusterrole=admin --serviceaccount={SPACE}:ann"
    ))
    .must();
    let token = kubectl("create token ann").must().stdout;

    let directory = tempfile::tempdir().expect("temporary directory");
    let kubeconfig = format!(
        "--kubeconfig={}",
        directory.path().join("kubeconfig").display()
    );
    fs::copy(node.kubeconfig(), directory.path().join("kubeconfig")).expect("kubeconfig");
    let token = format!("--token={}", token.trim());
    for change in [
        ["set-credentials", "ann", &token],
        ["set-context", "--current", "--user=ann"],
    ] {
        node.kubectl(&[&["config", &kubeconfig], change.as_slice()].concat())
            .must();
    }

    let file = directory.path().join("compose.yaml");
    let service = json!({"image": IMAGE, "user": "1000", "stop_grace_period": "1s", "volumes": ["./data:/data"]});
    fs::write(
        &file,
        json!({"name": SPACE, "services": {"app": service}}).to_string(),
    )
    .expect("Compose file");
    let compose = |line: &str| -> CommandResult {
        let words = ["compose", &kubeconfig, "-f", file.to_str().expect("UTF-8")];
        node.coracle(&words.into_iter().chain(line.split(' ')).collect::<Vec<_>>())
    };

    // Until the namespace is a project's, its Services get no port of the node's loopback.
    kubectl("create service clusterip mine --tcp=5000").must();
    kubectl(&format!("annotate service mine {PUBLISHED}=true"))
        .must_fail_with("needs a namespace with the label");
    compose("up -d").must_fail_with("does not belong");
    kubectl(&format!("label namespace {SPACE} coracle.dev/compose-project={SPACE} pod-security.kubernetes.io/enforce=baseline")).must();

    kubectl(&format!("annotate service mine {PUBLISHED}=true")).must();
    kubectl("get service mine -o yaml").must_say("without-loopback");

    for line in [
        "up -d --binds copied",
        "up -d --force-recreate",
        "restart",
        "stop",
        "start",
        "run --rm app true",
    ] {
        compose(line).must();
    }
    assert_eq!(compose("exec -u 0:7 app id -G").must().stdout, "7\n");
    compose("up -d --binds direct").must_fail_with("run this command there");

    kubectl(&format!(
        "label --overwrite namespace {SPACE} pod-security.kubernetes.io/enforce=restricted"
    ))
    .must();
    compose("exec -u root app id").must_fail_with("user may be root");
    assert_eq!(compose("exec app id -u").must().stdout, "1000\n");

    kubectl(&format!(
        "label namespace {SPACE} pod-security.kubernetes.io/enforce-"
    ))
    .must();
    compose("down -v").must_say("stays");
}
