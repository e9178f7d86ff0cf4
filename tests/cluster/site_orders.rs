//! The leader renames and replaces a hub's sites.

use crate::common::{eventually, seen};
use crate::ordering::Servers;
use serde_json::json;

tests![a_site_is_renamed_and_replaced_without_its_client_and_its_leader];

/// It may change sites, but not approve them.
const CLERK: &str = r"
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: clerk}
rules:
- {apiGroups: [coracle.dev], resources: [sites], verbs: [get, list, create, patch, delete]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: clerk}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: clerk}
subjects: [{kind: User, name: clerk}]
";
const LONG_NAME: &str = "bakery-at-the-northern-harbour-of-the-old-town";

fn key(letter: char) -> String {
    format!("{}a", letter.to_string().repeat(51))
}

/// A finalizer holds the operation that deletes an approved one.
fn add_site(servers: &Servers, name: &str, letter: char, approval: &str) {
    let mut site = json!({"apiVersion": "coracle.dev/v1", "kind": "Site",
        "metadata": {"name": name}, "spec": {"key": key(letter), "approval": approval}});
    if approval == "Approved" {
        site["metadata"]["labels"] = json!({"street": name});
        site["metadata"]["finalizers"] = json!(["example.org/hold"]);
    }
    let create = ["create", "-f", "-"];
    let node = servers.node();
    assert!(eventually(|| seen(
        node.kubectl_input(&create, &site.to_string())
    )
    .ok));
}

fn await_deletion(servers: &Servers, name: &str) {
    let object = format!("site/{name}");
    let node = servers.node();
    let since = || node.value("default", &object, "{.metadata.deletionTimestamp}");
    assert!(eventually(|| !seen(since()).is_empty()));
}

fn finish_under_another_leader(servers: &mut Servers, title: &str, held: &str) {
    servers.kill_leader_during(title);
    let release =
        format!(r#"patch site {held} --type=merge -p {{"metadata":{{"finalizers":null}}}}"#);
    servers.call(&release).must();
    servers.await_end(title, "done");
}

/// The key, the approval and the label. It is empty if there is no such site.
fn describe(servers: &Servers, name: &str) -> String {
    let path = "{.spec.key},{.spec.approval},{.metadata.labels.street}";
    let line = format!("get site {name} --ignore-not-found -o jsonpath={path}");
    servers.call(&line).must().stdout
}

#[track_caller]
fn assert_replaced(servers: &Servers, name: &str, old: char, new: char) {
    let revoked = format!("{name}-old-{:.8}", key(old));
    let waiting = format!("{name}-{:.6}", key(new));
    let expected = [
        format!("{},Approved,{name}", key(new)),
        format!("{},Revoked,{name}", key(old)),
        String::new(),
    ];
    let found = [name, &revoked, &waiting].map(|name| describe(servers, name));
    assert_eq!(found, expected);
}

fn a_site_is_renamed_and_replaced_without_its_client_and_its_leader() {
    let mut servers = Servers::start(&["--hub"]);
    a_command_replaces(&mut servers);
    a_phone_replaces_and_renames(&mut servers);
}

fn a_command_replaces(servers: &mut Servers) {
    const TITLE: &str = "replacement of site shop";
    add_site(servers, "shop", 'b', "Approved");
    add_site(servers, "shop-cccccc", 'c', "Pending");
    servers.call("alerts silence site/shop --for 1h").must();
    let replace = "site approve shop-cccccc --replace shop";

    servers.node().apply(CLERK);
    for line in [replace, "site approve shop-cccccc --rename van"] {
        let refused = servers.call(&format!("{line} --as=clerk"));
        refused.must_fail_with("cannot approve sites");
    }

    let client = servers.spawn(replace);
    await_deletion(servers, "shop");
    drop(client);
    let other = servers.call("site approve shop-cccccc --rename van");
    other.must_fail_with("has not ended");

    // It has begun, so this changes nothing.
    let operation = servers.operation(TITLE);
    let id = operation["id"].as_str().unwrap();
    let canceller = servers.spawn(&format!("operation cancel {id}"));
    assert!(eventually(
        || servers.operation(TITLE)["state"] == "cancelling"
    ));
    drop(canceller);

    finish_under_another_leader(servers, TITLE, "shop");
    assert_replaced(servers, "shop", 'b', 'c');
    assert_eq!(servers.call("alerts silences").must().stdout, "");
}

fn a_phone_replaces_and_renames(servers: &mut Servers) {
    let waiting = format!("{LONG_NAME}-eeeeee");
    add_site(servers, LONG_NAME, 'd', "Approved");
    add_site(servers, &waiting, 'e', "Pending");
    add_site(servers, "raspberrypi", 'f', "Pending");

    let browser = servers.open_console();
    browser.press("Sites");
    browser.press("raspberrypi");
    browser.press("Rename");
    browser.see("New name");
    browser.enter("van");
    browser.press("Next");
    browser.see("is approved as van");
    browser.press("Rename");
    browser.see("site van approved");
    assert_eq!(describe(servers, "van"), format!("{},Approved,", key('f')));
    assert_eq!(describe(servers, "raspberrypi"), "");

    // The name is cut, and its end is in view.
    let open_by_its_end = "(() => {
        const end = [...document.querySelectorAll('.rows .end')].find((one) => one.innerText === '-eeeeee');
        const start = end?.previousSibling;
        const fits = end && start.scrollWidth > start.clientWidth && end.getBoundingClientRect().right <= end.parentNode.getBoundingClientRect().right + 1;
        if (fits) end.click();
        return fits;
    })()";
    assert!(eventually(
        || seen(browser.evaluate(open_by_its_end)) == true
    ));
    browser.see("press Replace");
    let fits = browser.evaluate("document.documentElement.scrollWidth <= innerWidth");
    assert_eq!(fits, true);

    browser.press("Replace");
    browser.press("Next");
    browser.see(&format!("with the key {}, is revoked", key('d')));
    browser.press("Replace");
    browser.see("is under way");
    await_deletion(servers, LONG_NAME);
    browser.assert_without_exceptions();
    drop(browser);

    finish_under_another_leader(servers, "replacement of site bakery", LONG_NAME);
    assert_replaced(servers, LONG_NAME, 'd', 'e');
}
