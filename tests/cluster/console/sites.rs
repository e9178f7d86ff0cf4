//! The pages of a hub, with one real site that has no webhook.

use super::history::a_kill_shows_at_the_site_and_through_the_hub;
use super::{Browser, MARKUP};
use crate::common::host::require_programs;
use crate::common::{coracle, eventually, run, seen};
use crate::lab::Lab;
use serde_json::{Value, json};

/// More than a list draws at once.
const OTHER_SITES: usize = 100;

pub fn a_hub_shows_approves_and_revokes_sites() {
    require_programs(&["chromium"]);
    let mut lab = Lab::cluster_with(&["--hub"], 1, 0);
    let site = start_site(&mut lab);
    let phone = lab.add_node();
    let browser = Browser::start(&lab.network_namespace(phone));
    let hub = &lab.nodes[0];
    add_revoked_sites(&lab);

    browser.resize(390, 844);
    browser.open(hub.coracle(&["console", "--admin"]).must().stdout.trim());
    browser.press("Sites");
    browser.press("shop");
    browser.press("Approve");
    browser.see("Approve shop?");
    browser.press("Approve");
    browser.see("Ingress till leads to");
    assert_eq!(
        browser.evaluate("document.documentElement.scrollWidth <= innerWidth"),
        true
    );

    let listed = hub.coracle(&["site", "ls", "--no-headers"]).must().stdout;
    assert_eq!(
        listed.split_whitespace().take(2).collect::<Vec<_>>(),
        ["shop", "Unwell"]
    );
    let shown = hub.coracle(&["site", "show", "shop"]).must().stdout;
    assert!(
        shown.contains("> IngressBackendMissing (act): \"Ingress till"),
        "{shown}"
    );
    assert!(eventually(
        || seen(hub.coracle(&["status"]).stdout).contains("shop reports IngressBackendMissing")
    ));

    lab.nodes[site]
        .coracle(&["alerts", "silence", "ingress/till", "--for=1h"])
        .must();
    browser.see("IngressBackendMissing · silenced");

    an_administrator_pauses_and_resumes(&browser, &lab);
    the_pages_open_for_a_site(&browser, &lab, site);
    a_site_viewer_lands_on_the_sites(&browser, &lab);
    a_viewer_sorts_and_searches(&browser, &lab);
    a_kill_shows_at_the_site_and_through_the_hub(&browser, hub, &lab.nodes[site]);

    browser.open(hub.coracle(&["console", "--admin"]).must().stdout.trim());
    browser.press("Sites");
    browser.press("shop");
    browser.press("Revoke");
    browser.see("Revoke shop?");
    browser.press("Revoke");
    hub.wait_for("default", "site/shop", "{.spec.approval}", "Revoked");

    // The site is no hub.
    browser.open(
        lab.nodes[site]
            .coracle(&["console", "--admin"])
            .must()
            .stdout
            .trim(),
    );
    browser.see("Workloads");
    assert!(!browser.text().contains("Sites"), "{}", browser.text());
    browser.assert_without_exceptions();
}

/// Starts a cluster with one problem, and waits until it has enrolled. Returns its node's number.
fn start_site(lab: &mut Lab) -> usize {
    let create = || lab.nodes[0].coracle(&["site", "token", "create"]);
    assert!(eventually(|| seen(create()).ok));
    let options = vec![
        format!("--hub-address={}", lab.address(0)),
        format!("--hub-token={}", create().must().stdout.trim()),
        "--site-name=shop".to_owned(),
        "--hub-access=view".to_owned(),
    ];

    let number = lab.add_node();
    let site = &mut lab.nodes[number];
    site.options = options;
    site.up();
    site.kubectl(&["create", "ingress", "till", "--rule=/=missing:80"])
        .must();

    lab.nodes[0].wait_for("default", "site/shop", "{.spec.approval}", "Pending");
    number
}

/// The report of the first has markup, which the hub would not have stored.
fn add_revoked_sites(lab: &Lab) {
    let site = |number: usize| {
        let key = format!("{number:051b}0")
            .replace('0', "a")
            .replace('1', "b");
        json!({"apiVersion": "coracle.dev/v1", "kind": "Site", "spec": {"key": key, "approval": "Revoked"},
            "metadata": {"name": format!("old-{number}"), "labels": {"street": format!("s{number}x")}}})
    };
    let items: Vec<_> = (0..OTHER_SITES).map(site).collect();
    let list = json!({"apiVersion": "v1", "kind": "List", "items": items});
    let hub = &lab.nodes[0];
    hub.kubectl_input(&["create", "-f", "-"], &list.to_string())
        .must();

    let patch = json!({"status": {"report": {"problems": [{"code": MARKUP, "title": MARKUP}]}}})
        .to_string();
    hub.kubectl(&[
        "patch",
        "site/old-0",
        "--subresource=status",
        "--type=merge",
        "-p",
        &patch,
    ])
    .must();
}

fn an_administrator_pauses_and_resumes(browser: &Browser, lab: &Lab) {
    let is_paused = || {
        let status = lab.nodes[0].coracle(&["site", "rollout", "status"]).must();
        status.stdout.contains("paused")
    };

    browser.press("Sites");
    browser.press("Pause rollouts");
    browser.see("Rollouts are paused");
    assert!(is_paused());

    browser.press("Resume rollouts");
    browser.see("Resume the rollouts?");
    browser.press("Resume rollouts");
    browser.see("Pause rollouts");
    assert!(!is_paused());
}

/// The site allows only `view`, also to the hub's administrator.
fn the_pages_open_for_a_site(browser: &Browser, lab: &Lab, site: usize) {
    let directory = tempfile::tempdir().unwrap();
    let archive = directory.path().join("busybox.tar");
    crate::busybox::write_archive(&archive);
    let node = &lab.nodes[site];
    node.coracle(&["image", "import", archive.to_str().unwrap()])
        .must();
    let script = format!("echo '{MARKUP}'; exec sleep 9999");
    node.kubectl(&[
        "create",
        "deployment",
        "cash",
        "--image",
        crate::busybox::IMAGE,
        "--",
        "sh",
        "-c",
        &script,
    ])
    .must();

    browser.press("Sites");
    browser.press("shop");
    browser.press("Open this site");
    browser.see("You see site shop");
    browser.press("default");
    browser.see("1 of 1 ready");
    assert!(!browser.text().contains("Restart"), "{}", browser.text());
    browser.press("Logs");
    browser.see(&format!("cash | {MARKUP}"));
    assert_eq!(
        browser.evaluate("document.querySelectorAll('body img').length"),
        0
    );

    browser.press("Overview");
    lab.plug(site, false);
    browser.see("No connection to site shop");
    browser.see("The state is unknown");
    lab.plug(site, true);
    browser.see("1 node, ");
    assert!(eventually(
        || !seen(browser.text()).contains("No connection")
    ));

    // A site could link to an object with such names.
    browser.evaluate("location.hash = '#/object/../../../../x'");
    browser.see("This is not the name of an object");
    browser.press("Back to the hub");
    browser.see("Fingerprint");
}

fn a_site_viewer_lands_on_the_sites(browser: &Browser, lab: &Lab) {
    let hub = &lab.nodes[0];
    let kubectl = |line: &str| {
        hub.kubectl(&line.split(' ').collect::<Vec<_>>())
            .must()
            .stdout
    };
    kubectl(
        "create clusterrolebinding support --clusterrole=coracle:site-viewer --serviceaccount=default:default",
    );
    let mut config: Value = serde_json::from_str(&kubectl("config view --raw -o json")).unwrap();
    config["users"][0]["user"] = json!({"token": kubectl("create token default").trim()});
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, config.to_string()).unwrap();

    let link = run(coracle().arg("console").env("KUBECONFIG", file.path())).must();
    browser.open(link.stdout.trim());
    browser.see(&format!("Revoked {OTHER_SITES}"));
    assert!(!browser.text().contains("Pause rollouts"));

    browser.press("shop");
    let has_causes = "Boolean(document.querySelector('blockquote q + p'))";
    assert!(eventually(|| seen(browser.evaluate(has_causes)) == true));
    assert_eq!(browser.text().matches("Ingress till leads to").count(), 1);
}

fn a_viewer_sorts_and_searches(browser: &Browser, lab: &Lab) {
    let first_names_are = |want: &str| {
        let names = "[...document.querySelectorAll('td .title')].slice(0, 2).map((name) => name.innerText).join()";
        eventually(|| seen(browser.evaluate(names)) == want)
    };

    browser.resize(1280, 720);
    browser.open(lab.nodes[0].coracle(&["console"]).must().stdout.trim());
    browser.press("Sites");
    assert!(first_names_are("shop,old-0"));
    browser.press(&format!("Revoked {OTHER_SITES}"));
    assert!(first_names_are("old-0,old-1"));
    browser.evaluate("document.querySelector('input[type=search]').focus()");
    browser.enter("street=s0x");
    assert!(first_names_are("old-0"));

    browser.press("old-0");
    browser.see(MARKUP);
    assert_eq!(
        browser.evaluate("document.querySelectorAll('body img').length"),
        0
    );

    browser.press("Sites");
    browser.press("shop");
    browser.see("Fingerprint");
    browser.see("now");
    assert!(!browser.text().contains("Revoke"), "{}", browser.text());
}
