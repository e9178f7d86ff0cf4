//! Marked secrets are planted wherever users put them. No failure may bring one into what leaves the cluster.

use crate::common::fleet::{Fleet, SitePlan, retry};
use crate::common::{eventually, eventually_after, seen};
use crate::health::receiver::Receiver;
use std::fs;
use std::time::Duration;

tests![failures_quote_no_secret];

/// Each secret begins with this, and ends with its place.
const MARK: &str = "plumtree";

/// The name of a pod that fails, and the fields of its container.
const PODS: [(&str, &str); 12] = [
    (
        "probe-hangs",
        "SLEEP, readinessProbe: {exec: {command: [sh, -c, 'sleep 9; true -pplumtreeargument']}}",
    ),
    (
        "probe-prints",
        "SLEEP, readinessProbe: {exec: {command: [sh, -c, 'echo denied: $STORED $LITERAL -pplumtreeecho plumtree7echo; false']}}",
    ),
    (
        "probe-is-one-word",
        "SLEEP, readinessProbe: {exec: {command: ['ping -pplumtreeword $(LITERAL)']}}",
    ),
    (
        "probe-has-url",
        "SLEEP, readinessProbe: {httpGet: {port: 1, path: '/plumtreepath?key=plumtreequery', httpHeaders: [{name: Key, value: plumtreeheader}]}}",
    ),
    (
        "probe-kills",
        "SLEEP, livenessProbe: {httpGet: {port: 1, path: /plumtreepath}, failureThreshold: 1}",
    ),
    (
        "hook-prints",
        "SLEEP, lifecycle: {postStart: {exec: {command: [sh, -c, 'echo $STORED; false plumtreehook']}}}",
    ),
    (
        "hook-has-url",
        "SLEEP, lifecycle: {postStart: {httpGet: {port: 1, path: '/plumtreehookpath?plumtreehookquery'}}}",
    ),
    (
        "command-is-one-word",
        "command: ['/bin/serve --password $(STORED) plumtreecommand']",
    ),
    (
        "log-is-message",
        "command: [sh, -c, 'echo wrong: $STORED; false plumtreescript'], terminationMessagePolicy: FallbackToLogsOnError",
    ),
    (
        "path-has-variable",
        "SLEEP, volumeMounts: [{name: v, mountPath: /v, subPathExpr: '$(ABSOLUTE)'}]",
    ),
    (
        "sub-path-is-below-a-file",
        "SLEEP, volumeMounts: [{name: s, mountPath: /v, subPathExpr: 'STORED/$(STORED)'}]",
    ),
    ("without-entrypoint", "args: [-pplumtreeprogram]"),
];

/// The files of the manifests folder that the API refuses.
const REFUSED: [(&str, &str); 3] = [
    (
        "wrong-type",
        "{apiVersion: v1, kind: Secret, metadata: {name: wrong-type}, stringData: plumtreescalar}",
    ),
    (
        "edited-job",
        "{apiVersion: batch/v1, kind: Job, metadata: {name: edited-job}, spec: {template: {spec: {restartPolicy: Never, \
         containers: [{name: main, image: 'test.local/busybox:1', command: ['true', plumtreejob]}]}}}}",
    ),
    (
        "closed-webhook",
        "{apiVersion: v1, kind: ConfigMap, metadata: {name: closed-webhook, labels: {checked: 'yes'}}}",
    ),
];

const WEBHOOK: &str = "{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingWebhookConfiguration, metadata: {name: closed}, \
    webhooks: [{name: closed.test.local, clientConfig: {url: 'https://127.0.0.1:1/plumtreewebhook'}, sideEffects: None, \
    admissionReviewVersions: [v1], objectSelector: {matchLabels: {checked: 'yes'}}, \
    rules: [{apiGroups: [''], apiVersions: [v1], operations: [CREATE], resources: [configmaps]}]}]}";

const PROJECT: &str = r#"name: project
services:
  database:
    image: test.local/busybox:1
    command: sh -c 'exec sleep 9999' ${PASSWORD}
    environment: {PASSWORD: "${PASSWORD}"}
    restart: always
    healthcheck: {test: "echo ${PASSWORD}; false", interval: 5s}
"#;

fn manifest() -> String {
    let secret = "{apiVersion: v1, kind: Secret, metadata: {name: s}, stringData: {STORED: plumtreestored, ABSOLUTE: /plumtreesubpath}}";
    let pods = PODS.map(|(name, fields)| {
        let fields = fields.replace("SLEEP", "command: [sleep, '9999']");
        format!(
            "{{apiVersion: v1, kind: Pod, metadata: {{name: {name}}}, spec: {{terminationGracePeriodSeconds: 1, volumes: [{{name: v, emptyDir: {{}}}}, {{name: s, secret: {{secretName: s}}}}], \
             containers: [{{name: main, image: 'test.local/busybox:1', envFrom: [{{secretRef: {{name: s}}}}], \
             env: [{{name: LITERAL, value: plumtreeliteral}}], {fields}}}]}}}}"
        )
    });
    let earlier_job = REFUSED[1].1.replace("plumtreejob", "plumtreeoldjob");
    let others = [secret, WEBHOOK, &earlier_job].join("\n---\n");
    format!("---\n{others}\n---\n{}\n", pods.join("\n---\n"))
}

fn failures_quote_no_secret() {
    let mut fleet = Fleet::start(1, &[]);
    let folder = fleet.path("manifests");
    fs::create_dir(&folder).unwrap();
    let site = fleet.prepare_site("shop", SitePlan::USUAL);
    let board = &mut fleet.lab.nodes[site.boards[0]];
    board
        .options
        .push(format!("--apply-dir={}", folder.display()));
    board.up_unready();
    fleet.sites.push(site);
    retry(|| fleet.hub("site approve shop"));
    fleet.await_release(&fleet.sites, 1);
    let site = &fleet.sites[0];
    let node = &fleet.lab.nodes[site.boards[0]];
    let at_site = |line: String| fleet.at(site, &line);
    let file = |name: &str| fleet.path(name).display().to_string();

    crate::busybox::write_archive(&fleet.path("busybox.tar"));
    at_site(format!("image import {}", file("busybox.tar"))).must();
    let receiver = Receiver::start(fleet.lab.host());
    let closed = format!(
        "http://user:plumtreelogin@{}:1/plumtreeping?plumtreekey",
        fleet.lab.host()
    );
    at_site(format!(
        "alerts set {}/plumtreetopic --after 5s --heartbeat {closed}",
        receiver.url
    ))
    .must();
    fs::write(file("pods.yaml"), manifest()).unwrap();
    fs::write(file("compose.yaml"), PROJECT).unwrap();
    fs::write(file(".env"), "PASSWORD=plumtreedotenv").unwrap();
    at_site(format!("apply -f {}", file("pods.yaml"))).must();
    at_site(format!("compose -f {} up -d", file("compose.yaml"))).must();

    let alerts = || receiver.bodies("POST").join("\n");
    let names: Vec<&str> = PODS.iter().map(|pod| pod.0).chain(["database"]).collect();
    let has_all = |text: String| seen(names.iter().find(|name| !text.contains(**name))).is_none();
    assert!(eventually_after(Duration::from_mins(4), || has_all(
        alerts()
    )));
    let hub_report = || fleet.hub("site ls -o json").stdout;
    assert!(eventually_after(Duration::from_mins(1), || hub_report().contains("probe-")));
    // A report has only the first problems.
    let report_of_pods = hub_report();

    for (name, object) in REFUSED {
        fs::write(
            folder.join(format!("{name}.yaml")),
            format!("---\n{object}"),
        )
        .unwrap();
    }
    let has_all = |text: String| seen(REFUSED.iter().find(|file| !text.contains(file.0))).is_none();
    assert!(eventually(|| has_all(
        at_site("status -o json".to_owned()).stdout
    )));
    // The other two could be passing errors, whose alerts come minutes later.
    assert!(eventually_after(Duration::from_mins(4), || alerts().contains("edited-job")));

    let status = at_site("status -o json".to_owned());
    assert!(
        status.stdout.contains("denied: $(STORED) $(LITERAL)"),
        "{}",
        status.stdout
    );
    at_site(format!(
        "report --data-dir {} {}",
        node.data_dir().display(),
        file("report")
    ))
    .must();
    // Whoever reads an Event can also read its pod, which has the path of the probe.
    let events = at_site("get events -A -o json".to_owned())
        .must()
        .stdout
        .replace("/plumtreepath", "");

    let mut leaks = Vec::new();
    for (place, text) in [
        ("alerts", alerts()),
        ("the hub", report_of_pods + &hub_report()),
        ("status", status.stdout),
        ("the report", fs::read_to_string(file("report")).unwrap()),
        ("the node's log", node.log()),
        ("Events", events),
    ] {
        let lines = text.lines().filter(|line| line.contains(MARK));
        leaks.extend(lines.map(|line| format!("{place}: {line:.600}")));
    }
    assert!(leaks.is_empty(), "{}", leaks.join("\n"));
}
