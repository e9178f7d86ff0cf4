//! A kill for memory on the page of its application. It shares the hub and the site of `sites.rs`.

use super::applications::link;
use super::input::PHONE;
use super::{Browser, MARKUP};
use crate::busybox;
use crate::common::{TestNode, eventually, seen};
use serde_json::{Value, json};

const HAS_FETCHED_HISTORY: &str = "performance.getEntriesByType('resource').some(({ name }) => name.includes('/coracle/history'))";

/// The site has the image of busybox.
pub fn a_kill_shows_at_the_site_and_through_the_hub(
    browser: &Browser,
    hub: &TestNode,
    site: &TestNode,
) {
    exceed_a_memory_limit(site);
    the_report_to_the_hub_has_no_last_lines(hub);
    browser.resize(PHONE.0, PHONE.1);

    browser.sign_in(&link(site, &[]));
    the_application_shows_the_kill(browser);

    browser.sign_in(&link(hub, &["--admin"]));
    browser.press("Sites");
    browser.press("shop");
    browser.see("Fingerprint");
    assert_eq!(browser.evaluate(HAS_FETCHED_HISTORY), false);

    browser.press("Open this site");
    browser.see("You see site shop");
    the_application_shows_the_kill(browser);
    assert_eq!(browser.evaluate(HAS_FETCHED_HISTORY), true);
}

/// Waits until the record has the kill, because an open page asks only once a minute.
fn exceed_a_memory_limit(node: &TestNode) {
    let script = format!("echo '{MARKUP} last words'; exec tail -c 200000000 /dev/zero");
    let container = json!({"name": "main", "image": busybox::IMAGE, "command": ["sh", "-c", script],
        "resources": {"limits": {"memory": "16Mi"}}});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "greedy"},
        "spec": {"restartPolicy": "Never", "containers": [container]}});
    node.apply(&pod.to_string());

    let path = "/coracle/history?period=86400&namespace=default&workload=Pod/greedy";
    let is_recorded = || {
        let answer = seen(node.kubectl(&["get", "--raw", path]).stdout);
        let history: Value = serde_json::from_str(&answer).unwrap_or_default();
        answer.contains("OOMKilled") && history["workloads"][0]["points"][0].is_object()
    };
    assert!(eventually(is_recorded));
}

fn the_report_to_the_hub_has_no_last_lines(hub: &TestNode) {
    let site = || seen(hub.kubectl(&["get", "site", "shop", "-o=json"]).stdout);
    assert!(eventually(|| site().contains("greedy")));
    assert!(!site().contains("last words"));
}

fn the_application_shows_the_kill(browser: &Browser) {
    browser.go("application/default");
    let chart = "[...document.querySelectorAll('.workload')].find((one) => one.innerText.startsWith('greedy'))?.querySelector('.chart')";
    browser.expect(&format!("{chart}?.innerText.startsWith('Memory')"));
    for part in ["path.peak", "path.limit", ".mark .icon.exit"] {
        browser.expect(&format!("{chart}.querySelector('{part}')"));
    }
    for text in ["limit 16 MiB", "1 abnormal exit", "no record"] {
        browser.expect(&format!("{chart}.innerText.includes('{text}')"));
    }

    browser
        .evaluate("document.querySelectorAll('.timeline summary').forEach((fold) => fold.click())");
    browser.see(&format!("{MARKUP} last words"));
    browser.expect("!document.querySelector('body img')");
    browser.expect(&format!(
        "document.documentElement.scrollWidth <= {}",
        PHONE.0
    ));
}
