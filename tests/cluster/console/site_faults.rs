//! A site of three servers through its hub's console: a bad release, a dead server, and then no quorum.

use super::Browser;
use super::applications::link;
use super::input::{DESK, PHONE};
use crate::busybox;
use crate::common::fleet::{Fleet, Quality, SitePlan, retry};
use crate::common::host::require_programs;
use crate::common::wait_for_output;
use serde_json::json;

pub fn a_site_loses_a_server_and_then_its_quorum() {
    require_programs(&["chromium"]);
    let mut fleet = Fleet::start(1, &[]);
    fleet.add_site(
        "shop",
        SitePlan {
            servers: 3,
            ..SitePlan::USUAL
        },
    );
    fleet.await_state(&fleet.sites, "Pending");
    fleet.hub("site approve shop").must();
    fleet.await_release(&fleet.sites, 1);
    fleet.await_listed(&fleet.sites, |item| &item["report"]["readyNodes"], 3);
    fleet.publish(Quality::Crashing);

    let desk = fleet.lab.add_node();
    let browser = &Browser::start(&fleet.lab.network_namespace(desk));
    let [admin, viewer] = [&["--admin"][..], &[]].map(|options| link(&fleet.lab.nodes[0], options));
    browser.at_both_sizes(|| a_viewer_is_not_led_into_the_site(browser, &viewer));

    fleet.await_rollout("Stopped");
    browser.sign_in(&admin);
    browser.at_both_sizes(|| resuming_leaves_a_release_stopped(browser, &fleet));
    large_text_keeps_the_tabs_apart(browser);

    let boards = fleet.sites[0].boards.clone();
    let names: Vec<String> = boards
        .iter()
        .map(|board| fleet.lab.nodes[*board].name.clone())
        .collect();
    run_a_pod_on(&fleet, &names[1]);
    browser.press("shop");
    browser.press("Open this site");
    browser.see("You see site shop");

    fleet.lab.nodes[boards[1]].kill_hard();
    an_upload_passes_a_dead_node(browser, &fleet, &names[2]);
    a_dead_node_is_drained(browser, &fleet, &names[1]);

    browser.resize(PHONE.0, PHONE.1);
    browser.go(&format!("object/-/v1/nodes/-/{}", names[0]));
    browser.see("Take no new pods");
    fleet.lab.nodes[boards[2]].kill_hard();
    browser.press("Take no new pods");
    browser.expect("document.querySelector('#notices .bad')");
    let notice = browser.evaluate("document.querySelector('#notices .bad').innerText");
    browser.at_both_sizes(|| the_lost_quorum_shows(browser, &names[2]));

    // Only a write that had no effect may be called a failure.
    fleet.lab.nodes[boards[2]].up_unready();
    browser.expect("!document.querySelector('.alarm')");
    let cordon = format!("get node {} -o jsonpath={{.spec.unschedulable}}", names[0]);
    let is_cordoned = retry(|| fleet.at(&fleet.sites[0], &cordon)).stdout == "true";
    assert!(
        !is_cordoned || notice.to_string().contains("may or may not"),
        "{notice}"
    );

    browser.go("");
    browser.see("3 nodes, ");
    fleet.lab.plug(fleet.sites[0].nat.router, false);
    browser.at_both_sizes(|| {
        browser.see("No connection to site shop");
        browser.see("The state is unknown");
    });
    browser.assert_without_exceptions();
}

fn a_viewer_is_not_led_into_the_site(browser: &Browser, viewer: &str) {
    browser.sign_in(viewer);
    browser.press("Sites");
    browser.press("shop");
    browser.see("Fingerprint");
    browser.assert_lacks("Open this site");

    browser.evaluate("location.href = '/console/?site=shop#/pods'");
    browser.see("Your role on the hub and the site’s “--hub-access” decide");
}

fn resuming_leaves_a_release_stopped(browser: &Browser, fleet: &Fleet) {
    browser.press("Sites");
    browser.press("Pause rollouts");
    browser.see("Rollouts are paused");
    browser.press("Resume rollouts");
    browser
        .expect("document.querySelector('dialog').innerText.includes('release 2 stays stopped')");
    browser.press("Resume rollouts");

    browser.see("Pause rollouts");
    browser.assert_lacks("Rollouts go on");
    fleet.await_rollout("Stopped");
}

fn large_text_keeps_the_tabs_apart(browser: &Browser) {
    browser.resize(PHONE.0, PHONE.1);
    browser.evaluate("document.documentElement.style.fontSize = '200%'");
    browser.expect(
        "(() => { const boxes = [...document.querySelectorAll('nav a span')].map((tab) => tab.getBoundingClientRect()); \
           return boxes.length === 7 && boxes.every((box, at) => box.right <= (boxes[at + 1]?.left ?? innerWidth) + 0.5); })()",
    );
    browser.evaluate("document.documentElement.style.fontSize = ''");
}

fn run_a_pod_on(fleet: &Fleet, node: &str) {
    let preference = json!({"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]});
    let affinity = json!({"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 100, "preference": preference}]}});
    let labels = json!({"app": "web"});
    let deployment = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"},
        "spec": {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels},
            "spec": {"affinity": affinity, "containers": [{"name": "main", "image": "coracle.local/hello"}]}}}});
    let file = fleet.path("web.json");
    std::fs::write(&file, deployment.to_string()).unwrap();

    let site = &fleet.sites[0];
    fleet
        .at(site, &format!("apply -f {}", file.display()))
        .must();
    wait_for_output(
        || fleet.at(site, "get pods -l app=web -o wide"),
        &["Running", node],
    );
}

fn an_upload_passes_a_dead_node(browser: &Browser, fleet: &Fleet, last_node: &str) {
    let archive = fleet.path("busybox.tar");
    busybox::write_archive(&archive);
    let site = &fleet.sites[0];
    // The dead server may have been the leader.
    retry(|| fleet.at(site, "annotate namespace default elected=yes --overwrite"));

    browser.at_both_sizes(|| {
        browser.press("More");
        browser.press("Images");
        browser.see("coracle.local/hello");
        browser.upload(&archive);
        browser.see("The image is on");
    });
    wait_for_output(
        || fleet.at(site, &format!("image ls --node {last_node}")),
        &["test.local/busybox"],
    );
}

/// A dead node never confirms that its pods have stopped.
fn a_dead_node_is_drained(browser: &Browser, fleet: &Fleet, node: &str) {
    browser.resize(PHONE.0, PHONE.1);
    browser.go("nodes");
    browser.see_mark(node, "bad");
    browser.go(&format!("object/-/v1/nodes/-/{node}"));
    browser.press("Empty for maintenance");
    browser.see(&format!("web moves away from {node}"));
    browser.press("Empty it");
    browser.see("It is safe to switch off");

    browser.resize(DESK.0, DESK.1);
    browser.see("It is safe to switch off");
    let elsewhere = format!("get pods -l app=web --field-selector spec.nodeName!={node}");
    wait_for_output(|| fleet.at(&fleet.sites[0], &elsewhere), &["Running"]);
    browser.press("End maintenance");
    browser.see("Take no new pods");
}

fn the_lost_quorum_shows(browser: &Browser, dead: &str) {
    browser.go("");
    browser.see("Too few servers are reachable");
    browser.see("The cluster cannot store changes");

    browser.go("nodes");
    browser.see_mark(dead, "bad");
    browser.see("votes");
    browser.assert_lacks("leads");
    browser.expect("!document.querySelector('main .icon.good')");
}
