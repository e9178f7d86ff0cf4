//! Logs, terminals, uploads, signing in and the keyboard, at both sizes. It shares the cluster of `judgement.rs`.

use super::Browser;
use super::applications::{fill, link};
use super::input::PHONE;
use crate::common::{TestNode, eventually, seen};
use crate::lab::Lab;
use std::path::Path;

/// Whether the terminal leaves the German Mac's Option-7 to the text input, instead of sending an ESC.
const TYPES_OPTION_KEY: &str = "document.activeElement.dispatchEvent(new KeyboardEvent('keydown', { key: '|', altKey: true, cancelable: true, bubbles: true }))";

pub fn check(browser: &Browser, lab: &mut Lab, desk: usize, files: &Path) {
    let node = &lab.nodes[0];
    let as_a_mac = serde_json::json!({"userAgent": "Chromium", "platform": "MacIntel"});
    browser.call("Emulation.setUserAgentOverride", as_a_mac);

    let admin = link(node, &["--admin"]);
    browser.at_both_sizes(|| {
        browser.sign_in(&admin);
        the_keyboard_is_enough(browser, node);
        a_log_is_searched_and_saved_whole(browser);
        terminals_explain_and_type(browser);
        an_upload_of_another_file_is_refused_in_words(browser, files);
        a_viewer_cannot_save(browser, node);
        a_revoked_device_is_named(browser, node);
    });

    // `interruptions.rs` has the wide window.
    browser.resize(PHONE.0, PHONE.1);
    browser.sign_in(&admin);
    a_phone_notices_a_silence(browser, lab, desk);
    a_phones_log_resumes(browser, &mut lab.nodes[0]);
    browser.assert_without_exceptions();
}

fn the_keyboard_is_enough(browser: &Browser, node: &TestNode) {
    let object = format!("node/{}", node.name);
    browser.press_by_keys("Nodes");
    browser.expect("location.hash === '#/nodes' && document.activeElement.id === 'main'");
    browser.press_by_keys(&node.name);

    // A dialog takes the focus, and gives it back.
    browser.press_by_keys("Delete");
    browser.see("registers again");
    browser.expect("document.activeElement.innerText === 'Cancel'");
    browser.key("Escape");
    browser.expect(
        "!document.querySelector('dialog') && document.activeElement.innerText === 'Delete'",
    );

    browser.press_by_keys("Take no new pods");
    node.wait_for("default", &object, "{.spec.unschedulable}", "true");

    browser.press_by_keys("Overview");
    browser.see("it is cordoned");
    if browser.evaluate("innerWidth") != PHONE.0 {
        browser.press_by_keys(&format!("Node {} takes no", node.name));
    }
    browser.press_by_keys("Take new pods again");
    node.wait_for("default", &object, "{.spec.unschedulable}", "");
}

fn a_log_is_searched_and_saved_whole(browser: &Browser) {
    let downloads = tempfile::tempdir().unwrap();
    browser.download_to(downloads.path());
    browser.go("application/broken/log");
    browser.see("| 600");
    browser.assert_lacks("first line");
    fill(browser, "input[type=search]", "first line");
    browser.see("1 match in the whole log");

    // Each run has a line of its own.
    fill(browser, "input[type=search]", "side fails");
    browser.expect("document.querySelector('.lines').innerText.match(/side fails/g).length > 1");
    let shown = browser.text();
    browser.press("Download");
    let saved = || std::fs::read_to_string(downloads.path().join("broken.log")).unwrap_or_default();
    let runs = || shown.lines().filter(|line| line.contains("side fails in"));
    assert!(
        eventually(|| runs().all(|run| seen(saved()).contains(run))),
        "{shown}"
    );
}

fn terminals_explain_and_type(browser: &Browser) {
    browser.go("object/apps/v1/deployments/family/photos");
    browser.press("photos-");
    browser.press("Terminal");
    browser.see("the container has no shell");

    browser.go("object/-/v1/pods/default/notes-0/terminal");
    browser.see("/ #");
    browser.expect("document.activeElement.closest('.terminal')");
    assert_eq!(browser.evaluate(TYPES_OPTION_KEY), true);
}

fn an_upload_of_another_file_is_refused_in_words(browser: &Browser, files: &Path) {
    let file = files.join("photo.jpg");
    std::fs::write(&file, (1..=255).cycle().take(4096).collect::<Vec<u8>>()).unwrap();

    browser.go("images");
    browser.see("test.local/busybox:1");
    browser.upload(&file);
    browser.see("it is not a tar archive");
}

fn a_viewer_cannot_save(browser: &Browser, node: &TestNode) {
    browser.sign_in(&link(node, &[]));
    browser.go("object/apps/v1/deployments/family/photos/edit");
    browser.expect("document.querySelector('#yaml').readOnly");
    browser.assert_lacks("Save");

    browser.go("images");
    browser.see("Only an administrator may see and add");
}

fn a_revoked_device_is_named(browser: &Browser, node: &TestNode) {
    browser.sign_in(&link(node, &["--admin", "--device=tablet"]));
    browser.press("Signed in as system:serviceaccount:kube-system:console-admin");
    browser.see("This is device tablet");
    browser.press("Close");
    browser.go("object/-/v1/secrets/family/login/edit");
    browser.expect("document.querySelector('#yaml').value.includes('word:')");

    node.coracle(&["console", "revoke", "tablet"]).must();
    browser.see("device tablet was revoked");
    browser.expect("!document.querySelector('#yaml')");

    fill(browser, "#token", "töken…");
    browser.press("Sign in");
    browser.see("does not accept this token");
}

fn a_phone_notices_a_silence(browser: &Browser, lab: &Lab, desk: usize) {
    let node = &lab.nodes[0];
    browser.go(&format!("object/-/v1/nodes/-/{}", node.name));
    browser.see("Take no new pods");
    browser.see("leads");
    lab.plug(desk, false);
    browser.see("No connection to the cluster");
    browser.see_mark(&node.name, "unknown");
    browser.press("Take no new pods");
    browser.see("there is no connection, so nothing was sent");
    browser.go("");
    browser.see("The state is unknown");

    node.kubectl(&["cordon", &node.name]).must();
    lab.plug(desk, true);
    browser.see("it is cordoned");
    browser.assert_lacks("No connection");
}

fn a_phones_log_resumes(browser: &Browser, node: &mut TestNode) {
    browser.go("application/broken/log");
    browser.see("| 600");

    node.stop();
    node.up();
    let say = "echo after the break > /proc/1/fd/1";
    let exec = || {
        node.kubectl(&[
            "-n=broken",
            "exec",
            "deployment/pair",
            "-c=main",
            "--",
            "sh",
            "-c",
            say,
        ])
    };
    assert!(eventually(|| seen(exec()).ok));
    browser.see("| after the break");
}
