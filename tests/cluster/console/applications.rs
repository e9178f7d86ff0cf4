//! The daily work with applications, and browsers that stay signed in.

use super::{Browser, MARKUP};
use crate::busybox;
use crate::common::host::require_programs;
use crate::common::{TestNode, eventually, seen};
use crate::lab::Lab;
use serde_json::json;

const SHOP: &str = r#"
name: shop
x-common: &common {image: "test.local/busybox:1", init: true, volumes: ["data:/v"], stop_grace_period: 20s}
services:
  db:
    <<: *common
    restart: always
    command: [sh, -c, 'trap "echo db >> /v/stops; exit" TERM; echo "db says MARKUP"; sleep 9999 & wait']
  migrate:
    <<: *common
    command: [sh, -c, 'echo run >> /v/runs; echo migrated']
  restore:
    <<: *common
    profiles: [tools]
    command: [sh, -c, 'echo run >> /v/restores']
  seed:
    <<: *common
    command: [echo, seeded]
  web:
    <<: *common
    restart: always
    ports: ["8080:80"]
    environment: {TOWN: Ely, PASSWORD: sesame}
    command: [sh, -c, 'trap "sleep 2; echo web >> /v/stops; exit" TERM; echo web is up; httpd -f & wait']
    depends_on: {db: {condition: service_started}, migrate: {condition: service_completed_successfully}}
volumes: {data: {}}
"#;

const MANIFESTS: &str = "\u{feff}---\r\n# Only a comment.\r\n---\r\napiVersion: apps/v1\r\nkind: Deployment\r\nmetadata:\r\n  labels:\r\n    name: other\r\n  name: 'blog' # Its name.\r\n\
    spec: {replicas: 1, selector: {matchLabels: {app: blog}}, template: {metadata: {labels: {app: blog}},\r\n  \
    spec: {containers: [{name: main, image: coracle.local/hello, env: [{name: TOWN, value: Ely}]}]}}}\r\n---\r\n\
    apiVersion: v1\r\nkind: Secret\r\nmetadata: {labels: {name: other}, name: login}\r\nstringData: {password: first-word}\r\n---\r\n";

pub fn link(node: &TestNode, options: &[&str]) -> String {
    let printed = node.coracle(&[&["console"], options].concat()).must();
    printed.stdout.trim().to_owned()
}

pub fn fill(browser: &Browser, selector: &str, text: &str) {
    let script = format!(
        "(() => {{ const field = document.querySelector({}); field.value = {}; return field.dispatchEvent(new Event('input')); }})()",
        json!(selector),
        json!(text)
    );
    assert!(
        eventually(|| seen(browser.evaluate(&script)) == true),
        "{}",
        browser.text()
    );
}

pub fn confirm(browser: &Browser, action: &str) {
    browser.press(action);
    browser.see(&format!("{action} shop?"));
    browser.press(action);
}

fn see_services(browser: &Browser, count: usize, state: &str) {
    let shown = || seen(browser.text()).matches(state).count();
    assert!(eventually(|| shown() == count), "{state}");
}

fn in_web(node: &TestNode, command: &[&str]) -> String {
    let exec = ["-n=shop", "exec", "deployment/web", "--"];
    node.coracle(&[&exec, command].concat()).stdout
}

pub fn a_phone_works_with_applications() {
    works_with_applications(390, 844, 0);
}

pub fn a_wide_window_works_with_applications_through_an_agent() {
    works_with_applications(1360, 800, 1);
}

/// The browser opens the last node.
fn works_with_applications(width: u32, height: u32, agents: usize) {
    require_programs(&["chromium"]);
    let mut lab = Lab::cluster(1, agents);
    let phone = lab.add_node();
    let (browser, node) = (Browser::start(&lab.network_namespace(phone)), &lab.nodes[0]);
    let directory = tempfile::tempdir().unwrap();
    let [archive, file] = ["busybox.tar", "compose.yaml"].map(|name| directory.path().join(name));
    busybox::write_archive(&archive);
    std::fs::write(&file, SHOP.replace("MARKUP", MARKUP)).unwrap();
    let import = || {
        for target in &lab.nodes[..=agents] {
            node.coracle(&[
                "image",
                "import",
                "--node",
                &target.name,
                archive.to_str().unwrap(),
            ])
            .must();
        }
    };
    let up = || {
        node.coracle(&["compose", "-f", file.to_str().unwrap(), "up", "-d"])
            .must()
    };
    import();
    up();

    let [first, last] = [0, agents].map(|node| lab.address(node).to_string());
    browser.resize(width, height);
    browser.open(&link(node, &["--admin"]).replace(&first, &last));
    browser.press("Apps");
    browser.press("shop");
    for text in [
        ":8080/",
        "m CPU",
        "has ended",
        "no backup is set up",
        "Lasting changes belong in the Compose file",
    ] {
        browser.see(text);
    }
    assert_eq!(
        browser.evaluate("document.documentElement.scrollWidth <= innerWidth"),
        true
    );

    logs_stand_together(&browser);
    stops_in_order_and_repeats_no_one_shot(&browser, node);
    changes_a_variable(&browser, node);
    up();
    assert!(eventually(
        || seen(in_web(node, &["env"])).contains("TOWN=Ely\n")
    ));

    node.coracle(&[
        "compose",
        "-f",
        file.to_str().unwrap(),
        "up",
        "--wait",
        "restore",
    ])
    .must();
    browser.see("restore");
    confirm(&browser, "Update");
    browser.see("No running service has a newer image");
    busybox::write_archive_marked(&archive, "newer");
    import();
    // As after a failover: the one-shot's next pod does not run.
    let migration = ["-n=shop", "pods", "-l=coracle.dev/compose-service=migrate"];
    node.kubectl(&[&["delete"][..], &migration].concat()).must();
    assert!(eventually(|| seen(
        node.kubectl(&[&["get"][..], &migration].concat()).stdout
    )
    .contains("Completed")));
    let runs = in_web(node, &["cat", "/v/runs"]);

    node.coracle(&["compose", "-p=shop", "stop", "db", "seed"])
        .must();
    see_services(&browser, 2, "stopped ·");
    browser.press("Update");
    browser.see("db is stopped; start it first");
    node.coracle(&["compose", "-p=shop", "start", "db"]).must();
    see_services(&browser, 1, "stopped ·");
    confirm(&browser, "Update");
    browser.see("Newer images for: db, migrate, web.");
    assert!(eventually(
        || seen(in_web(node, &["cat", "/etc/mark"])) == "newer"
    ));
    assert_eq!(in_web(node, &["cat", "/v/runs"]), format!("{runs}run\n"));
    assert_eq!(in_web(node, &["cat", "/v/restores"]), "run\n");

    pastes_manifests(&browser, node);

    // A viewer has neither the buttons nor the rights.
    browser.open(&link(node, &[]));
    browser.press("Apps");
    browser.press("shop");
    browser.see("m CPU");
    assert!(!browser.text().contains("Stop"), "{}", browser.text());
    browser.evaluate("location.hash = '#/paste/news'");
    fill(&browser, "#manifests", MANIFESTS);
    browser.press("Preview");
    browser.see("cannot patch resource \"deployments\"");
    browser.see("cannot get resource \"secrets\"");
    browser.assert_without_exceptions();
}

fn logs_stand_together(browser: &Browser) {
    browser.press("Logs");
    for line in [
        &format!("db | db says {MARKUP}"),
        "migrate | migrated",
        "web | web is up",
    ] {
        browser.see(line);
    }
    let text = browser.text();
    assert!(text.find("migrated") < text.find("web is up"), "{text}");
    assert_eq!(
        browser.evaluate("document.querySelectorAll('body img').length"),
        0
    );

    fill(browser, "input[type=search]", "MIGRATED");
    browser.press("Times");
    let is_one_timed_line =
        r"/^\d[^\n]+ migrate \| migrated$/.test(document.querySelector('.lines').innerText)";
    assert!(
        eventually(|| seen(browser.evaluate(is_one_timed_line)) == true),
        "{}",
        browser.text()
    );

    let downloads = tempfile::tempdir().unwrap();
    browser.download_to(downloads.path());
    browser.press("Download");
    let saved = || std::fs::read_to_string(downloads.path().join("shop.log")).unwrap_or_default();
    assert!(eventually(|| seen(saved()).contains("Z web | web is up\n")));
    browser.press("Back");
}

fn stops_in_order_and_repeats_no_one_shot(browser: &Browser, node: &TestNode) {
    let read = |file: &str| in_web(node, &["cat", file]);
    let pods = || {
        node.kubectl(&[
            "-n=shop",
            "get",
            "pods",
            "-o=name",
            "--field-selector=status.phase!=Failed,status.phase!=Succeeded",
        ])
        .must()
        .stdout
    };

    confirm(browser, "Stop");
    browser.see("The stop of shop has begun.");
    let page = browser.evaluate("location.href");
    browser.open("about:blank");
    assert!(eventually(|| seen(pods()).is_empty()));
    node.coracle(&["compose", "-p=shop", "logs"])
        .must_say("web is up");
    browser.open(page.as_str().unwrap());
    see_services(browser, 4, "stopped ·");
    browser.press("Start");
    assert!(eventually(|| seen(read("/v/stops")) == "web\ndb\n"));

    see_services(browser, 2, "has ended");
    see_services(browser, 2, "1 of 1 ready");
    let before = pods();
    confirm(browser, "Restart");
    browser.see("The restart of shop is done.");
    assert_eq!(read("/v/stops"), "web\ndb\ndb\nweb\n");
    assert_eq!(pods(), before);
    assert_eq!(read("/v/runs"), "run\n");
}

fn changes_a_variable(browser: &Browser, node: &TestNode) {
    browser.press("web");
    browser.see("Show variables");
    assert!(!browser.text().contains("PASSWORD"), "{}", browser.text());
    browser.press("Show variables");
    fill(browser, "input[name='$TOWN']", "Köln $(PASSWORD)");
    browser.press("Save");

    assert!(eventually(
        || seen(in_web(node, &["env"])).contains("TOWN=Köln $(PASSWORD)\n")
    ));
    assert!(in_web(node, &["env"]).contains("PASSWORD=sesame\n"));
    browser.press("Undo last change");
    browser.see("Its variables keep their present values");
    browser.press("Cancel");
    browser.press("Back");
}

fn pastes_manifests(browser: &Browser, node: &TestNode) {
    browser.press("Apps");
    browser.press("Paste manifests");
    fill(browser, "#namespace", "news");
    fill(browser, "#manifests", SHOP);
    browser.press("Preview");
    browser.see("is a Docker Compose file");

    fill(browser, "#manifests", MANIFESTS);
    browser.press("Preview");
    browser.see("Secret login in news will be applied after Namespace news");
    node.kubectl(&["get", "namespace", "news"])
        .must_fail_with("not found");
    browser.press("Apply");
    browser.see("Secret login in news is applied");

    fill(
        browser,
        "#manifests",
        &MANIFESTS
            .replace("replicas: 1", "replicas: 2")
            .replace("first-word", "second-word"),
    );
    browser.press("Preview");
    browser.see("spec.replicas: 1 → 2");
    browser.see("data.password: ••• → •••");
    assert_eq!(
        node.value("news", "deployment/blog", "{.spec.replicas}"),
        "1"
    );
    browser.press("Apply");
    browser.press("Open news");
    browser.see("2 of 2 ready");

    node.kubectl(&["-n=news", "scale", "deployment/blog", "--replicas=1"])
        .must();
    browser.see("1 of 1 ready");
    browser.press("blog");
    browser.press("One copy fewer");
    browser.press("Apply");
    browser.see("0 of 0 ready");
    browser.press("Back");
    browser.press("Start");
    browser.see("The start of news is done.");
    browser.see("1 of 1 ready");

    browser.press("blog");
    fill(browser, "input[name='$TOWN']", "Hull");
    fill(browser, "input[name=image]", "test.local/busybox:1");
    browser.press("Save");
    let settings = "{.spec.template.spec.containers[0].image} {.spec.template.spec.containers[0].env[0].value}";
    node.wait_for(
        "news",
        "deployment/blog",
        settings,
        "test.local/busybox:1 Hull",
    );
}

pub fn a_device_stays_signed_in_until_it_is_revoked() {
    require_programs(&["chromium"]);
    let mut lab = Lab::cluster(1, 1);
    let phone = lab.add_node();
    let (browser, node) = (Browser::start(&lab.network_namespace(phone)), &lab.nodes[0]);
    let [server, agent] = [0, 1].map(|node| lab.address(node).to_string());
    let device = link(node, &["--device=phone", "--admin"]);
    let (page, _) = device.split_once('#').unwrap();
    let open_as_new_tab = |address: &str| {
        browser.evaluate("sessionStorage.clear()");
        browser.open(address);
    };

    browser.open(&link(node, &["--admin"]));
    browser.see("Workloads");
    open_as_new_tab(page);
    browser.see("Or paste a token");

    browser.open(&device);
    browser.see("Workloads");
    open_as_new_tab(page);
    browser.see("Workloads");
    node.coracle(&["console", "devices"])
        .must_say("phone   console-admin   20");
    node.coracle(&["console", "--device=phone"])
        .must_fail_with("console revoke phone");

    // The agent is another origin. What the browser sends from there has no token.
    open_as_new_tab(&page.replace(&server, &agent));
    browser.see("Or paste a token");
    let namespaces = page.replace("console/", "api/v1/namespaces");
    let forged = json!({"method": "POST", "mode": "no-cors", "credentials": "include", "body": r#"{"metadata": {"name": "forged"}}"#});
    // This page has no security policy that would stop the request.
    browser.open(&page.replace(&server, &agent).replace("console/", "version"));
    browser.see("gitVersion");
    browser.evaluate(&format!(
        "fetch({}, {forged}).then(() => (window.isSent = true))",
        json!(namespaces)
    ));
    assert!(eventually(
        || seen(browser.evaluate("window.isSent")) == true
    ));
    node.kubectl(&["get", "namespace", "forged"])
        .must_fail_with("not found");

    // Its open lists end too.
    browser.open(&format!("{page}#/workloads"));
    browser.see("All namespaces");
    node.coracle(&["console", "revoke", "phone"]).must();
    browser.see("You are signed out");
    open_as_new_tab(page);
    browser.see("You are signed out");

    // Another device of the same name does not let the old one in.
    link(node, &["--device=phone"]);
    browser.open(&device);
    browser.see("You are signed out");
    browser.assert_without_exceptions();
}
