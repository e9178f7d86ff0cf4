//! Pasted manifests, which the server parses and applies, and the YAML editor.

use super::Browser;
use super::applications::{fill, link};
use crate::common::host::require_programs;
use crate::common::{TestNode, eventually, seen};
use crate::lab::Lab;
use serde_json::{Value, json};
use std::time::Instant;

const DEPLOYMENT: &str = "\
apiVersion: apps/v1
kind: Deployment
metadata:
  name: site
spec:
  replicas: 0
  selector: {matchLabels: {app: site}}
  template:
    metadata: {labels: {app: site}}
    spec:
      containers:
      - name: main
        image: coracle.local/hello
        env:
        - {name: TOWN, value: Ely}
        - {name: RIVER, value: Ouse}
";

/// Each object stands before the one that it needs.
const WITH_PREREQUISITES: &str = "\
{apiVersion: example.com/v1, kind: Boat, metadata: {name: punt}, spec: {oars: 1}}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: boats.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Boat, plural: boats}
  versions:
  - name: v1
    served: true
    storage: true
    schema:
      openAPIV3Schema:
        type: object
        properties: {spec: {type: object, properties: {oars: {type: integer}}}}
---
apiVersion: v1
kind: Pod
metadata: {name: rower}
spec: {serviceAccountName: crew, containers: [{name: main, image: coracle.local/hello}]}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: crew}}
---
apiVersion: v1
kind: Pod
metadata: {name: guest, namespace: harbour}
spec: {containers: [{name: main, image: coracle.local/hello}]}
";

/// Takes four lines with its separator.
fn config_map(name: &str) -> String {
    format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}}}\n---\n")
}

fn config_maps(count: usize) -> String {
    let numbered = |number| config_map(&format!("map-{number}"));
    (1..=count).map(numbered).collect()
}

fn secret(password: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Secret\nmetadata: {{name: login}}\nstringData: {{password: {password}}}"
    )
}

fn with_console(width: u32, height: u32, test: impl FnOnce(&Browser, &TestNode)) {
    require_programs(&["chromium", "sysctl"]);
    let mut lab = Lab::cluster(1, 0);
    let phone = lab.add_node();
    let network = lab.network_namespace(phone);
    let (browser, node) = (Browser::start(&network), &lab.nodes[0]);

    browser.resize(width, height);
    browser.open(&link(node, &["--admin"]));
    browser.press("Apps");
    browser.press("Paste manifests");

    test(&browser, node);
    browser.assert_without_exceptions();
}

fn preview(browser: &Browser, namespace: &str, text: &str) {
    fill(browser, "#namespace", namespace);
    fill(browser, "#manifests", text);
    // The report of the previous text must not pass for this one's.
    wait_until(browser, "!document.querySelector('.events')");
    browser.press("Preview");
}

#[track_caller]
fn wait_until(browser: &Browser, condition: &str) {
    let holds = eventually(|| seen(browser.evaluate(condition)) == true);
    assert!(holds, "{condition}: {}", browser.text());
}

#[track_caller]
fn assert_missing(node: &TestNode, namespace: &str, object: &str) {
    node.kubectl(&["-n", namespace, "get", object])
        .must_fail_with("not found");
}

pub fn a_phone_pastes_manifests() {
    with_console(390, 844, pastes_and_edits);
}

pub fn a_wide_window_pastes_manifests() {
    with_console(1280, 800, pastes_and_edits);
}

fn pastes_and_edits(browser: &Browser, node: &TestNode) {
    errors_have_their_line_and_cause(browser);
    a_failure_stops_the_rest(browser, node);
    a_removed_field_goes(browser, node);
    changes_are_shown_without_secrets(browser, node);
    prerequisites_go_first(browser, node);
    every_notation_is_read(browser, node);
    the_editor_tells_a_status_from_a_conflict(browser, node);
}

fn errors_have_their_line_and_cause(browser: &Browser) {
    for (right, wrong, expected) in [
        (
            "replicas: 0",
            "replicas: -1",
            "Line 86 spec.replicas: Invalid value: -1",
        ),
        (
            "replicas: 0",
            "replica: 0",
            "Line 86 unknown field \"spec.replica\"",
        ),
        ("replicas: 0", "replicas: none", "Line 86 spec.replicas: "),
        (
            "apps/v1",
            "apps/v1beta1",
            "Line 81 the cluster serves Deployment as apps/v1, not as apps/v1beta1",
        ),
        (
            "Deployment",
            "Deploymnet",
            "Line 82 the cluster has no kind Deploymnet",
        ),
        (
            "name: site",
            "namespace: 2027",
            "Line 84 metadata.namespace must be a text",
        ),
        ("        image", "\timage", "Line 93 indented with a tab"),
    ] {
        let text = config_maps(20) + &DEPLOYMENT.replace(right, wrong);
        preview(browser, "new", &text);
        browser.see(expected);
        assert!(!browser.text().contains("\nApply"), "{}", browser.text());
    }

    browser.press("Line 93");
    let selection = "(({ value, selectionStart, selectionEnd }) => value.slice(selectionStart, selectionEnd))(document.activeElement)";
    assert_eq!(browser.evaluate(selection), "\timage: coracle.local/hello");

    // The number is in sight, and level with the 93rd of the text's 97 rows.
    wait_until(
        browser,
        "(() => { const number = document.querySelector('.numbers .wrong'); \
           const { x, y, height } = number.getBoundingClientRect(); \
           const text = document.activeElement.getBoundingClientRect(); \
           return number.innerText === '93' && document.elementFromPoint(x + 4, y + height / 2) === number \
             && Math.abs(text.y + text.height * 92 / 97 - y) < 2; })()",
    );
    wait_until(
        browser,
        "document.documentElement.scrollWidth <= innerWidth",
    );
}

/// The preview cannot check a pod's account in a namespace that does not exist.
fn a_failure_stops_the_rest(browser: &Browser, node: &TestNode) {
    let invalid = "apiVersion: v1\nkind: Pod\nmetadata: {name: lost}\n\
        spec: {serviceAccountName: nobody, containers: [{name: main, image: coracle.local/hello}]}\n";
    let text = format!(
        "{}{invalid}---\n{}",
        config_map("first"),
        config_map("last")
    );
    preview(browser, "new", &text);
    browser.see("Namespace new will be created");
    browser.see("ConfigMap last in new will be applied after Namespace new");
    assert_missing(node, "", "namespace/new");

    browser.press("Apply");
    browser.see("ConfigMap first in new is applied");
    browser.see("Line 5 pods \"lost\" is forbidden");
    browser.see("ConfigMap last in new was not applied");
    node.kubectl(&["-n=new", "get", "configmap/first"]).must();
    assert_missing(node, "new", "configmap/last");
}

fn a_removed_field_goes(browser: &Browser, node: &TestNode) {
    let variables = || {
        let names = "{.spec.template.spec.containers[0].env[*].name}";
        node.value("default", "deployment/site", names)
    };
    node.apply(DEPLOYMENT);
    preview(browser, "default", DEPLOYMENT);
    browser.see("Deployment site in default stays as it is");

    // The API words this error differently for an object that exists.
    preview(browser, "default", &DEPLOYMENT.replace("image", "imgae"));
    browser.see("Line 13 unknown field \"spec.template.spec.containers[0].imgae\"");

    let shorter = DEPLOYMENT.replace("        - {name: TOWN, value: Ely}\n", "");
    preview(browser, "default", &shorter);
    browser.see("env[TOWN].value: \"Ely\" → (none)");
    assert_eq!(variables(), "TOWN RIVER");

    browser.press("Apply");
    browser.see("Deployment site in default is applied");
    assert_eq!(variables(), "RIVER");
}

fn changes_are_shown_without_secrets(browser: &Browser, node: &TestNode) {
    let manifests = |port: u16, password: &str| {
        let file = format!("{}port {port}", "# A comment.\n".repeat(50));
        let settings = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings"}, "data": {"file": file}});
        format!("---\n{settings}\n---\n{}", secret(password))
    };
    node.apply(&manifests(80, "first-word"));

    preview(browser, "default", &manifests(91, "other-word"));
    browser.see("port 80\" → …");
    browser.see("port 91\"");
    browser.see("data.password: ••• → •••");
    wait_until(
        browser,
        "document.documentElement.scrollWidth <= innerWidth",
    );

    let answer = post(browser, "?dryRun=All", &secret("other-word")).to_string();
    assert!(answer.contains("data.password"), "{answer}");
    for value in [
        "first-word",
        "other-word",
        "Zmlyc3Qtd29yZA",
        "b3RoZXItd29yZA",
    ] {
        assert!(!answer.contains(value), "{answer}");
    }
}

fn prerequisites_go_first(browser: &Browser, node: &TestNode) {
    preview(browser, "default", WITH_PREREQUISITES);
    browser.see("Boat punt in default will be applied after CustomResourceDefinition");
    browser.see("Pod rower in default will be applied after ServiceAccount crew");
    browser.press("Apply");
    browser.see("Boat punt in default is applied");
    browser.see("Pod guest in harbour is applied");
    assert_eq!(
        node.value("default", "pod/rower", "{.spec.serviceAccountName}"),
        "crew"
    );

    // The page has not been loaded again since the definition came.
    let (boat, _) = WITH_PREREQUISITES.split_once("---").unwrap();
    preview(browser, "default", &boat.replace("oars: 1", "oars: 2"));
    browser.see("spec.oars: 1 → 2");
    preview(browser, "default", &boat.replace("oars", "sails"));
    browser.see("Line 1 unknown field \"spec.sails\"");

    preview(
        browser,
        "default",
        &WITH_PREREQUISITES.replace("oars", "sails"),
    );
    browser.press("Apply");
    browser.see("Boat punt in default is applied");
    assert_eq!(node.value("default", "boat/punt", "{.spec.sails}"), "1");
}

fn every_notation_is_read(browser: &Browser, node: &TestNode) {
    let exported = node.kubectl(&[
        "-n=new",
        "get",
        "configmaps",
        "--field-selector=metadata.name=first",
        "-o=yaml",
    ]);
    let exported = exported.must().stdout;
    assert!(exported.contains("kind: List"), "{exported}");
    node.kubectl(&["-n=new", "delete", "configmap/first"])
        .must();

    let two = config_map("other") + &config_map("indented");
    let indented: String = two.lines().map(|line| format!("    {line}\n")).collect();
    let json = r#"{ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": "json" } }"#;
    let marked = format!("\u{feff}---\n---\n{}---", config_map("marked"));
    // Its record would not fit into the last-applied annotation.
    let large = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "large"}, "data": {"file": "x".repeat(300_000)}});

    for (name, text) in [
        ("first", exported),
        ("indented", indented),
        ("json", json.to_owned()),
        ("marked", marked),
        ("large", large.to_string()),
    ] {
        preview(browser, "new", &text);
        browser.see(&format!("ConfigMap {name} in new will be created"));
        browser.press("Apply");
        browser.see(&format!("ConfigMap {name} in new is applied"));
        node.kubectl(&["-n=new", "get", "configmap", name]).must();
    }

    // A textarea drops carriage returns.
    let answer = post(browser, "", &config_map("windows").replace('\n', "\r\n"));
    assert_eq!(answer["entries"][0]["outcome"], "Created", "{answer}");
}

fn the_editor_tells_a_status_from_a_conflict(browser: &Browser, node: &TestNode) {
    let value = |path: &str| node.value("default", "deployment/site", path);
    let text = || browser.evaluate("document.querySelector('#yaml').value");
    let save = |old: &str, new: &str| {
        fill(
            browser,
            "#yaml",
            &text().as_str().unwrap().replace(old, new),
        );
        browser.press("Save");
    };
    let wait_for_generation = |generation: &str| {
        let line = json!(format!("\n  generation: {generation}\n"));
        wait_until(
            browser,
            &format!("document.querySelector('#yaml').value.includes({line})"),
        );
    };

    browser.evaluate("location.hash = '#/object/apps/v1/deployments/default/site/edit'");
    wait_for_generation(&value("{.metadata.generation}"));
    save("\n  replicas: 0", "\n  replicas: 1");
    node.wait_for("default", "deployment/site", "{.status.readyReplicas}", "1");
    wait_for_generation(&value("{.metadata.generation}"));

    // Only the status changes.
    let version = value("{.metadata.resourceVersion}");
    node.kubectl(&["delete", "pods", "-l=app=site", "--wait=false"])
        .must();
    assert!(eventually(
        || seen(value("{.metadata.resourceVersion}")) != version
    ));
    node.kubectl(&["rollout", "status", "deployment/site"])
        .must();

    save("revisionHistoryLimit: 10", "revisionHistoryLimit: 3");
    node.wait_for(
        "default",
        "deployment/site",
        "{.spec.revisionHistoryLimit}",
        "3",
    );
    wait_for_generation(&value("{.metadata.generation}"));

    save("revisionHistoryLimit: 3", "revisionHistoryLimit: -1");
    browser.see("spec.revisionHistoryLimit: Invalid value");
    wait_until(
        browser,
        "document.querySelectorAll('.numbers .wrong').length === 1",
    );

    node.kubectl(&["label", "deployment/site", "owner=other"])
        .must();
    save("revisionHistoryLimit: -1", "revisionHistoryLimit: 4");
    browser.see("Somebody else changed this meanwhile");
    assert_eq!(value("{.spec.revisionHistoryLimit}"), "3");
}

/// The script of a request with the page's token. `options` add to those of `fetch`.
fn request(query: &str, text: &str, options: &str) -> String {
    let body = json!(text);
    format!(
        "fetch('/coracle/apply{query}', {{ method: 'POST', body: {body}, headers: {{ 'Content-Type': 'application/yaml', {AUTHORIZATION} }}, {options} }})"
    )
}

const AUTHORIZATION: &str =
    "Authorization: `Bearer ${sessionStorage['coracle.token'] ?? localStorage['coracle.device']}`";

fn post(browser: &Browser, query: &str, text: &str) -> Value {
    let request = request(query, text, "");
    browser.evaluate(&format!(
        "{request}.then((answer) => answer.json()).catch(String)"
    ))
}

pub fn applying_is_bounded_and_lends_no_rights() {
    with_console(1280, 800, |browser, node| {
        requests_are_bounded(browser, node);
        an_apply_outlives_its_client(browser, node);
        nobody_gets_further_rights(browser, node);
    });
}

fn requests_are_bounded(browser: &Browser, node: &TestNode) {
    for count in [1, 200] {
        let began = Instant::now();
        let answer = post(browser, "?dryRun=All", &config_maps(count));
        eprintln!("a preview of {count} objects took {:?}", began.elapsed());
        assert_eq!(
            answer["entries"][count - 1]["outcome"],
            "Created",
            "{answer}"
        );
    }

    preview(browser, "default", &config_maps(201));
    browser.see("Line 801 more than 200 objects");
    preview(
        browser,
        "default",
        &format!("{}\n", "#".repeat(1000)).repeat(2100),
    );
    browser.see("the text is too large: at most 2097152 bytes");

    let one = config_maps(1);
    assert_eq!(post(browser, "?dryrun=All", &one)["code"], 400);
    let as_text = request("", &one, &format!("headers: {{ {AUTHORIZATION} }}"));
    assert_eq!(
        browser.evaluate(&format!("{as_text}.then((answer) => answer.status)")),
        415
    );
    assert_missing(node, "default", "configmap/map-1");

    let slow = request("?dryRun=All", &config_maps(200), "");
    let answers = browser.evaluate(&format!(
        "Promise.all([1, 2, 3, 4, 5, 6].map(async () => (await (await {slow}).json()).message ?? 'done'))"
    ));
    let answers = answers.to_string();
    assert!(
        answers.contains("busy with other manifests") && answers.contains("done"),
        "{answers}"
    );
}

fn an_apply_outlives_its_client(browser: &Browser, node: &TestNode) {
    let applying = request(
        "?namespace=many",
        &config_maps(200),
        "signal: leaving.signal",
    );
    let ending = browser.evaluate(&format!(
        "(async () => {{ const leaving = new AbortController(); \
           const ending = {applying}.then(() => 'answered', (error) => error.name); \
           const first = () => fetch('/api/v1/namespaces/many/configmaps/map-1', {{ headers: {{ {AUTHORIZATION} }} }}); \
           while (!(await first()).ok); \
           leaving.abort(); return ending; }})()"
    ));
    browser.open("about:blank");

    assert_eq!(ending, "AbortError");
    node.wait_for("many", "configmap/map-200", "{.metadata.name}", "map-200");
}

fn nobody_gets_further_rights(browser: &Browser, node: &TestNode) {
    node.apply(&secret("first-word"));
    node.kubectl(&["create", "namespace", "family"]).must();
    let sign_in = |options: &[&str]| {
        browser.open(&link(node, options));
        browser.see("Workloads");
    };
    let refuses = |namespace: &str, text: &str, words: &str| {
        for dry_run in ["&dryRun=All", ""] {
            let answer = post(browser, &format!("?namespace={namespace}{dry_run}"), text);
            let entry = &answer["entries"][0];
            assert_eq!(entry["outcome"], "Failed", "{answer}");
            let message = entry["problems"][0]["message"].as_str().unwrap();
            assert!(message.contains(words), "{answer}");
        }
    };

    sign_in(&[]);
    refuses(
        "default",
        &config_map("mine"),
        "cannot create resource \"configmaps\"",
    );
    // A right guess gets the same answer as a wrong one.
    for guess in ["first-word", "other-word"] {
        refuses("default", &secret(guess), "cannot get resource \"secrets\"");
    }
    refuses(
        "absent",
        &config_map("mine"),
        "cannot create resource \"configmaps\"",
    );

    // This user may edit one namespace, and create ServiceAccounts in any.
    node.kubectl(&["create", "serviceaccount", "writer"]).must();
    for command in [
        "-n=family create rolebinding writer --clusterrole=edit --serviceaccount=default:writer",
        "create clusterrole mine --verb=get,create --resource=serviceaccounts",
        "create clusterrolebinding mine --clusterrole=mine --serviceaccount=default:writer",
    ] {
        node.kubectl(&command.split(' ').collect::<Vec<_>>()).must();
    }
    let token = node.kubectl(&["create", "token", "writer"]).must().stdout;
    browser.evaluate(&format!(
        "sessionStorage['coracle.token'] = {}",
        json!(token.trim())
    ));

    let answer = post(browser, "?namespace=family", &config_map("mine"));
    assert_eq!(answer["entries"][0]["outcome"], "Created", "{answer}");
    refuses(
        "default",
        &config_map("mine"),
        "cannot get resource \"configmaps\"",
    );
    let account = config_map("mine").replace("ConfigMap", "ServiceAccount");
    refuses(
        "absent",
        &account,
        "cannot create the missing namespace absent",
    );

    assert_missing(node, "default", "configmap/mine");
    assert_missing(node, "", "namespace/absent");
    assert_eq!(
        node.value("default", "secret/login", "{.data.password}"),
        "Zmlyc3Qtd29yZA=="
    );
}
