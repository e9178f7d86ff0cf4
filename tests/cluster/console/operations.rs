//! Each operation on an application or a node ends the same from the command line and from the console, without its client and its leader.

use super::Browser;
use super::applications::link;
use crate::busybox;
use crate::common::background::Background;
use crate::common::host::require_programs;
use crate::common::registry::Registry;
use crate::common::{CommandResult, TestNode, coracle, eventually, seen, wait_for_output};
use crate::lab::Lab;
use serde_json::{Value, json};
use std::fs;
use tempfile::TempDir;

/// It runs the project, and both clients go through it.
const AGENT: usize = 3;

/// While the file `hold` exists, no service ends, and `db` is not healthy.
const SHOP: &str = r#"
name: shop
x-coracle: {node: NODE}
x-service: &service
  image: registry.invalid/shop:1
  init: true
  restart: always
  volumes: ["SHARED:/s"]
  stop_grace_period: 5m
  command:
  - sh
  - -c
  - |
    trap 'echo $$HOSTNAME stops >> /s/events; while [ -e /s/hold ]; do sleep 0.1; done; exit' TERM
    echo $$HOSTNAME runs $$(cat /etc/mark) $$TOWN | tee -a /s/events
    sleep 9999 & wait
services:
  db:
    <<: *service
    hostname: db
    healthcheck: {test: test ! -e /s/hold, interval: 1s, retries: 1000}
  migrate:
    <<: *service
    restart: "no"
    command: [sh, -c, 'echo migrates $$(cat /etc/mark) >> /s/events']
    depends_on: [db]
  web:
    <<: *service
    hostname: web
    depends_on: {db: {condition: service_healthy}, migrate: {condition: service_completed_successfully}}
"#;

const SENSORS: &str = r"
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: sensor, namespace: shop}
spec:
  selector: {matchLabels: {app: sensor}}
  updateStrategy: {rollingUpdate: {maxUnavailable: 100%}}
  template:
    metadata: {labels: {app: sensor}}
    spec:
      terminationGracePeriodSeconds: 0
      containers: [{name: c, image: 'registry.invalid/shop:1', command: [sh, -c, 'cat /etc/mark; echo; sleep 9999']}]
";

/// It starts on NODE, and its budget holds it there.
const GUEST: &str = r"
apiVersion: apps/v1
kind: Deployment
metadata: {name: guest}
spec:
  selector: {matchLabels: {app: guest}}
  template:
    metadata: {labels: {app: guest}}
    spec:
      affinity:
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - {weight: 100, preference: {matchFields: [{key: metadata.name, operator: In, values: [NODE]}]}}
      containers: [{name: c, image: coracle.local/hello}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: guest}
spec: {maxUnavailable: 0, selector: {matchLabels: {app: guest}}}
";

#[derive(Clone, Copy, Debug)]
enum Client {
    CommandLine,
    Console,
}

struct Site {
    lab: Lab,
    browser: Browser,
    registry: Registry,
    files: TempDir,
    console: String,
}

pub fn operations_outlast_their_client_and_their_leader() {
    require_programs(&["chromium", "skopeo"]);
    let mut site = Site::start();
    for (client, old, new) in [(Client::CommandLine, "1", "2"), (Client::Console, "2", "3")] {
        site.up();
        site.stops_and_starts(client, old);
        site.restarts(client, old);
        site.updates(client, new);
        site.rolls_back(client, new);

        site.interrupt(client, "compose -p shop down", "Remove", "web stops");
        assert_eq!(site.take_events(), "web stops, db stops");
        assert_eq!(
            site.call("-n shop get deployments,services -o name")
                .must()
                .stdout,
            ""
        );
        site.drains(client);
    }
    site.browser.assert_without_exceptions();
}

impl Site {
    fn start() -> Site {
        let mut lab = Lab::cluster(3, 1);
        let phone = lab.add_node();
        let registry = Registry::start_private(lab.host());
        let address = &registry.address;
        let settings = json!({
            "mirrors": {"registry.invalid": {"endpoint": [format!("http://{address}")]}},
            "configs": {address: {"auth": {"username": "tester", "password": "secret"}}},
        });
        for node in &lab.nodes[..phone] {
            fs::write(
                node.data_dir().join("registries.yaml"),
                settings.to_string(),
            )
            .unwrap();
        }

        let [server, agent] = [0, AGENT].map(|node| lab.address(node).to_string());
        let site = Site {
            browser: Browser::start(&lab.network_namespace(phone)),
            console: link(&lab.nodes[0], &["--admin"]).replace(&server, &agent),
            files: tempfile::tempdir().unwrap(),
            registry,
            lab,
        };
        site.browser.resize(390, 844);
        site.push("1");
        site
    }

    fn server(&self) -> &TestNode {
        &self.lab.nodes[0]
    }

    fn call(&self, line: &str) -> CommandResult {
        self.server().coracle(&line.split(' ').collect::<Vec<_>>())
    }

    fn push(&self, mark: &str) {
        let archive = self.registry.directory.path().join("image.tar");
        busybox::write_archive_marked(&archive, mark);
        self.registry.push(&archive, "shop:1");
    }

    fn up(&self) {
        let (file, shared) = (
            self.registry.directory.path().join("compose.yaml"),
            self.files.path(),
        );
        let text = SHOP.replace("NODE", &self.lab.nodes[AGENT].name);
        fs::write(&file, text.replace("SHARED", &shared.to_string_lossy())).unwrap();
        self.call(&format!("compose -f {} up --wait", file.display()))
            .must();
        self.await_event("web runs");
        self.take_events();
    }

    fn events(&self) -> String {
        fs::read_to_string(self.files.path().join("events")).unwrap_or_default()
    }

    fn await_event(&self, event: &str) {
        assert!(
            eventually(|| seen(self.events()).contains(event)),
            "{event}"
        );
    }

    fn take_events(&self) -> String {
        let events = self.events();
        fs::write(self.files.path().join("events"), "").unwrap();
        events.lines().map(str::trim).collect::<Vec<_>>().join(", ")
    }

    fn operations(&self) -> Vec<Value> {
        serde_json::from_str(&self.call("operation ls -o json").stdout).unwrap_or_default()
    }

    /// Returns the command, which still runs.
    fn order(&self, client: Client, line: &str, button: &str) -> Option<Background> {
        if let Client::CommandLine = client {
            let mut command = coracle();
            command.env("KUBECONFIG", self.server().kubeconfig());
            return Some(Background::start(command.args(line.split(' '))));
        }

        self.browser.open(&self.console);
        if button.starts_with("Empty") {
            self.browser.resize(1280, 800);
            for label in ["Nodes", &self.lab.nodes[AGENT].name, button, "Empty it"] {
                self.browser.press(label);
            }
            return None;
        }
        self.browser.press("Apps");
        self.browser.press("shop");
        if button.starts_with("Undo") {
            self.browser.press("web");
        }
        self.browser.press(button);
        if button != "Start" {
            self.browser.see("?\n");
            self.browser.press(button);
        }
        None
    }

    /// Holds the services from before the order until a new leader has it. `middle` is the event after which both are killed.
    fn interrupt(&mut self, client: Client, line: &str, button: &str, middle: &str) {
        let hold = self.files.path().join("hold");
        fs::write(&hold, "").unwrap();
        let command = self.order(client, line, button);
        self.await_event(middle);
        assert_eq!(self.operations()[0]["state"], "running");
        self.kill_client_and_leader(command);

        fs::remove_file(&hold).unwrap();
        self.await_success();
    }

    fn kill_client_and_leader(&mut self, command: Option<Background>) {
        drop(command);
        self.browser.open("about:blank");
        let leader = self.lab.await_voters(0, 3);
        self.lab.nodes[leader].kill_hard();

        let asked = (leader + 1) % 3;
        assert!(eventually(
            || seen(self.lab.leader(asked)).is_some_and(|new| new != leader)
        ));
        self.lab.nodes[leader].up();
    }

    fn await_success(&self) {
        let mut ended = Value::Null;
        assert!(eventually(|| {
            ended = seen(self.operations()).pop().unwrap_or_default();
            matches!(
                ended["state"].as_str(),
                Some("done" | "failed" | "cancelled")
            )
        }));
        assert_eq!(ended["state"], "done", "{ended}");
        self.call(&format!(
            "operation cancel {}",
            ended["id"].as_str().unwrap()
        ))
        .must();
    }

    fn stops_and_starts(&mut self, client: Client, mark: &str) {
        self.interrupt(client, "compose -p shop stop", "Stop", "web stops");
        assert_eq!(self.take_events(), "web stops, db stops");
        self.call("compose -p shop logs")
            .must_say("web runs")
            .must_say("db runs");

        self.interrupt(client, "app start shop", "Start", "db runs");
        self.await_event("web runs");
        assert_eq!(
            self.take_events(),
            format!("db runs {mark}, web runs {mark}")
        );
    }

    fn restarts(&mut self, client: Client, mark: &str) {
        self.interrupt(client, "app restart shop", "Restart", "db stops");
        self.await_event("web runs");
        let each_once = format!("db stops, db runs {mark}, web stops, web runs {mark}");
        assert_eq!(self.take_events(), each_once);
    }

    /// The registry needs a login, and holds the pulls.
    fn updates(&mut self, client: Client, mark: &str) {
        self.server().apply(SENSORS);
        self.call("-n shop rollout status daemonset/sensor").must();
        self.push(mark);

        self.registry.set_frozen(true);
        let command = self.order(client, "app update shop", "Update");
        assert!(eventually(|| json!(seen(self.operations()))
            .to_string()
            .contains("Pulling on")));
        self.kill_client_and_leader(command);
        self.registry.set_frozen(false);
        self.await_success();

        self.await_event("web runs");
        let events = self.take_events();
        let starts: Vec<&str> = events
            .split(", ")
            .filter(|event| !event.ends_with("stops"))
            .collect();
        assert_eq!(
            starts,
            ["db runs", "migrates", "web runs"].map(|event| format!("{event} {mark}"))
        );
        let marks = || self.call("-n shop logs -l app=sensor").stdout;
        assert!(eventually(|| seen(marks()) == format!("{mark}\n").repeat(4)));
        self.call("-n shop delete daemonset sensor").must();
    }

    /// A second rollback would bring the change back.
    fn rolls_back(&mut self, client: Client, mark: &str) {
        self.call("-n shop set env deployment/web TOWN=Ely").must();
        self.await_event("Ely");
        self.take_events();

        self.interrupt(client, "app undo shop web", "Undo last change", "web stops");
        self.await_event("web runs");
        assert_eq!(self.take_events(), format!("web stops, web runs {mark}"));
    }

    fn drains(&mut self, client: Client) {
        let name = self.lab.nodes[AGENT].name.clone();
        self.server().apply(&GUEST.replace("NODE", &name));
        self.call("rollout status deployment/guest").must();

        let command = self.order(
            client,
            &format!("node maintenance {name}"),
            "Empty for maintenance",
        );
        wait_for_output(|| self.call("node maintenance"), &["disruption budget"]);
        self.kill_client_and_leader(command);
        self.call("delete pdb guest").must();
        wait_for_output(
            || self.call("node maintenance"),
            &["It is safe to switch off"],
        );
        assert!(!self.call("get pods -o wide").must().stdout.contains(&name));

        self.call(&format!("node maintenance {name} --end")).must();
        self.call("delete deployment guest").must();
    }
}
