//! Each way into the API gives the same answer.

use crate::busybox;
use crate::common::downloads::{javascript_client, python_client};
use crate::common::fleet::{Fleet, SitePlan, retry};
use crate::common::{CommandResult, TestNode, run, run_with_input, wait_for_output};
use crate::lab::Lab;
use std::process::Command;

tests![
    servers_and_agents_answer_alike,
    a_hub_answers_like_its_site,
    client_libraries_work_through_a_follower
];

/// Followers forward all requests for Leases, and the others only with a slow card.
const KINDS: [(&str, &str); 2] = [
    (
        "/apis/coordination.k8s.io/v1/namespaces/default/leases",
        r#""apiVersion":"coordination.k8s.io/v1","kind":"Lease""#,
    ),
    (
        "/api/v1/namespaces/default/configmaps",
        r#""apiVersion":"v1","kind":"ConfigMap""#,
    ),
];

/// Method, path below the collection, a header, body, and the answer's code and a part of its text.
const REQUESTS: &str = r#"
POST | ?dryRun=All | | {TYPE,"metadata":{"name":"a"}} | 201 | "name":"a"
GET | /a | | | 404 | NotFound
POST | | | {TYPE,"metadata":{"name":"a","annotations":{"large":"LARGE"}}} | 201 | LARGE
POST | | Content-Type: application/yaml | {TYPE, metadata: {name: a}} | 409 | AlreadyExists
POST | | | {TYPE,"metadata": | 400 | BadRequest
GET | /a?pretty=true | Accept-Encoding: gzip | | 200 | "name": "a"
GET | /a | Accept: application/yaml | | 200 | name: a
GET | /a | Accept: application/json;as=Table;v=v1;g=meta.k8s.io | | 200 | columnDefinitions
PUT | /a | | {TYPE,"metadata":{"name":"a","resourceVersion":"1"}} | 409 | Conflict
PATCH | /a | Content-Type: application/merge-patch+json | {"metadata":{"labels":{"b":"c"},"annotations":null}} | 200 | "b":"c"
PATCH | /a?fieldManager=m | Content-Type: application/apply-patch+yaml | {TYPE, metadata: {name: a, labels: {b: d}}} | 409 | conflict
DELETE | /a | | {"dryRun":["All"]} | 200 | "a"
DELETE | ?labelSelector=b%3Dc | | {"dryRun":["All"]} | 200 | "a"
DELETE | /a | | {"preconditions":{"uid":"other"}} | 409 | Conflict
GET | ?labelSelector=b%3Dc | | | 200 | "name":"a"
DELETE | /a | | | 200 | "a"
"#;

fn token(run: impl Fn(&str) -> CommandResult) -> String {
    run("create clusterrolebinding all --clusterrole=cluster-admin --serviceaccount=default:default").must();
    retry(|| run("create token default"))
        .stdout
        .trim()
        .to_owned()
}

/// Sends the table with each version of HTTP, and its bodies with and without a length.
fn check_table(route: &str, server: &str, token: &str) {
    let large = "x".repeat(140_000);
    let framings = ["--http1.1", "--http2"].map(|version| {
        [
            (version, "--data-binary", "@-"),
            (version, "--upload-file", "-"),
        ]
    });
    for (version, upload, source) in framings.concat() {
        for (collection, type_fields) in KINDS {
            for row in REQUESTS.trim().lines() {
                let filled = row.replace("TYPE", type_fields).replace("LARGE", &large);
                let fields: Vec<&str> = filled.split('|').map(str::trim).collect();
                let [method, path, header, body, code, text] = fields[..] else {
                    panic!("{row}")
                };

                let header = if header.is_empty() {
                    "Content-Type: application/json"
                } else {
                    header
                };
                let mut curl = Command::new("curl");
                curl.args([
                    "-sSk",
                    "--compressed",
                    "--max-time",
                    "60",
                    "-w",
                    "%{stderr}%{http_code}",
                ]);
                curl.args([
                    version,
                    "--oauth2-bearer",
                    token,
                    "-X",
                    method,
                    "-H",
                    header,
                ]);
                curl.arg(format!("{server}{collection}{path}"));
                if !body.is_empty() {
                    curl.args([upload, source]);
                }

                let answer = run_with_input(&mut curl, body);
                assert!(
                    answer.stderr == code && answer.stdout.contains(text),
                    "{route} {version} {upload} {collection}\n{row}\n{} {:.500}",
                    answer.stderr,
                    answer.stdout
                );
            }
        }
    }
}

fn servers_and_agents_answer_alike() {
    let mut lab = Lab::cluster(2, 1);
    let slow = lab.add_node();
    lab.nodes[slow].use_ext4_disk(512);
    lab.join(slow, 0, &lab.token(&[]), "server");
    lab.await_ready(slow);
    let leader = lab.await_voters(0, 3);
    assert_ne!(leader, slow);

    let token = token(|line| lab.nodes[0].kubectl(&line.split(' ').collect::<Vec<_>>()));
    let check = |route, node| {
        let server = format!("https://{}:6443", lab.address(node));
        check_table(route, &server, &token);
    };
    check("leader", leader);
    check("follower", 1 - leader);
    check("agent", 2);

    // The frozen server can learn of this object only by asking the leader.
    let _frozen = lab.nodes[slow].freeze();
    lab.nodes[leader]
        .kubectl(&["create", "configmap", "late"])
        .must();
    let server = format!("--server=https://{}:6443", lab.address(slow));
    wait_for_output(
        || lab.nodes[leader].kubectl(&[&server, "get", "configmaps"]),
        &["late"],
    );
    check("follower with a slow card", slow);
}

fn a_hub_answers_like_its_site() {
    let mut fleet = Fleet::start(1, &[]);
    fleet.add_site("shop", SitePlan::USUAL);
    retry(|| fleet.hub("site approve shop"));
    fleet.await_release(&fleet.sites, 1);

    let token = token(|line| fleet.hub(line));
    let server = format!(
        "https://{}:6443{}",
        fleet.addresses[0],
        coracle_hub_api::site::prefix("shop")
    );
    check_table("hub", &server, &token);
}

fn start_web(node: &TestNode, on: &str) {
    let directory = tempfile::tempdir().unwrap();
    let archive = directory.path().join("busybox.tar");
    busybox::write_archive(&archive);
    node.coracle(&["image", "import", "--node", on, archive.to_str().unwrap()])
        .must();

    let script = "mkdir /a; echo page > /a/b.txt; exec httpd -f -p 8080";
    node.apply(&format!(
        "---\n{{apiVersion: v1, kind: Pod, metadata: {{name: web}}, spec: {{nodeName: {on}, containers: [{{name: web, image: '{}', \
         command: [sh, -c, '{script}'], readinessProbe: {{tcpSocket: {{port: 8080}}}}}}]}}}}",
        busybox::IMAGE
    ));
    node.wait_for(
        "default",
        "pod/web",
        "{.status.containerStatuses[0].ready}",
        "true",
    );
}

fn client_libraries_work_through_a_follower() {
    let (mut python, mut javascript) = (python_client(), javascript_client());
    let lab = Lab::cluster(3, 0);
    let leader = lab.await_voters(0, 3);
    let follower = &lab.nodes[(leader + 1) % 3];
    start_web(follower, &lab.nodes[(leader + 2) % 3].name);

    let expected = "page\nintact\n33 111\n";
    python.env("KUBECONFIG", follower.kubeconfig());
    python.args(["-c", include_str!("clients/calls.py")]);
    assert_eq!(run(&mut python).must().stdout, expected);

    javascript.env("KUBECONFIG", follower.kubeconfig());
    let script = include_str!("clients/calls.mjs");
    assert_eq!(
        run_with_input(&mut javascript, script).must().stdout,
        expected
    );
}
