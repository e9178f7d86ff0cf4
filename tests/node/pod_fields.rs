//! A pod's generation, and the sources of its variables.

use crate::busybox::IMAGE;
use crate::namespace;
use crate::volumes::{apply, output};
use serde_json::{Value, json};

tests![
    generations_count_changes_of_the_spec,
    variables_have_any_prefix_and_the_hosts_addresses
];

fn generations_count_changes_of_the_spec() {
    let space = "generations";
    let node = namespace(space);
    let container =
        |name: &str| json!({"name": name, "image": IMAGE, "command": ["sleep", "3600"]});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "generation": 9},
        "spec": {"terminationGracePeriodSeconds": 600, "containers": [container("main")]}});
    apply(&node, space, &pod.to_string());
    let kubectl = |arguments: &[&str]| node.kubectl(&[&["-n", space], arguments].concat()).must();
    let expect = |generation: u32| {
        let path = "{.status.phase} {.metadata.generation} {.status.observedGeneration}";
        node.wait_for(
            space,
            "pod/p",
            path,
            &format!("Running {generation} {generation}"),
        );
    };
    expect(1);
    for (path, value, generation) in [
        ("/metadata/labels", json!({"a": "b"}), 1),
        ("/metadata/generation", json!(7), 1),
        (
            "/spec/tolerations/-",
            json!({"key": "a", "operator": "Exists"}),
            2,
        ),
        ("/spec/activeDeadlineSeconds", json!(9000), 3),
    ] {
        let patch = json!([{"op": "add", "path": path, "value": value}]);
        kubectl(&["patch", "pod/p", "--type=json", "-p", &patch.to_string()]);
        expect(generation);
    }

    // The kubelet may skip generations of a burst, but must report the last.
    let mut pod: Value =
        serde_json::from_str(&kubectl(&["get", "pod/p", "-ojson"]).stdout).unwrap();
    pod["metadata"] = json!({"name": "p"});
    let burst: String = (1..=50)
        .map(|step| {
            pod["spec"]["activeDeadlineSeconds"] = (9000 - step).into();
            pod.to_string()
        })
        .collect();
    node.kubectl_input(
        &[
            "-n",
            space,
            "apply",
            "--server-side",
            "--force-conflicts",
            "--validate=false",
            "-f",
            "-",
        ],
        &burst,
    )
    .must();
    expect(53);
    kubectl(&["delete", "pod/p", "--wait=false"]);
    assert_eq!(node.value(space, "pod/p", "{.metadata.generation}"), "54");
    kubectl(&["delete", "pod/p", "--now"]);
}

fn variables_have_any_prefix_and_the_hosts_addresses() {
    let space = "prefixes";
    let node = namespace(space);
    let prefixes = ["", "9", "a.b-", "#! @"];
    let sources = prefixes.map(|prefix| {
        ["configMapRef", "secretRef"]
            .map(|source| json!({"prefix": prefix, source: {"name": "values"}}))
    });
    let manifest = format!(
        "apiVersion: v1
kind: List
items:
- {{apiVersion: v1, kind: ConfigMap, metadata: {{name: values}}, data: {{1-plain: a}}}}
- {{apiVersion: v1, kind: Secret, metadata: {{name: values}}, stringData: {{2-secret: b}}}}
- apiVersion: v1
  kind: Pod
  metadata: {{name: p}}
  spec:
    restartPolicy: Never
    containers:
    - name: main
      image: {IMAGE}
      command: [env]
      env: [{{name: HOSTS, valueFrom: {{fieldRef: {{fieldPath: status.hostIPs}}}}}}]
      envFrom: {}",
        json!(sources.concat())
    );
    let printed = output(&node, space, "p", &manifest);
    let expected =
        prefixes.map(|prefix| [format!("{prefix}1-plain=a"), format!("{prefix}2-secret=b")]);
    for variable in expected
        .iter()
        .flatten()
        .map(String::as_str)
        .chain(["HOSTS=127.0.0.1"])
    {
        assert!(
            printed.lines().any(|line| line == variable),
            "no {variable} in {printed}"
        );
    }
}
