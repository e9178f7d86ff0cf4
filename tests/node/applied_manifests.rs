//! Manifests in a folder of a server.

use crate::common::{TestNode, eventually, eventually_after};
use std::time::Duration;

tests![
    a_folder_becomes_objects_and_what_vanishes_is_removed,
    a_compose_project_spares_foreign_namespaces_and_its_own_claim
];

const APPLIED: &str = "{.status.conditions[0].status} {.status.conditions[0].reason}";
const KINDS: &str = "apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: boats.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Boat, plural: boats}
  versions:
  - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}
";
const OPERATOR: &str = "---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: operator, namespace: shop}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: view}
subjects: [{kind: ServiceAccount, name: default, namespace: shop}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: operator, namespace: shop}
spec:
  replicas: 0
  selector: {matchLabels: {app: operator}}
  template:
    metadata: {labels: {app: operator}}
    spec: {containers: [{name: c, image: coracle.local/hello}]}
";
const SITE: &str = "namespace: shop
configMapGenerator: [{name: site, literals: [a=b]}]
generatorOptions: {disableNameSuffixHash: true}
";

fn config_map(name: &str, value: &str) -> String {
    format!(
        "apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}, namespace: shop}}\ndata: {{key: {value}}}\n"
    )
}

fn a_folder_becomes_objects_and_what_vanishes_is_removed() {
    let mut node = TestNode::prepare();
    let folder = node.data_dir().with_file_name("applied");
    let write = |name: &str, content: &[u8]| {
        std::fs::write(folder.join(name), content).expect("a file");
    };
    node.options
        .push(format!("--apply-dir={}", folder.display()));
    node.up();

    // The folder appears while the node runs. Its files need objects of later ones: a namespace, and a custom kind.
    std::fs::create_dir_all(folder.join("site")).expect("a directory");
    let two = config_map("first", "one") + "---\n" + &config_map("second", "one");
    write("a.yaml", two.as_bytes());
    let boat = "apiVersion: example.com/v1\nkind: Boat\nmetadata: {name: coracle}\n";
    write("b.yaml", boat.as_bytes());
    write("kinds.yaml", KINDS.as_bytes());
    write("site/kustomization.yaml", SITE.as_bytes());
    let namespace = "apiVersion: v1\nkind: Namespace\nmetadata: {name: shop}\n";
    write("z.yaml", namespace.as_bytes());
    for name in ["a.yaml", "b.yaml", "kinds.yaml", "site", "z.yaml"] {
        node.wait_for("", &format!("manifest/{name}"), APPLIED, "True Applied");
    }
    assert_eq!(node.value("shop", "configmap/first", "{.data.key}"), "one");
    assert_eq!(node.value("shop", "configmap/site", "{.data.a}"), "b");
    node.kubectl(&["get", "boat", "coracle"]).must();

    // A file with an error keeps its objects, and its Manifest says what is wrong.
    write("a.yaml", b"apiVersion: v1\nkind: ConfigMap\nmetadata: [");
    node.wait_for("", "manifest/a.yaml", APPLIED, "False InvalidSource");
    node.kubectl(&["get", "manifests"])
        .must_say("a.yaml\" (document 1, line 3)");
    let why = node.coracle(&["why", "manifest/a.yaml"]);
    assert!(!why.ok && why.stdout.contains("cannot be used"), "{why:?}");
    assert_eq!(node.value("shop", "configmap/second", "{.data.key}"), "one");

    // Renamed, and saved by an editor on Windows: one object has changed, one is gone. So is another file.
    let uid = |node: &TestNode| node.value("shop", "configmap/first", "{.metadata.uid}");
    let before = uid(&node);
    let text = format!("\u{feff}{}", config_map("first", "two")).replace('\n', "\r\n");
    let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    std::fs::rename(folder.join("a.yaml"), folder.join("c.yaml")).expect("a file");
    write("c.yaml", &utf16);
    std::fs::remove_file(folder.join("b.yaml")).expect("a file");
    let is_gone = |node: &TestNode, object: &str| eventually(|| !node.kubectl(&["get", object]).ok);
    assert!(is_gone(&node, "manifest/a.yaml") && is_gone(&node, "manifest/b.yaml"));
    assert_eq!(node.value("shop", "configmap/first", "{.data.key}"), "two");
    assert_eq!(node.value("shop", "configmap/second", "{.data.key}"), "");
    assert!(uid(&node) == before && is_gone(&node, "boat/coracle"));

    // A restart repairs what was deleted by hand, and writes nothing else.
    let versions = |node: &TestNode| {
        let path = "jsonpath={range .items[*]}{.metadata.name} {.metadata.resourceVersion} {end}";
        let kinds = "manifests,customresourcedefinitions,namespaces";
        node.kubectl(&["get", kinds, "-o", path]).must().stdout
    };
    node.kubectl(&["-n", "shop", "delete", "configmap", "first", "site"])
        .must();
    let before = versions(&node);
    node.kill_hard();
    node.up();
    node.wait_for("shop", "configmap/first", "{.data.key}", "two");
    node.wait_for("shop", "configmap/site", "{.data.a}", "b");
    assert_eq!(versions(&node), before);

    // One claim is renamed in its file, and another one has got an owner there.
    let claim = |name: &str| crate::claims::claim(name, "accessModes: [ReadWriteOnce]");
    let with_owner =
        |name: &str| claim(name) + "---\n" + &config_map("owner", "one").replace("shop", "default");
    write("data.yaml", with_owner("old").as_bytes());
    node.wait_for("", "manifest/data.yaml", APPLIED, "True Applied");
    let owner = node.value("default", "configmap/owner", "{.metadata.uid}");
    node.apply(&claim("owned").replace(
        "{name: owned}",
        &format!("{{name: owned, ownerReferences: [{{apiVersion: v1, kind: ConfigMap, name: owner, uid: {owner}}}]}}"),
    ));
    write("data.yaml", with_owner("new").as_bytes());
    node.wait_for("default", "pvc/new", "{.metadata.name}", "new");

    // An operator's custom resource has a finalizer, and is in another file.
    write("b.yaml", boat.as_bytes());
    node.wait_for("default", "boat/coracle", "{.kind}", "Boat");
    write("kinds.yaml", format!("{KINDS}{OPERATOR}").as_bytes());
    node.wait_for("shop", "deployment/operator", "{.spec.replicas}", "0");
    let set_finalizers = |names: &str| {
        let patch = format!(r#"{{"metadata": {{"finalizers": [{names}]}}}}"#);
        node.kubectl(&["patch", "boat/coracle", "--type=merge", "-p", &patch])
            .must();
    };
    set_finalizers(r#""example.com/sink""#);

    // A missing folder removes nothing, an empty one everything but data.
    let away = folder.with_file_name("away");
    std::fs::rename(&folder, &away).expect("the folder");
    node.wait_for("", "manifest/c.yaml", APPLIED, "False InvalidSource");
    node.wait_for("", "manifest/z.yaml", APPLIED, "False InvalidSource");
    assert_eq!(node.value("shop", "configmap/first", "{.data.key}"), "two");
    std::fs::create_dir(&folder).expect("a directory");
    assert!(eventually(|| node
        .value("", "manifests", "{.items[*].metadata.name}")
        .is_empty()));
    assert_eq!(node.value("shop", "configmap/first", "{.data.key}"), "");
    for object in [
        "namespace/shop",
        "crd/boats.example.com",
        "pvc/old",
        "pvc/new",
        "pvc/owned",
        "configmap/owner",
    ] {
        let state = node.value(
            "default",
            object,
            "{.metadata.name} {.metadata.deletionTimestamp}",
        );
        assert_eq!(state.trim(), object.split_once('/').unwrap().1);
    }
    node.coracle(&["status"])
        .must_say("persistentvolumeclaim/old")
        .must_say("namespace/shop")
        .must_say("customresourcedefinition/boats.example.com");

    // The operator stays until its custom resource is gone.
    node.kubectl(&["delete", "boat/coracle", "--wait=false"])
        .must();
    let operator = [
        "get",
        "-n=shop",
        "deployment/operator",
        "rolebinding/operator",
        "-o=name",
    ];
    node.kubectl(&operator).must();
    set_finalizers("");
    assert!(eventually_after(Duration::from_secs(15), || node
        .kubectl(&operator)
        .stdout
        .is_empty()));
    assert!(!node.log().contains("panicked"), "{}", node.log());
    node.reset().must();
}

fn a_compose_project_spares_foreign_namespaces_and_its_own_claim() {
    let mut node = TestNode::prepare();
    let folder = node.data_dir().with_file_name("applied");
    node.options
        .push(format!("--apply-dir={}", folder.display()));
    node.up();
    node.kubectl(&["create", "namespace", "taken"]).must();

    let project = folder.join("taken");
    std::fs::create_dir_all(&project).expect("a directory");
    let write = |head: &str| {
        let content = format!("{head}\nservices: {{web: {{image: coracle.local/hello}}}}");
        std::fs::write(project.join("compose.yaml"), content).expect("a file");
    };
    let deployments = |namespace: &str| {
        node.kubectl(&["-n", namespace, "get", "deployments", "-o", "name"])
            .must()
            .stdout
    };

    write("");
    node.wait_for("", "manifest/taken", APPLIED, "False Failed");
    assert_eq!(deployments("taken"), "");

    write("name: shop");
    node.wait_for("shop", "deployment/web", "{.status.readyReplicas}", "1");
    write("name: shop\nx-coracle: {replicated: 64Mi}");
    node.wait_for(
        "",
        "manifest/taken",
        "{.status.conditions[*].reason}",
        "Applied Warned",
    );
    node.kubectl(&["get", "manifests"])
        .must_say("coracle volume replicate");

    coracle_host::remove_dir_all(&project).expect("the project");
    assert!(eventually(|| !node.kubectl(&["get", "manifest/taken"]).ok));
    assert_eq!(deployments("shop"), "");
    assert_eq!(
        node.value(
            "shop",
            "pvc/data",
            "{.status.phase}{.metadata.deletionTimestamp}"
        ),
        "Bound"
    );
    node.reset().must();
}
