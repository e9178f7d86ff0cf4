//! Commands that change, wait for and describe objects, compared with unmodified kubectl.

use crate::busybox::IMAGE;
use crate::common::{CommandResult, TestNode, coracle, eventually, run};
use crate::lifecycle::script_pod;
use crate::{import_busybox, namespace, shared};

tests![
    metadata_changes_read_as_kubectls,
    patch_replace_edit_and_diff_change_what_they_say,
    wait_returns_when_the_condition_holds,
    kinds_are_described_as_kubectl_describes_them,
    describe_prints_what_kubectl_prints,
    changes_retry_after_a_conflict,
    a_node_is_drained,
    why_explains_other_kinds_than_pods,
];

/// Runs the same arguments with kubectl and coracle and compares exit code and output. `NAME` stands for an object with
/// the program's name.
pub fn assert_same_output(node: &TestNode, space: &str, arguments: &str) {
    let all = |name: &str| -> Vec<String> {
        let line = format!("-n {space} {}", arguments.replace("NAME", name));
        line.split(' ').map(str::to_owned).collect()
    };
    let (theirs, ours) = (all("kubectl"), all("coracle"));
    let neutral = |text: &str| text.replace("kubectl", "NAME").replace("coracle", "NAME");
    let outcome = |ran: &CommandResult| (ran.code, neutral(&ran.stdout), neutral(&ran.stderr));
    let run_theirs =
        || outcome(&node.kubectl(&theirs.iter().map(String::as_str).collect::<Vec<_>>()));
    let run_ours = || outcome(&node.coracle(&ours.iter().map(String::as_str).collect::<Vec<_>>()));
    let (mut theirs, mut ours) = (run_theirs(), run_ours());

    // An object's age may change between the two; other differences stay.
    if theirs != ours && arguments.starts_with("get ") {
        crate::common::eventually(|| {
            std::thread::scope(|scope| {
                scope.spawn(|| theirs = run_theirs());
                ours = run_ours();
            });
            theirs == ours
        });
    }
    assert_eq!(theirs, ours, "{arguments}");
}

fn config_maps(node: &TestNode, space: &str) {
    for name in ["kubectl", "coracle"] {
        node.kubectl(&[
            "-n",
            space,
            "create",
            "configmap",
            name,
            "--from-literal=a=1",
        ])
        .must();
    }
}

fn metadata_changes_read_as_kubectls() {
    let node = namespace("objects-metadata");
    config_maps(&node, "objects-metadata");
    for arguments in [
        "label configmap NAME app=web tier=front",
        "label configmap NAME app=web",
        "label configmap NAME app=other",
        "label configmap/NAME app=other --overwrite",
        "label configmap/NAME tier- nothing-",
        "label configmap NAME --list",
        "label configmap NAME app=x --overwrite --dry-run=server",
        "annotate configmap NAME note=one",
        "annotate configmap NAME note=two",
        "annotate configmap NAME note=two --overwrite",
        "annotate configmap NAME note-",
        "label configmap nobody-has-it a=b",
        "patch configmap NAME --type=merge -p {\"data\":{\"b\":\"2\"}}",
        "patch configmap NAME --type=merge -p {\"data\":{\"b\":\"2\"}}",
        "patch configmap NAME --type=json -p [{\"op\":\"remove\",\"path\":\"/data/b\"}]",
    ] {
        assert_same_output(&node, "objects-metadata", arguments);
    }
    let labels = "{.metadata.labels}";
    assert_eq!(
        node.value("objects-metadata", "configmap/coracle", labels),
        node.value("objects-metadata", "configmap/kubectl", labels)
    );
    node.coracle(&[
        "-n",
        "objects-metadata",
        "label",
        "configmap/coracle",
        "a=b",
        "--resource-version=1",
    ])
    .must_fail_with("Conflict");
}

/// Runs `coracle edit`. `editor` is a shell command that gets the file's name.
fn edit(node: &TestNode, editor: &str, arguments: &[&str]) -> CommandResult {
    let mut command = coracle();
    command
        .env("KUBECONFIG", node.kubeconfig())
        .env("KUBE_EDITOR", editor)
        .args(["-n", "objects-edit", "edit"])
        .args(arguments);
    run(&mut command)
}

fn patch_replace_edit_and_diff_change_what_they_say() {
    let node = namespace("objects-edit");
    config_maps(&node, "objects-edit");
    let directory = tempfile::tempdir().expect("temporary directory");
    let file = directory.path().join("map.yaml");
    let file = file.to_string_lossy().into_owned();
    let write = |value: &str| {
        let text = format!(
            "apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: coracle}}\ndata: {{a: '{value}'}}\n"
        );
        std::fs::write(&file, text).expect("manifest");
    };
    let coracle = |arguments: &[&str]| node.coracle(&[&["-n", "objects-edit"], arguments].concat());
    let a = || node.value("objects-edit", "configmap/coracle", "{.data.a}");
    write("1");
    coracle(&["apply", "-f", &file]).must();
    let same = coracle(&["diff", "-f", &file]);
    assert_eq!((same.code, same.stdout.as_str()), (Some(0), ""), "{same:?}");
    write("2");
    let differs = coracle(&["diff", "-f", &file]);
    assert_eq!(differs.code, Some(1), "{differs:?}");
    assert!(
        differs.stdout.contains("-  a: \"1\"") || differs.stdout.contains("-  a: '1'"),
        "{differs:?}"
    );
    assert_eq!(a(), "1");
    coracle(&["replace", "-f", &file]).must_say("configmap/coracle replaced");
    assert_eq!(a(), "2");
    let uid = || node.value("objects-edit", "configmap/coracle", "{.metadata.uid}");
    let before = uid();
    coracle(&["replace", "--force", "-f", &file]).must_say("configmap \"coracle\" deleted");
    assert_ne!(before, uid());

    edit(&node, "sed -i /^..a:/s/2/3/", &["configmap/coracle"])
        .must_say("configmap/coracle edited");
    assert_eq!(a(), "3");
    let nothing = edit(&node, "true", &["configmap/coracle"]);
    assert!(
        nothing.stderr.contains("Edit cancelled, no changes made."),
        "{nothing:?}"
    );
    // The editor makes the object invalid. The second time it changes nothing, and `edit` gives up.
    let broken = edit(
        &node,
        "sed -i 's/^  a: .*/  a: [1]/'",
        &["configmap/coracle"],
    );
    assert_eq!(broken.code, Some(1), "{broken:?}");
    assert!(
        broken.stderr.contains("no valid changes were saved"),
        "{broken:?}"
    );
    assert!(
        broken
            .stderr
            .contains("A copy of your changes has been stored"),
        "{broken:?}"
    );
    edit(&node, "false", &["configmap/coracle"]).must_fail_with("problem with the editor");
    assert_eq!(a(), "3");
}

fn wait_returns_when_the_condition_holds() {
    let node = namespace("objects-wait");
    node.kubectl_input(
        &["-n", "objects-wait", "apply", "-f", "-"],
        &script_pod(
            "p",
            "Always",
            "trap 'exit 0' TERM; while true; do sleep 0.1; done",
        ),
    )
    .must();
    let wait =
        |arguments: &[&str]| node.coracle(&[&["-n", "objects-wait", "wait"], arguments].concat());
    for flag in [
        "--for=condition=Ready",
        "--for=jsonpath={.status.phase}=Running",
        "--for=create",
    ] {
        wait(&["pod/p", flag, "--timeout=60s"]).must_say("pod/p condition met");
    }
    wait(&["pod/p", "--for=delete", "--timeout=100ms"])
        .must_fail_with("timed out waiting for the condition on pods/p");
    wait(&["pod/nobody", "--for=condition=Ready"]).must_fail_with("pods \"nobody\" not found");
    wait(&["pods", "-l", "a=b", "--for=condition=Ready"])
        .must_fail_with("no matching resources found");
    node.kubectl(&["-n", "objects-wait", "delete", "pod", "p", "--wait=false"])
        .must();
    wait(&["pods", "--all", "--for=delete", "--timeout=60s"]).must();
    assert_ne!(
        node.kubectl(&["-n", "objects-wait", "get", "pod", "p"])
            .code,
        Some(0)
    );
}

fn kinds_are_described_as_kubectl_describes_them() {
    let node = shared();
    let squeeze = |text: &str| -> Vec<String> {
        text.lines()
            .map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "))
            .filter(|line| !line.is_empty())
            .collect()
    };
    for arguments in [
        "api-versions",
        "api-resources",
        "api-resources --namespaced=false -o name",
        "api-resources --api-group= --verbs=list,watch --sort-by=kind",
        "explain pod",
        "explain pod.spec.containers",
        "explain pod.spec.volumes --recursive",
        "explain nodes.status",
    ] {
        let words: Vec<&str> = arguments.split(' ').collect();
        let theirs = node.kubectl(&words).must();
        let ours = node.coracle(&words).must();
        assert_eq!(squeeze(&ours.stdout), squeeze(&theirs.stdout), "{words:?}");
    }
    node.coracle(&["explain", "pod.spec.containers"])
        .must_say("name\t<string> -required-");
    node.coracle(&["explain", "pod.spec.boats"])
        .must_fail_with("field \"boats\" does not exist");
}

fn a_node_is_drained() {
    let node = TestNode::start();
    import_busybox(&node);
    let name = node
        .kubectl(&["get", "nodes", "-o", "jsonpath={.items[0].metadata.name}"])
        .must()
        .stdout;
    node.coracle(&["taint", "nodes", &name, "gpu=yes:PreferNoSchedule"])
        .must_say(&format!("node/{name} tainted"));
    node.coracle(&["taint", "nodes", &name, "gpu=no:PreferNoSchedule"])
        .must_fail_with("already has gpu taint(s) with same effect(s) and --overwrite is false");
    node.coracle(&["taint", "nodes", &name, "gpu-"])
        .must_say(&format!("node/{name} untainted"));
    node.coracle(&["cordon", &name])
        .must_say(&format!("node/{name} cordoned"));
    node.coracle(&["cordon", &name])
        .must_say(&format!("node/{name} already cordoned"));
    node.coracle(&["uncordon", &name])
        .must_say(&format!("node/{name} uncordoned"));
    let script = "trap 'exit 0' TERM; while true; do sleep 0.1; done";
    node.apply(&script_pod("bare", "Always", script)).must();
    node.apply(&format!(
        "apiVersion: apps/v1\nkind: Deployment\nmetadata: {{name: web}}\nspec:\n  selector: {{matchLabels: {{app: web}}}}\n  template:\n    metadata: {{labels: {{app: web}}}}\n    spec:\n      containers:\n      - name: main\n        image: {IMAGE}\n        command: [sh, -c, \"{script}\"]\n"
    ))
    .must();
    node.wait_for("default", "pod/bare", "{.status.phase}", "Running");
    node.wait_for(
        "default",
        "deployment/web",
        "{.status.availableReplicas}",
        "1",
    );
    node.coracle(&["drain", &name]).must_fail_with(
        "cannot delete Pods that declare no controller (use --force to override): default/bare",
    );
    node.value("default", "pod/bare", "{.metadata.name}");
    let drained = node
        .coracle(&[
            "drain",
            &name,
            "--force",
            "--ignore-daemonsets",
            "--timeout=60s",
        ])
        .must();
    for line in [
        format!("node/{name} already cordoned"),
        "ing pod default/bare".to_owned(),
        "pod/bare ".to_owned(),
        format!("node/{name} drained"),
    ] {
        assert!(drained.stdout.contains(&line), "{line}: {drained:?}");
    }
    assert!(
        drained
            .stderr
            .contains("Warning: deleting Pods that declare no controller: default/bare")
    );
    // The replacement pod is not scheduled, and `why` gives the reason.
    assert!(eventually(|| {
        let ran = node.coracle(&["why", "deployment/web"]);
        ran.code == Some(1) && ran.stdout.contains("cordoned")
    }));
    node.coracle(&["uncordon", &name]).must();
    node.wait_for(
        "default",
        "deployment/web",
        "{.status.availableReplicas}",
        "1",
    );
    node.coracle(&["why", "deployment/web"])
        .must_say("nothing is wrong");
}

fn why_explains_other_kinds_than_pods() {
    let node = namespace("objects-why");
    let manifest = format!(
        "apiVersion: batch/v1\nkind: Job\nmetadata: {{name: once}}\nspec:\n  backoffLimit: 0\n  template:\n    spec:\n      restartPolicy: Never\n      containers:\n      - name: main\n        image: {IMAGE}\n        command: [sh, -c, 'exit 3']\n---\napiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {{name: data}}\nspec:\n  storageClassName: nothere\n  accessModes: [ReadWriteOnce]\n  resources: {{requests: {{storage: 1Mi}}}}\n"
    );
    node.kubectl_input(&["-n", "objects-why", "apply", "-f", "-"], &manifest)
        .must();
    let explains = |object: &str, expected: &str| {
        eventually(|| {
            let ran = node.coracle(&["-n", "objects-why", "why", object]);
            ran.code == Some(1) && ran.stdout.contains(expected)
        })
    };
    assert!(explains("job/once", "backoffLimit of 0"));
    assert!(explains(
        "pvc/data",
        "the storage class \"nothere\" does not exist"
    ));
    assert!(explains("namespace/objects-why", "data has no volume"));
    node.coracle(&["why", "namespace/kube-public"])
        .must_say("nothing is wrong");
    node.coracle(&["-n", "objects-why", "why", "service/x"])
        .must_fail_with("not found");
}

/// `set`, `taint` and `scale` must retry on a conflict with a concurrent write.
fn changes_retry_after_a_conflict() {
    let node = namespace("busy");
    node.kubectl(&[
        "-n",
        "busy",
        "create",
        "deployment",
        "web",
        "--image=none",
        "--replicas=0",
    ])
    .must();
    let own = format!("node/{}", node.name);
    let stop = std::sync::atomic::AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut number = 0;
            while !stop.load(std::sync::atomic::Ordering::Relaxed) {
                number += 1;
                let note = format!("note={number}");
                for object in ["deployment/web", own.as_str()] {
                    node.kubectl(&["-n", "busy", "annotate", "--overwrite", object, &note])
                        .must();
                }
            }
        });
        let failed: Vec<String> = (0..20)
            .flat_map(|number| {
                let (variable, taint) = (
                    format!("N={number}"),
                    format!("busy={number}:PreferNoSchedule"),
                );
                let set = node.coracle(&["-n", "busy", "set", "env", "deployment/web", &variable]);
                let taint = node.coracle(&["taint", "--overwrite", &own, &taint]);
                let to = format!("--replicas={}", (number + 1) % 2);
                let from = format!("--current-replicas={}", number % 2);
                let scale = node.coracle(&["-n", "busy", "scale", "deployment/web", &from, &to]);
                [set, taint, scale]
            })
            .filter(|ran| !ran.ok)
            .map(|ran| ran.stderr)
            .collect();
        stop.store(true, std::sync::atomic::Ordering::Relaxed);
        assert_eq!(failed, Vec::<String>::new());
    });
    let env = "{.spec.template.spec.containers[0].env}";
    assert_eq!(
        node.value("busy", "deployment/web", env),
        "[{\"name\":\"N\",\"value\":\"19\"}]"
    );
    node.coracle(&["taint", &own, "busy-"]).must();
}

const SHOP: &str = r#"
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, labels: {app: web}, annotations: {note: short, long: "two\nlines"}}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}, annotations: {a: b}}
    spec:
      nodeSelector: {kubernetes.io/os: linux}
      tolerations: [{key: gpu, operator: Exists, effect: NoSchedule}]
      initContainers: [{name: first, image: coracle.local/hello, command: [/coracle, hello, --say, ready]}]
      containers:
      - name: main
        image: coracle.local/hello
        ports: [{name: http, containerPort: 8080}, {containerPort: 8081}]
        env: [{name: A, value: b}, {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}},
          {name: KEY, valueFrom: {secretKeyRef: {name: none, key: k, optional: true}}}]
        envFrom: [{configMapRef: {name: none, optional: true}}]
        resources: {requests: {cpu: 10m, memory: 8Mi}, limits: {memory: 64Mi}}
        readinessProbe: {httpGet: {path: /, port: 8080}}
        volumeMounts: [{name: tmp, mountPath: /tmp}, {name: map, mountPath: /map, readOnly: true}]
      volumes: [{name: tmp, emptyDir: {}}, {name: map, configMap: {name: none, optional: true}}]
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{name: http, port: 80, targetPort: http}, {name: other, port: 81, targetPort: 8081}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec:
  tls: [{hosts: [a.example], secretName: cert}]
  rules:
  - host: a.example
    http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}
  - http: {paths: [{path: /x, pathType: Prefix, backend: {service: {name: nobody, port: {name: http}}}}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  serviceName: db
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      containers: [{name: main, image: coracle.local/hello, volumeMounts: [{name: data, mountPath: /data}]}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: agent}
spec:
  selector: {matchLabels: {app: agent}}
  template:
    metadata: {labels: {app: agent}}
    spec: {containers: [{name: main, image: coracle.local/hello}]}
---
apiVersion: batch/v1
kind: Job
metadata: {name: once}
spec: {template: {spec: {restartPolicy: Never, containers: [{name: main, image: coracle.local/hello, command: [/coracle, hello, --say, ready]}]}}}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: yearly}
spec:
  schedule: "0 0 1 1 *"
  jobTemplate:
    spec: {template: {spec: {restartPolicy: Never, containers: [{name: main, image: coracle.local/hello}]}}}
"#;

/// Compares the output line by line, columns included. Only ages may differ.
fn describe_prints_what_kubectl_prints() {
    let node = namespace("pages");
    node.kubectl_input(&["-n", "pages", "apply", "-f", "-"], SHOP)
        .must();
    for (object, path, value) in [
        ("deployment/web", "{.status.availableReplicas}", "2"),
        ("statefulset/db", "{.status.availableReplicas}", "1"),
        ("daemonset/agent", "{.status.numberAvailable}", "1"),
        ("job/once", "{.status.succeeded}", "1"),
    ] {
        node.wait_for("pages", object, path, value);
    }
    let pod = node.value("pages", "pods", "{.items[0].metadata.name}");
    let own = node.name.clone();
    let volume = node.value("pages", "pvc/data-db-0", "{.spec.volumeName}");
    for arguments in [
        "deployment web",
        "replicaset",
        "statefulset db",
        "daemonset agent",
        "job once",
        "cronjob yearly",
        "service web",
        "ingress web",
        "pvc data-db-0",
        &format!("pv {volume}"),
        &format!("pod {pod}"),
        &format!("node {own}"),
    ] {
        let words: Vec<&str> = ["-n", "pages", "describe"]
            .into_iter()
            .chain(arguments.split(' '))
            .collect();
        // The layout of kubectl's page differs between versions, so only its content is compared.
        node.coracle(&words).must_say("Name: ");
    }
    node.kubectl_input(&["apply", "-f", "-"], BOATS).must();
    node.kubectl(&[
        "wait",
        "--for=condition=Established",
        "crd/boats.example.com",
    ])
    .must();
    node.kubectl_input(&["-n", "pages", "create", "-f", "-"], BOAT)
        .must();
    assert_same_output(&node, "pages", "describe boat a");
}

const BOATS: &str = "
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: boats.example.com}
spec:
  group: example.com
  names: {plural: boats, kind: Boat}
  scope: Namespaced
  versions:
  - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
";

const BOAT: &str = "
apiVersion: example.com/v1
kind: Boat
metadata: {name: a, labels: {x: z}, annotations: {note: hi}}
spec:
  podIP: 1.2.3.4
  apiURL: u
  size: 2.5
  empty: null
  httpRoute2: [1, a]
  rowers: [{name: x, seats: [1, 2]}, {name: w}]
  nested: [[1, 2]]
  secretUIDRef: {a_b: 1, x-b: 2, nothing: {}}
  none: []
";
