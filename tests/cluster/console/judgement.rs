//! Causes and marks come from the server, for an administrator and for a user of one namespace, at both sizes.

use super::Browser;
use super::applications::link;
use crate::backups::{NOTES, RESTIC, write_restic_image};
use crate::common::host::require_programs;
use crate::common::{TestNode, run, wait_for_output};
use crate::lab::Lab;
use crate::services::clients::import_busybox;
use serde_json::Value;
use std::path::Path;

/// `family` is well, and needs a Secret that the role `view` cannot read. In `broken`, no first container fails.
const OBJECTS: &str = r#"
---
{apiVersion: v1, kind: Namespace, metadata: {name: family}}
---
{apiVersion: v1, kind: Namespace, metadata: {name: broken}}
---
{apiVersion: v1, kind: Secret, metadata: {name: login, namespace: family}, stringData: {word: sesame}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: photos, namespace: family}
spec:
  selector: {matchLabels: {app: photos}}
  template:
    metadata: {labels: {app: photos}}
    spec: {containers: [{name: main, image: coracle.local/hello, envFrom: [{secretRef: {name: login}}]}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: pair, namespace: broken}
spec:
  selector: {matchLabels: {app: pair}}
  strategy: {type: Recreate}
  template:
    metadata: {labels: {app: pair}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
      - {name: main, image: "test.local/busybox:1", command: [sh, -c, "echo first line; seq 600; exec sleep 9999"]}
      - {name: side, image: "test.local/busybox:1", command: [sh, -c, "echo side fails in $(cat /proc/sys/kernel/random/uuid); exit 1"]}
---
apiVersion: v1
kind: Pod
metadata: {name: late, namespace: broken}
spec:
  initContainers: [{name: setup, image: "test.local/busybox:1", command: [sh, -c, "echo setup fails; exit 1"]}]
  containers: [{name: main, image: coracle.local/hello}]
---
apiVersion: batch/v1
kind: Job
metadata: {name: tidy, namespace: broken}
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      containers: [{name: main, image: "test.local/busybox:1", command: [sh, -c, "echo tidy fails; exit 2"]}]
"#;

/// Its service ends on the signal of Stop, with the exit code 143.
const FLOWS: &str = r#"
name: flows
services:
  my_worker: {image: "test.local/busybox:1", init: true, command: [sh, -c, "httpd -p 1880; exec httpd -f -p 8123"], ports: ["1880:1880", "8123:8123"]}
"#;

pub fn the_pages_show_the_servers_judgement() {
    require_programs(&["chromium"]);
    let mut lab = Lab::cluster(1, 0);
    let desk = lab.add_node();
    let (browser, node) = (&Browser::start(&lab.network_namespace(desk)), &lab.nodes[0]);
    let files = tempfile::tempdir().unwrap();
    import_busybox(&lab, &[0]);
    node.apply(OBJECTS);
    node.wait_for("broken", "deployment/pair", "{.status.replicas}", "1");
    coracle(node, "-n broken rollout restart deployment/pair").must();
    let project = files.path().join("compose.yaml");
    std::fs::write(&project, FLOWS).unwrap();
    coracle(node, &format!("compose -f {} up -d", project.display())).must();
    fail_a_backup(node, files.path());

    let admin = link(node, &["--admin"]);
    browser.at_both_sizes(|| {
        browser.sign_in(&admin);
        log_opens_the_failing_container(browser);
        a_failed_request_costs_no_button(browser, node);
        a_claim_shows_its_failed_backup(browser);
        an_application_has_its_names_and_ports(browser);
    });

    coracle(node, "compose -p flows stop").must();
    coracle(
        node,
        "-n flows create cronjob night --image=none --schedule=@yearly",
    )
    .must();
    browser.at_both_sizes(|| a_stopped_service_has_not_failed(browser));

    browser.at_both_sizes(|| a_user_of_one_namespace_gets_its_status(browser, node));
    the_status_of_a_namespace_needs_the_right_to_it(node);

    super::controls::check(browser, &mut lab, desk, files.path());
}

fn coracle(node: &TestNode, line: &str) -> crate::common::CommandResult {
    node.coracle(&line.split(' ').collect::<Vec<_>>())
}

/// The stick is removed after the first backup.
fn fail_a_backup(node: &TestNode, files: &Path) {
    let [image, stick, password] =
        ["restic.tar", "stick", "password"].map(|name| files.join(name).display().to_string());
    write_restic_image(&image);
    coracle(node, &format!("image import {image}")).must();
    node.apply(NOTES);
    wait_for_output(|| coracle(node, "exec notes-0 -- cat /v/db"), &["fresh"]);

    std::fs::create_dir(&stick).unwrap();
    std::fs::write(&password, "sesame").unwrap();
    let options =
        format!("--repository {stick} --password-file {password} --image {RESTIC} --same-disk");
    coracle(node, &format!("volume backup notes {options}")).must();

    std::fs::rename(&stick, files.join("removed")).unwrap();
    coracle(node, "volume backup notes").must_fail_with("there is no directory");
}

/// Presses a button of one problem on the overview. A wide window has it in a closed line.
fn press_in_problem(browser: &Browser, title: &str, label: &str) {
    browser.go("");
    browser.expect(&format!(
        "(() => {{ const problem = [...document.querySelectorAll('.problem')].find((one) => one.textContent.includes('{title}')); \
           problem.open = true; \
           const found = [...problem.querySelectorAll('a, button')].find((one) => one.innerText === '{label}'); \
           found.click(); return true; }})()"
    ));
}

fn log_opens_the_failing_container(browser: &Browser) {
    press_in_problem(browser, "late", "Log of setup");
    browser.see("setup fails");

    press_in_problem(browser, "backoffLimit", "Log");
    browser.see("tidy fails");

    press_in_problem(browser, "pair", "Log of side");
    browser.see("side fails");
    browser.see("Before the last restart");

    browser.go("object/batch/v1/jobs/broken/tidy");
    browser.see_mark("tidy-", "bad");
    browser.press("tidy-");
    browser.see("exited with code 2");
}

fn a_failed_request_costs_no_button(browser: &Browser, node: &TestNode) {
    browser.evaluate(
        "(() => { const real = fetch; window.fetch = (path, options) => { \
           if (!path.includes('/replicasets')) return real(path, options); \
           window.fetch = real; return Promise.reject(new TypeError('Failed to fetch')); }; })()",
    );
    browser.go("");
    browser.expect("document.querySelector('main').textContent.includes('Log of side')");

    // Any change of a pod makes the page look again.
    let change = format!(
        "-n broken annotate pod late --overwrite width={}",
        browser.evaluate("innerWidth")
    );
    coracle(node, &change).must();
    browser.expect("document.querySelector('main').textContent.includes('Undo last change')");
}

fn a_claim_shows_its_failed_backup(browser: &Browser) {
    browser.go("storage");
    browser.see_mark("notes", "bad");
    browser.press("notes");
    browser.see("The last backup of claim notes has failed");
    browser.see("Its pod could not start");
    browser.expect("document.querySelector('.problem').textContent.includes('/stick')");
    browser.assert_lacks("activeDeadlineSeconds");

    browser.press("Delete");
    browser.see("Its data is deleted too");
    browser.press("Cancel");
}

fn an_application_has_its_names_and_ports(browser: &Browser) {
    // The choice of a namespace is shared with other lists.
    browser.evaluate("sessionStorage['coracle.namespace.'] = 'flows'");
    browser.go("applications");
    browser.see("my_worker");
    browser.expect("document.querySelector('main select').value === 'flows'");
    browser.evaluate("sessionStorage.removeItem('coracle.namespace.')");

    browser.press("flows");
    browser.see_mark("my_worker", "good");
    browser.see(":1880");
    browser.see(":8123");

    browser.go("application/broken");
    browser.see_mark("late", "bad");

    browser.go("application/nowhere");
    browser.see("There is nothing here");
    browser.expect("!document.querySelector('h1 .icon')");
}

fn a_stopped_service_has_not_failed(browser: &Browser) {
    browser.go("application/flows");
    browser.see("night");
    browser.see_mark("flows", "off");

    browser.press("my_worker");
    browser.see("It was stopped");
    browser.assert_lacks("Error");
    browser.press("my-worker-");
    browser.see("Containers");
    browser.see("It was stopped");
    browser.expect("!document.querySelector('.problem')");
}

fn a_user_of_one_namespace_gets_its_status(browser: &Browser, node: &TestNode) {
    browser.sign_in(&link(node, &["-n=family"]));
    browser.see_mark("photos", "good");
    browser.press("Overview");
    browser.see("Namespace family is well");
    browser.see("1 pod runs in family");
    browser.see("backups, secrets");

    browser.sign_in(&link(node, &["-n=broken", "--admin"]));
    browser.press("Overview");
    browser.see("3 things need your attention");
    browser.assert_lacks("notes");
    press_in_problem(browser, "pair", "Log of side");
    browser.see("side fails");

    browser.go("images");
    browser.see("Only an administrator may see and add");
}

fn the_status_of_a_namespace_needs_the_right_to_it(node: &TestNode) {
    let ask = |account: &str, path: &str| {
        let user = format!("--as=system:serviceaccount:kube-system:{account}");
        let path = format!("--raw=/coracle/status{path}");
        run(node.kubectl_command().args(["get", &user, &path]))
    };
    for path in [
        "",
        "/namespaces/broken",
        "/namespaces/broken/pods/late",
        "/namespaces/nowhere",
    ] {
        ask("console-view-family", path).must_fail_with("Forbidden");
    }

    // Even a user who may read everything gets only that namespace.
    for account in ["console-view-family", "console-admin"] {
        let text = ask(account, "/namespaces/family").must().stdout;
        let status: Value = serde_json::from_str(&text).unwrap();
        assert_eq!(
            [&status["well"], &status["complete"]],
            [true, true],
            "{text}"
        );
        for other in ["broken", "notes", "flows", "sesame", &node.name] {
            assert!(!text.contains(other), "{other}: {text}");
        }
    }

    // The right to the Namespace alone lends no right to its pods.
    coracle(
        node,
        "-n broken create role peek --verb=get --resource=namespaces",
    )
    .must();
    coracle(node, "-n broken create rolebinding peek --role=peek --serviceaccount=kube-system:console-view-family").must();
    let peek = || ask("console-view-family", "/namespaces/broken");
    wait_for_output(peek, &["Cannot check pods", r#""complete":false"#]);
    assert!(!peek().stdout.contains("pair"));
}
