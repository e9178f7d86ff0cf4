//! The console in a real browser.

mod applications;
pub mod browser;
mod controls;
mod gateway;
mod history;
mod input;
mod interruptions;
mod judgement;
mod one_shots;
mod operations;
mod paste;
mod site_faults;
mod sites;

use crate::busybox;
use crate::common::eventually;
use crate::common::host::require_programs;
use crate::common::seen;
use crate::lab::Lab;
use applications::{
    a_device_stays_signed_in_until_it_is_revoked, a_phone_works_with_applications,
    a_wide_window_works_with_applications_through_an_agent,
};
use browser::Browser;
use gateway::routes_have_problems_and_links;
use interruptions::{a_log_resumes_and_is_searched_whole, a_silent_node_is_not_shown_as_well};
use judgement::the_pages_show_the_servers_judgement;
use one_shots::a_crashed_service_is_no_one_shot;
use operations::operations_outlast_their_client_and_their_leader;
use paste::{
    a_phone_pastes_manifests, a_wide_window_pastes_manifests,
    applying_is_bounded_and_lends_no_rights,
};
use serde_json::json;
use site_faults::a_site_loses_a_server_and_then_its_quorum;
use sites::a_hub_shows_approves_and_revokes_sites;

tests![
    operations_outlast_their_client_and_their_leader,
    a_phone_mends_a_deployment,
    a_phone_works_with_applications,
    a_wide_window_works_with_applications_through_an_agent,
    a_device_stays_signed_in_until_it_is_revoked,
    a_desk_shows_seven_problems_and_tables,
    the_pages_show_the_servers_judgement,
    a_site_loses_a_server_and_then_its_quorum,
    a_silent_node_is_not_shown_as_well,
    routes_have_problems_and_links,
    a_log_resumes_and_is_searched_whole,
    a_crashed_service_is_no_one_shot,
    a_phone_pastes_manifests,
    a_wide_window_pastes_manifests,
    applying_is_bounded_and_lends_no_rights,
    a_hub_shows_approves_and_revokes_sites
];

const DEPLOYMENT: &str = r#"
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
      - {name: main, image: "test.local/busybox:1", command: [sh, -c, COMMAND]}
"#;

/// Markup, which must stay text.
const MARKUP: &str = "<img src=x onerror=hacked=1>";

fn a_phone_mends_a_deployment() {
    require_programs(&["chromium"]);
    let mut lab = Lab::cluster(1, 1);
    let phone = lab.add_node();
    let browser = Browser::start(&lab.network_namespace(phone));
    let node = &lab.nodes[0];
    let directory = tempfile::tempdir().unwrap();
    let archive = directory.path().join("busybox.tar");
    busybox::write_archive(&archive);
    for target in &lab.nodes[..phone] {
        let import = [
            "image",
            "import",
            "--node",
            &target.name,
            &archive.to_string_lossy(),
        ];
        node.coracle(&import).must();
    }
    let apply = |command: &str| {
        node.apply(&DEPLOYMENT.replace("COMMAND", &format!("'{command}'")))
            .must();
    };
    apply("sleep 1000");
    node.kubectl(&["rollout", "status", "deployment/web"])
        .must();
    apply(&format!("echo \"{MARKUP} no database\"; exit 3"));

    let link = |arguments: &[&str]| node.coracle(arguments).must().stdout.trim().to_owned();
    browser.resize(390, 844);
    // Through the agent, which forwards everything.
    let admin = link(&["console", "--admin"]);
    let [server, agent] = [0, 1].map(|node| lab.address(node).to_string());
    browser.open(&admin.replace(&server, &agent));
    browser.see("web keeps stopping");
    assert_eq!(
        browser.evaluate("location.hash"),
        "",
        "the token is still in the address"
    );
    browser.press("Log");
    browser.see(&format!("{MARKUP} no database"));
    browser.press("Overview");
    browser.press("Undo last change");
    browser.see("Undo the last change of web?");
    browser.press("Undo last change");
    node.wait_for(
        "default",
        "deployment/web",
        "{.spec.template.spec.containers[0].command[2]}",
        "sleep 1000",
    );

    browser.press("Workloads");
    browser.press("web");
    browser.press("One copy more");
    browser.press("Apply");
    browser.see("2 of 2 ready");

    let old_pods = node.kubectl(&["get", "pods", "-o=name"]).must().stdout;
    browser.press("Restart");
    browser.see("Restart web?");
    browser.press("Restart");
    let are_replaced = || {
        let pods = node.kubectl(&["get", "pods", "-o=name"]).must().stdout;
        pods.lines().count() == 2 && pods.lines().all(|pod| !old_pods.contains(pod))
    };
    assert!(eventually(are_replaced), "{}", browser.text());
    node.kubectl(&["rollout", "status", "deployment/web"])
        .must();
    browser.see("2 of 2 ready");

    browser.resize(1280, 800);
    browser.press("web-");
    browser.press("Terminal");
    browser.see("/ #");
    browser.enter("echo $((600 * 7))x\n");
    browser.see("4200x");

    downloads_an_image(&browser, &lab);
    markup_stays_text(&browser, &lab);

    a_drain_keeps_pods_without_a_controller(&browser, &lab);
    a_link_is_limited_to_a_namespace(&browser, &lab);

    // Who may only read has no buttons that change anything.
    browser.open(&link(&["console"]));
    browser.press("Workloads");
    browser.press("web");
    browser.see("2 of 2 ready");
    // The column of its pods' table, which comes later.
    browser.see("Restarts");
    let rest = browser.text().replace("Restarts", "");
    assert!(!rest.contains("Restart"), "{rest}");

    // A link that somebody cut off.
    browser.open(&link(&["console"]).replace("#t=console.", "#t=console.A"));
    browser.see("the link is out of date");
    assert!(browser.evaluate("window.hacked").is_null());
    browser.assert_without_exceptions();
}

fn a_drain_keeps_pods_without_a_controller(browser: &Browser, lab: &Lab) {
    let node = &lab.nodes[0];
    let place = format!(r#"--overrides={{"spec":{{"nodeName":"{}"}}}}"#, node.name);
    let image = format!("--image={}", busybox::IMAGE);
    node.kubectl(&[
        "run",
        "bare",
        &image,
        &place,
        "--command",
        "--",
        "sleep",
        "1000",
    ])
    .must();

    let open_node = || {
        browser.evaluate(&format!(
            "location.hash = '#/object/-/v1/nodes/-/{}'",
            node.name
        ))
    };
    for (width, height) in [(390, 844), (1280, 800)] {
        browser.resize(width, height);
        open_node();
        browser.press("Empty for maintenance");
        browser.see("Pod default/bare would be lost");
        browser.see("the cluster cannot store changes without it");
        browser.press("Cancel");
        let cordoned = node.value(
            "default",
            &format!("node/{}", node.name),
            "{.spec.unschedulable}",
        );
        assert_eq!(cordoned, "");

        // The leader goes on without the page, and the only server is never called safe.
        browser.press("Empty for maintenance");
        browser.see("Pod default/bare would be lost");
        browser.press("Empty it");
        browser.see("End maintenance");
        browser.press("Nodes");
        let state = || node.coracle(&["node", "maintenance"]);
        crate::common::wait_for_output(state, &["It is not safe to switch off"]);
        open_node();
        browser.see("It is not safe to switch off");
        browser.press("End maintenance");
        browser.see("Take no new pods");
    }
    node.kubectl(&["get", "pod/bare"]).must_say("bare");
}

fn a_link_is_limited_to_a_namespace(browser: &Browser, lab: &Lab) {
    let node = &lab.nodes[0];
    assert!(!node.coracle(&["console", "-n", "family"]).ok);
    node.kubectl(&["create", "namespace", "family"]).must();
    let create = "-n family create deployment photos --image=none --replicas=0";
    node.kubectl(&create.split(' ').collect::<Vec<_>>()).must();

    let link = node.coracle(&["console", "-n", "family", "--device", "mum"]);
    browser.open(link.must().stdout.trim());
    browser.see("photos");
    let status = |path: &str| {
        browser.evaluate(&format!(
            "fetch('{path}', {{headers: {{Authorization: `Bearer ${{localStorage['coracle.device']}}`}}}}).then((answer) => answer.status)"
        ))
    };
    assert_eq!(status("/api/v1/namespaces/family/configmaps"), 200);
    for path in [
        "/api/v1/namespaces/family/secrets",
        "/api/v1/namespaces/default/configmaps",
        "/coracle/status",
    ] {
        assert_eq!(status(path), 403, "{path}");
    }
}

/// Only the server has the image, so the agent gets it from there.
fn downloads_an_image(browser: &Browser, lab: &Lab) {
    let (server, agent, image) = (&lab.nodes[0], &lab.nodes[1], "127.0.0.1:1/spare:1");
    let directory = tempfile::tempdir().unwrap();
    let archive = directory.path().join("spare.tar");
    busybox::write_archive_named(&archive, image, "spare", 0);
    let archive = archive.to_string_lossy();
    server
        .coracle(&["image", "import", &archive, "--node", &server.name])
        .must();
    browser.press("More");
    browser.press("Images");
    browser.see(image);
    let choose = "const list = document.querySelector('main select'); list.value = NODE; list.dispatchEvent(new Event('change'))";
    browser.evaluate(&choose.replace("NODE", &json!(agent.name).to_string()));
    browser.evaluate("document.querySelector('#reference').focus()");
    browser.enter(image);
    browser.press("Download");
    let listed = || {
        server
            .coracle(&["image", "ls", "--node", &agent.name])
            .must()
            .stdout
    };
    assert!(
        eventually(|| seen(listed()).contains("spare")),
        "{}",
        browser.text()
    );
    browser.see("The image is on");
}

/// The API refuses markup in a pod's name and labels. It may be in all its other texts, and in the name of a role.
fn markup_stays_text(browser: &Browser, lab: &Lab) {
    let node = &lab.nodes[0];
    let pod = |metadata| {
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata,
            "spec": {"containers": [{"name": "main", "image": MARKUP}]}})
    };
    for metadata in [
        json!({"name": MARKUP}),
        json!({"name": "odd", "labels": {"a": MARKUP}}),
    ] {
        let refused = node.kubectl_input(&["create", "-f", "-"], &pod(metadata).to_string());
        refused.must_fail_with("Invalid value");
    }
    for object in [
        pod(json!({"name": "odd", "labels": {"script": "alert"}, "annotations": {"a": MARKUP}})),
        json!({"apiVersion": "v1", "kind": "Event", "metadata": {"name": "odd"}, "type": "Warning",
            "involvedObject": {"kind": "Pod", "namespace": "default", "name": "odd"},
            "reason": "<b>Odd</b>", "message": format!("<script>hacked=1</script>{MARKUP}")}),
        json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": {"name": MARKUP}}),
    ] {
        node.apply(&object.to_string());
    }
    let see_as_text = |text: &str| {
        browser.see(text);
        let elements =
            browser.evaluate("document.querySelectorAll('body img, body b, main script').length");
        assert_eq!(elements, 0, "{}", browser.text());
        assert!(browser.evaluate("window.hacked").is_null());
    };
    browser.press("Overview");
    see_as_text("Pod odd in default cannot start");
    browser.press("More");
    browser.press("Pods");
    browser.press("odd");
    see_as_text(&format!("<b>Odd</b> <script>hacked=1</script>{MARKUP}"));
    see_as_text("script=alert");
    browser.press("More");
    browser.press("ClusterRole");
    see_as_text(MARKUP);
}

fn a_desk_shows_seven_problems_and_tables() {
    require_programs(&["chromium"]);
    let mut lab = Lab::cluster(1, 2);
    let desk = lab.add_node();
    let (browser, node) = (Browser::start(&lab.network_namespace(desk)), &lab.nodes[0]);
    for line in [
        "create namespace shop",
        "create deployment web --image=coracle.local/hello --replicas=3",
        "create deployment cart --image=coracle.local/hello -- /coracle hello --wrong",
        "run camera --image=camera:2 --image-pull-policy=Never",
        "run backup --image=coracle.local/hello --restart=Never -- --wrong",
        "create service clusterip wbe --tcp=80",
        "expose deployment web --port=80 --target-port=8080",
        "create ingress shop --rule=/=store:80",
        "create ingress admin --rule=/admin=web:81",
        "create ingress blog --rule=/blog=web:80 --class=nginx",
    ] {
        let words: Vec<&str> = ["--namespace=shop"]
            .into_iter()
            .chain(line.split(' '))
            .collect();
        assert!(eventually(|| seen(node.kubectl(&words)).ok), "{line}");
    }
    browser.resize(1280, 720);
    browser.open(node.coracle(&["console", "--admin"]).must().stdout.trim());
    browser.see("7 things need your attention");
    browser.see("Service wbe in shop");
    let count = |selector: &str| {
        browser.evaluate(&format!("document.querySelectorAll('{selector}').length"))
    };
    assert_eq!(
        [count(".problems > details.act"), count("tbody tr")],
        [7, 3]
    );
    // The history comes after the status.
    assert!(eventually(|| seen(count("tbody .graph")) == 6));
    // What there is to watch depends on the host, such as its disk being nearly full.
    let fits = "document.querySelectorAll('.problems > .watch').forEach((line) => (line.style.display = 'none')); \
        document.documentElement.scrollHeight <= innerHeight && document.documentElement.scrollWidth <= innerWidth";
    assert_eq!(browser.evaluate(fits), true);
    browser.save_picture("overview");

    browser.press("Workloads");
    browser.press("Pods");
    let names = || {
        browser.evaluate("[...document.querySelectorAll('td .title')].map((name) => name.innerText.split('-')[0]).join()")
    };
    browser.press("Name");
    assert!(eventually(|| seen(count("th[aria-sort=ascending]")) == 1));
    assert_eq!(names(), "backup,camera,cart,web,web,web");
    browser.press("Name");
    assert!(eventually(
        || seen(names()) == "web,web,web,cart,camera,backup"
    ));
    assert!(eventually(|| seen(count("td .graph")).as_u64() >= Some(3)));
    browser.save_picture("pods");
    browser.press("Only problems");
    assert!(eventually(|| !seen(names())
        .as_str()
        .unwrap()
        .contains("web")));

    node.apply(
        &json!({"apiVersion": "v1", "kind": "Event", "metadata": {"name": "odd", "namespace": "shop"}, "reason": "Odd", "count": 4,
            "involvedObject": {"kind": "Service", "namespace": "shop", "name": "wbe"}, "message": "run `mend` \u{1b}[1;31mnow\u{1b}(B\u{7}!"})
        .to_string(),
    );
    browser.press("Network");
    assert!(eventually(|| seen(count("td .icon.bad")) == 4));
    browser.save_picture("network");
    browser.press("wbe");
    browser.see("app=wbe matches no pod");
    browser.see("run mend now!");
    assert_eq!(count(".events code"), 1);
    browser.press("Nodes");
    browser.see("leads");
    browser.save_picture("nodes");

    services_show_their_protocols(&browser, &lab);
    ticks_need_the_status(&browser, &lab);
    browser.assert_without_exceptions();
}

fn services_show_their_protocols(browser: &Browser, lab: &Lab) {
    let ports =
        json!([{"name": "a", "port": 1883}, {"name": "b", "port": 1883, "protocol": "UDP"}]);
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "mqtt", "namespace": "shop"},
        "spec": {"type": "LoadBalancer", "selector": {"app": "web"}, "ports": ports}});
    lab.nodes[0].apply(&service.to_string());

    browser.press("Network");
    for text in ["1883/TCP, 1883/UDP", ":1883", "Service wbe leads nowhere"] {
        browser.see(text);
    }
    assert!(!browser.text().contains(":1883/"), "{}", browser.text());
}

/// This user may list objects, but not ask for the status.
fn ticks_need_the_status(browser: &Browser, lab: &Lab) {
    let has = |selector: &str| {
        browser.evaluate(&format!("Boolean(document.querySelector('{selector}'))")) == true
    };
    browser.open(lab.nodes[0].coracle(&["console"]).must().stdout.trim());
    browser.press("Workloads");
    assert!(eventually(|| has("td .icon.good")));

    lab.nodes[0]
        .kubectl(&["delete", "clusterrolebinding", "coracle:console"])
        .must();
    browser.press("Network");
    browser.see("mqtt");
    assert!(eventually(|| has("td .icon.unknown") && !has(".icon.good")));
}
