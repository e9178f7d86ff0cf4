//! `up`, the manifests folder and releases change a Compose project in the same way.

use crate::busybox::write_archive_named;
use crate::common::background::Background;
use crate::common::power::power_off;
use crate::common::{CommandResult, TestNode, coracle, eventually, run, seen, wait_for_output};
use crate::lab::Lab;
use rand::SeedableRng;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom;
use serde_json::Value;
use std::fs;
use std::path::PathBuf;
use tempfile::TempDir;

tests![
    the_same_history_ends_the_same_in_all_three_ways,
    a_change_that_cannot_work_stops_nothing,
    a_killed_up_changes_all_services_or_none,
    a_service_that_ends_badly_is_reported
];

const IMAGE: &str = "test.local/shop:1";
/// `db` is slow to start, `migrate` notes each of its runs, and `proxy` resolves its backend only once.
const SHOP: &str = r#"
name: $NAME
x-common: &common
  image: test.local/shop:1
  init: true
  stop_grace_period: 1s
services:
  db:
    <<: *common
    restart: always
    command: sh -c 'sleep 2; exec httpd -f -h /etc'
    healthcheck: {test: 'wget -qO- http://127.0.0.1/mark', interval: 1s}
  migrate:
    <<: *common
    volumes: ['data:/v']
    command: sh -c 'echo $SCHEMA >> /v/runs; sync /v/runs /v; [ $SCHEMA != broken ] && echo $SCHEMA > /v/schema'
    depends_on: {db: {condition: service_healthy}}
  api:
    <<: *common
    restart: always
    volumes: ['data:/v', './conf:/conf']
    command:
    - sh
    - -c
    - |
      wget -qO /dev/null http://db/mark || echo early >> /v/runs
      mkdir -p /www; echo api $API schema `cat /v/schema` files `ls /conf` > /www/index.html
      exec httpd -f -h /www
    depends_on: {db: {condition: service_healthy}, migrate: {condition: service_completed_successfully}}
  proxy:
    <<: *common
    restart: always
    command:
    - sh
    - -c
    - |
      address=`nslookup -type=a api | awk '/^Name:/ {getline; print $$2}'`
      [ -n "$$address" ] && exec nc -ll -p 80 -e nc -w 5 $$address 80
    ports: ['$PORT:80']
    depends_on: {api: {condition: service_started, restart: true}}
  $WORKER:
    <<: *common
    restart: always
    volumes: ['data:/v']
    command: sleep 9999
volumes: {data: {}}
"#;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Way {
    Up,
    Folder,
    Release,
}

const WAYS: [Way; 3] = [Way::Up, Way::Folder, Way::Release];

#[derive(Debug, Clone, Copy)]
enum Event {
    Migration,
    NewApi,
    RenamedWorker,
    OtherFile,
    /// Its rollback also takes a new file away.
    BrokenMigration,
    Reboot,
    Eviction,
}

#[derive(Clone)]
struct Version {
    schema: String,
    api: usize,
    worker: String,
    file: String,
}

struct Site {
    lab: Lab,
    files: TempDir,
    releases: u64,
}

impl Version {
    fn first() -> Version {
        Version {
            schema: "0".to_owned(),
            api: 0,
            worker: "worker".to_owned(),
            file: "first".to_owned(),
        }
    }

    fn page(&self) -> String {
        format!(
            "api {} schema {} files {}\n",
            self.api, self.schema, self.file
        )
    }
}

impl Way {
    fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    fn port(self) -> usize {
        8081 + self as usize
    }
}

impl Site {
    fn start() -> Site {
        let mut site = Site {
            lab: Lab::new(),
            files: tempfile::tempdir().unwrap(),
            releases: 0,
        };
        let key = site.release("keygen key").must().stdout;
        fs::create_dir(site.path("manifests")).unwrap();
        let options = [
            format!("--apply-dir={}", site.path("manifests").display()),
            format!("--release-channel={}", site.path("channel").display()),
            format!("--release-key={}", key.trim()),
            "--release-interval=1".to_owned(),
        ];
        site.lab = Lab::cluster_with(&options.each_ref().map(String::as_str), 1, 0);

        let archive = site.path("image.tar");
        write_archive_named(&archive, IMAGE, "db", 0);
        site.node()
            .coracle(&["image", "import", archive.to_str().unwrap()])
            .must();
        site
    }

    fn node(&self) -> &TestNode {
        &self.lab.nodes[0]
    }

    fn path(&self, name: &str) -> PathBuf {
        self.files.path().join(name)
    }

    fn release(&self, line: &str) -> CommandResult {
        run(coracle()
            .arg("release")
            .args(line.split(' '))
            .current_dir(self.files.path()))
    }

    fn directory(&self, way: Way) -> PathBuf {
        match way {
            Way::Folder => self.path("manifests/folder"),
            _ => self.path(&way.name()),
        }
    }

    /// Replaces the project's directory as a whole.
    fn write(&self, way: Way, version: &Version, edit: impl Fn(String) -> String) {
        let (new, directory) = (self.path("new"), self.directory(way));
        fs::create_dir_all(new.join("conf")).unwrap();
        fs::write(
            new.join("conf").join(&version.file),
            version.api.to_string(),
        )
        .unwrap();
        let text = SHOP
            .replace("$NAME", &way.name())
            .replace("$PORT", &way.port().to_string())
            .replace("$SCHEMA", &version.schema)
            .replace("$API", &version.api.to_string())
            .replace("$WORKER", &version.worker);
        fs::write(new.join("compose.yaml"), edit(text)).unwrap();

        if directory.exists() {
            let old = self.path("old");
            fs::rename(&directory, &old).unwrap();
            fs::rename(new, directory).unwrap();
            coracle_host::remove_dir_all(old).unwrap();
        } else {
            fs::rename(new, directory).unwrap();
        }
    }

    fn up(&self) -> CommandResult {
        let file = self.directory(Way::Up).join("compose.yaml");
        let file = file.to_str().unwrap();
        self.node().coracle(&[
            "compose",
            "-f",
            file,
            "up",
            "-d",
            "--binds=copied",
            "--remove-orphans",
            "--wait-timeout",
            "120",
        ])
    }

    fn publish(&mut self) {
        self.release("build release --image image.tar --channel channel --key key --stable-for 1 --refuse-losses=false")
            .must();
        self.releases += 1;
    }

    #[track_caller]
    fn await_release(&self, pointer: &str) {
        let status = || {
            serde_json::from_str::<Value>(
                &self
                    .node()
                    .coracle(&["release", "status", "-o=json"])
                    .stdout,
            )
            .unwrap_or_default()
        };
        let has_number = |status: Value| {
            status.pointer(pointer) == Some(&self.releases.into()) && status["trying"].is_null()
        };
        assert!(
            eventually(|| has_number(seen(status()))),
            "{}",
            self.node().log()
        );
    }

    /// Returns the result of `up`.
    fn deploy(&mut self, version: &Version) -> CommandResult {
        for way in WAYS {
            self.write(way, version, |text| text);
        }
        self.publish();
        self.up()
    }

    fn page(&self, way: Way) -> String {
        let url = format!("http://{}:{}", self.lab.address(0), way.port());
        run(std::process::Command::new("busybox")
            .args(["timeout", "5", "wget", "-Y", "off", "-qO-", &url]))
        .stdout
    }

    fn inside(&self, way: Way, workload: &str, script: &str) -> CommandResult {
        let workload = format!("deployment/{workload}");
        self.node().coracle(&[
            "-n",
            &way.name(),
            "exec",
            &workload,
            "--",
            "sh",
            "-c",
            script,
        ])
    }

    /// Each with the times at which its containers started.
    fn pods(&self, way: Way) -> String {
        let template = "-o=jsonpath={range .items[*]}{.metadata.name} {.status.containerStatuses[*].state.running.startedAt};{end}";
        let arguments = [
            "get",
            "pods",
            "-n",
            &way.name(),
            "-l=coracle.dev/compose-service",
            template,
        ];
        self.node().kubectl(&arguments).must().stdout
    }

    #[track_caller]
    fn await_version(&self, way: Way, version: &Version, runs: &[String]) {
        let services = format!("api db migrate proxy {}", version.worker);
        let names = "-o=jsonpath={.items[*].metadata.name}";
        let found = || {
            let deployments =
                self.node()
                    .kubectl(&["get", "deployments", "-n", &way.name(), names]);
            let runs = self.inside(way, "api", "cat /v/runs").stdout;
            (
                way,
                deployments.stdout,
                self.page(way),
                runs.lines().map(str::to_owned).collect::<Vec<_>>(),
            )
        };
        let expected = (way, services, version.page(), runs.to_vec());
        assert!(
            eventually(|| seen(found()) == expected),
            "expected {expected:?}\n{}",
            self.node().log()
        );
    }
}

/// `COMPOSE_SEED` chooses another order of the events.
fn the_same_history_ends_the_same_in_all_three_ways() {
    use Event::{BrokenMigration, Eviction, Migration, NewApi, OtherFile, Reboot, RenamedWorker};
    let seed = std::env::var("COMPOSE_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut history = [
        Migration,
        NewApi,
        RenamedWorker,
        OtherFile,
        BrokenMigration,
        Reboot,
        Eviction,
    ];
    history.shuffle(&mut SmallRng::seed_from_u64(seed));
    eprintln!("seed {seed}: {history:?}");

    let mut site = Site::start();
    let mut version = Version::first();
    site.deploy(&version).must();
    site.await_release("/running");
    // The runs that somebody has asked for.
    let mut runs = WAYS.map(|_| vec![version.schema.clone()]);

    for (step, event) in (1..).zip(history) {
        for (way, runs) in WAYS.into_iter().zip(&runs) {
            site.await_version(way, &version, runs);
        }
        eprintln!("step {step}: {event:?}");

        let [by_up, by_folder, by_release] = &mut runs;
        match event {
            Migration => {
                (version.schema, version.api) = (step.to_string(), step);
                by_folder.push(version.schema.clone());
                by_release.push(version.schema.clone());
            }
            NewApi => version.api = step,
            RenamedWorker => version.worker = format!("worker{step}"),
            OtherFile => version.file = format!("file{step}"),
            BrokenMigration => {
                let broken = Version {
                    schema: "broken".to_owned(),
                    file: "broken".to_owned(),
                    ..version.clone()
                };
                site.deploy(&broken).must_fail_with("exited with code 1");
                site.await_release("/undone/number");
                wait_for_output(
                    || site.inside(Way::Folder, &version.worker, "cat /v/runs"),
                    &["broken"],
                );

                // A person undoes the other two, which is a change of its own.
                for way in [Way::Up, Way::Folder] {
                    site.write(way, &version, |text| text);
                }
                site.up().must();
                by_up.extend([broken.schema.clone(), version.schema.clone()]);
                by_folder.extend([broken.schema.clone(), version.schema.clone()]);
                by_release.push(broken.schema);
                continue;
            }
            Reboot => {
                site.lab.nodes[0].kill_hard();
                power_off(site.node());
                site.lab.nodes[0].up();
                continue;
            }
            Eviction => {
                for way in WAYS {
                    site.node()
                        .kubectl(&["delete", "pods", "--all", "-n", &way.name()])
                        .must();
                }
                continue;
            }
        }

        // As under Docker, each `up` asks for the one-shots.
        by_up.push(version.schema.clone());
        site.deploy(&version).must();
        site.await_release("/running");
    }
    for (way, runs) in WAYS.into_iter().zip(&runs) {
        site.await_version(way, &version, runs);
    }
}

fn a_change_that_cannot_work_stops_nothing() {
    let mut site = Site::start();
    let first = Version::first();
    site.deploy(&first).must();
    site.await_release("/running");
    for way in WAYS {
        site.await_version(way, &first, std::slice::from_ref(&first.schema));
        site.inside(way, "api", "echo mine > /conf/first").must();
        let level = "pod-security.kubernetes.io/enforce=baseline";
        site.node()
            .kubectl(&["label", "namespace", &way.name(), level])
            .must();
    }
    let before = WAYS.map(|way| site.pods(way));

    let forbidden = |text: String| text.replace("  db:\n", "  db:\n    cap_add: [NET_ADMIN]\n");
    let missing = |text: String| {
        text.replace(
            "  db:\n",
            "  db:\n    image: test.local/typo:1\n    pull_policy: never\n",
        )
    };
    let unchanged = |text| text;
    let edited = Version {
        api: 1,
        ..first.clone()
    };
    for (version, edit, cause, ways) in [
        (
            &first,
            &forbidden as &dyn Fn(String) -> String,
            "NET_ADMIN",
            &WAYS[..],
        ),
        // No release can be built without its images.
        (&first, &missing, "cannot be pulled", &WAYS[..2]),
        (&edited, &unchanged, "./conf/first changed both", &WAYS[..]),
    ] {
        for way in ways {
            site.write(*way, version, edit);
        }
        site.up().must_fail_with(cause);
        wait_for_output(|| site.node().kubectl(&["get", "manifests"]), &[cause]);
        if ways.contains(&Way::Release) {
            site.publish();
            wait_for_output(|| site.node().coracle(&["release", "status"]), &[cause]);
        }
        assert_eq!(WAYS.map(|way| site.pods(way)), before, "{cause}");
    }
}

fn a_killed_up_changes_all_services_or_none() {
    let site = Site::start();
    let file = site.path("compose.yaml");
    let create = |mark: &str| {
        let services =
            (10..40).map(|number| format!("s{number}: {{image: '{IMAGE}', command: {mark}}}"));
        fs::write(
            &file,
            format!(
                "name: many\nservices: {{{}}}",
                services.collect::<Vec<_>>().join(", ")
            ),
        )
        .unwrap();
        let mut command = coracle();
        command
            .env("KUBECONFIG", site.node().kubeconfig())
            .args(["compose", "-f"])
            .arg(&file)
            .arg("create");
        command
    };
    let marks = "-o=jsonpath={.items[*].spec.template.spec.containers[0].args[0]}";
    let count = || {
        site.node()
            .coracle(&["get", "deployments", "-n", "many", marks])
            .stdout
            .matches("new")
            .count()
    };
    run(&mut create("old")).must();

    let mut watch = site.node().kubectl_command();
    watch.args([
        "wait",
        "-n=many",
        "deployment/s10",
        "--for=jsonpath={.spec.template.spec.containers[0].args[0]}=new",
        "--timeout=100s",
    ]);
    let command = Background::spawn(&mut create("new"));
    run(&mut watch).must();
    drop(command);
    assert!(eventually(|| seen(count()) == 30));
}

fn a_service_that_ends_badly_is_reported() {
    let site = Site::start();
    let first = Version::first();
    let status = || site.node().coracle(&["status"]);
    site.write(Way::Up, &first, |text| text);
    site.up().must();

    // The new pod of the finished one-shot has an empty log.
    let pods = ["-n=up", "-l=coracle.dev/compose-service=migrate"];
    site.node()
        .kubectl(&[&["delete", "pods"][..], &pods].concat())
        .must();
    let logs = || {
        site.node()
            .coracle(&["logs", "-n=up", "deployment/migrate"])
    };
    assert!(eventually(|| seen(logs().code) == Some(0)));

    // No service that awaits the one-shot changes.
    site.write(Way::Up, &first, |text| {
        text.replace("sh -c 'echo 0", "sh -c 'sleep 2; exit 3; echo 0")
    });
    site.up()
        .must_fail_with("service migrate exited with code 3");
    assert!(eventually(
        || seen(status().stdout).contains("exited with code 3")
    ));

    site.write(Way::Up, &first, |text| {
        text.replace("volumes: {data", "  server: {image: 'test.local/shop:1', command: sleep 3, ports: ['8090:80']}\nvolumes: {data")
    });
    site.up().must();
    assert!(eventually(
        || seen(status().stdout).contains("exited with code 0 and does not restart")
    ));
}
