//! An agent at its limits for a chosen time: `cargo bench --bench agent_load -- --minutes 60` (as root).
//!
//! A server and an agent run in network namespaces. The agent has 110 pods that mount 500 ConfigMaps and Secrets, while
//! users follow 50 logs and keep 50 commands open. All the time pods are replaced and objects changed, so deletions,
//! statuses and new files must get through. It fails if the agent was ever not Ready. `--logs N` and `--execs N` change
//! the number of open streams.
#![allow(clippy::indexing_slicing, clippy::string_slice, clippy::unwrap_used)]

#[path = "../tests/common/mod.rs"]
mod common;
#[path = "gauge/mod.rs"]
mod gauge;

use common::busybox;
use common::lab::Lab;
use common::{CommandResult, TestNode};
use coracle_client::https::HttpsTransport;
use coracle_client::kubeconfig::{self, Sources};
use coracle_client::{Client, ClientError};
use gauge::{Rows, cpu_ticks, mib, peak_bytes, rss_bytes, seconds};
use http::Method;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Child, ExitCode, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

const PODS: usize = 110;
const OBJECTS: usize = 500;
/// Time for all pods to start, enough for a debug build on two busy cores.
const START_MAX: Duration = Duration::from_mins(10);
/// Interval between checks of the agent's Node and Lease.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Pods that are replaced in turn. Nobody follows their logs or runs commands in them.
const REPLACED: std::ops::Range<usize> = 50..60;
/// Interval between changes. Each changes an object and replaces a pod.
const CHANGE_INTERVAL: Duration = Duration::from_secs(20);
/// Pause before a stream that ended early is opened again.
const REOPEN_DELAY: Duration = Duration::from_secs(20);

/// An option's number, or its default.
fn option(name: &str, otherwise: usize) -> usize {
    let mut arguments = std::env::args().skip_while(|argument| argument != name);
    let value = arguments.nth(1);
    value.map_or(otherwise, |value| value.parse().unwrap())
}

fn main() -> ExitCode {
    if !common::is_root() {
        println!("benches/agent_load needs root: it starts real nodes. NOT RUN.");
        return ExitCode::SUCCESS;
    }
    let _ = rustls::crypto::ring::default_provider().install_default();
    let duration = Duration::from_secs(60 * option("--minutes", 5) as u64);
    let (logs, execs) = (option("--logs", 50), option("--execs", 50));
    let lab = Lab::cluster(1, 1);
    let (server, agent) = (&lab.nodes[0], &lab.nodes[1]);
    let mut rows = Rows::default();
    import_busybox(server, &agent.name);
    rows.push(
        format!("{PODS} pods with {OBJECTS} objects, all running"),
        seconds(fill(server, &agent.name)),
        "",
    );

    let open = OpenStreams::new();
    let mut users: Vec<JoinHandle<()>> = (0..logs)
        .map(|number| open.clone().follow(server, number))
        .collect();
    users.extend((0..execs).map(|number| open.clone().run(server, number)));
    let (processes, start) = ([server.pid(), agent.pid()], Instant::now());
    let ticks = processes.map(cpu_ticks);
    let measurements = watch(server, agent, duration, &open);
    for (name, (pid, ticks)) in ["server", "agent"].iter().zip(processes.iter().zip(ticks)) {
        let used = (cpu_ticks(*pid) - ticks) as f64 / start.elapsed().as_secs_f64();
        rows.push(
            format!("CPU of the {name}"),
            format!("{used:.2} % of one core"),
            "",
        );
        let memory = format!(
            "{}, at most {}",
            mib(rss_bytes(*pid)),
            mib(peak_bytes(*pid))
        );
        rows.push(format!("RSS of the {name}"), memory, "");
    }
    rows.push(
        "logs and commands open at the end",
        format!("{} of {}", open.now.load(Ordering::Relaxed), logs + execs),
        "all",
    );
    rows.push(
        "of these, ended early",
        open.broken.load(Ordering::Relaxed).to_string(),
        "0",
    );
    open.over.store(true, Ordering::Relaxed);
    measurements.report(&mut rows);
    rows.print();
    // The streams end with the nodes.
    drop(lab);
    for user in users {
        let _ = user.join();
    }
    if measurements.unready.is_empty() {
        return ExitCode::SUCCESS;
    }
    println!(
        "The agent was not Ready throughout:\n{}",
        measurements.unready.join("\n")
    );
    ExitCode::FAILURE
}

fn import_busybox(server: &TestNode, agent: &str) {
    let archive = server.data_dir().join("busybox.tar");
    busybox::write_archive(&archive);
    let archive = archive.to_str().unwrap();
    let import = ["image", "import", archive, "--node", agent];
    server.coracle(&import).must();
}

/// An object and a volume that mounts it. Every other one is a Secret.
fn object(number: usize, value: &str) -> (Value, Value) {
    let name = format!("object-{number}");
    let volume = if number.is_multiple_of(2) {
        json!({"configMap": {"name": name}})
    } else {
        json!({"secret": {"secretName": name}})
    };
    let object = if number.is_multiple_of(2) {
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"k": value}})
    } else {
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": {"k": value}})
    };
    (object, volume)
}

/// A pod that mounts its share of the objects and logs a line now and then.
fn pod_of(number: usize, node: &str) -> Value {
    let objects = (number..OBJECTS).step_by(PODS);
    let (mut volumes, mut mounts) = (Vec::new(), Vec::new());
    for one in objects {
        let name = format!("v{one}");
        let mut volume = object(one, "").1;
        volume["name"] = name.clone().into();
        volumes.push(volume);
        mounts.push(json!({"name": name, "mountPath": format!("/objects/{one}")}));
    }
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": format!("load-{number}")},
        "spec": {"nodeName": node, "terminationGracePeriodSeconds": 0, "volumes": volumes, "containers": [{
            "name": "main", "image": busybox::IMAGE, "imagePullPolicy": "Never",
            "command": ["sh", "-c", "while :; do echo here; sleep 10; done"], "volumeMounts": mounts}]},
    })
}

fn apply(server: &TestNode, items: Vec<Value>) -> CommandResult {
    let list = json!({"apiVersion": "v1", "kind": "List", "items": items});
    server.kubectl_input(&["apply", "-f", "-"], &list.to_string())
}

/// Creates the objects and pods. Returns the time until all pods run.
fn fill(server: &TestNode, node: &str) -> Duration {
    apply(
        server,
        (0..OBJECTS).map(|one| object(one, "first").0).collect(),
    )
    .must();
    let start = Instant::now();
    apply(server, (0..PODS).map(|one| pod_of(one, node)).collect()).must();
    loop {
        let phases = server.value("default", "pods", "{.items[*].status.phase}");
        if phases
            .split(' ')
            .filter(|phase| *phase == "Running")
            .count()
            == PODS
        {
            return start.elapsed();
        }
        assert!(start.elapsed() < START_MAX, "the pods do not run: {phases}");
        std::thread::sleep(CHECK_INTERVAL);
    }
}

/// The users' open streams.
struct OpenStreams {
    now: AtomicUsize,
    broken: AtomicUsize,
    over: AtomicBool,
}

impl OpenStreams {
    fn new() -> Arc<OpenStreams> {
        Arc::new(OpenStreams {
            now: AtomicUsize::new(0),
            broken: AtomicUsize::new(0),
            over: AtomicBool::new(false),
        })
    }

    fn follow(self: Arc<OpenStreams>, server: &TestNode, number: usize) -> JoinHandle<()> {
        let mut command = server.kubectl_command();
        command.args(["logs", "--follow", "--tail=1", &format!("load-{number}")]);
        self.keep_open(command)
    }

    fn run(self: Arc<OpenStreams>, server: &TestNode, number: usize) -> JoinHandle<()> {
        let mut command = server.kubectl_command();
        let script = "while :; do echo here; sleep 10; done";
        // Counted from the other end, so that there are pods with a log follower, with a command, with both and with
        // neither.
        let pod = format!("load-{}", PODS - 1 - number % PODS);
        command.args(["exec", &pod, "--", "sh", "-c", script]);
        self.keep_open(command)
    }

    /// Restarts the command whenever it ends. It counts as open after its first output.
    fn keep_open(self: Arc<OpenStreams>, mut command: std::process::Command) -> JoinHandle<()> {
        command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        std::thread::spawn(move || {
            while !self.over.load(Ordering::Relaxed) {
                let mut child = command.spawn().unwrap();
                self.read(&mut child);
                let _ = child.kill();
                let ended = child.wait_with_output().unwrap();
                if self.over.load(Ordering::Relaxed) {
                    return;
                }
                self.broken.fetch_add(1, Ordering::Relaxed);
                eprintln!("a stream ended: {}", String::from_utf8_lossy(&ended.stderr));
                std::thread::sleep(REOPEN_DELAY);
            }
        })
    }

    fn read(&self, child: &mut Child) {
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        if !matches!(lines.next(), Some(Ok(_))) {
            return;
        }
        self.now.fetch_add(1, Ordering::Relaxed);
        // There is a line every ten seconds, so the loop soon notices that the test is over.
        for line in lines {
            if line.is_err() || self.over.load(Ordering::Relaxed) {
                break;
            }
        }
        self.now.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The measurements.
#[derive(Default)]
struct Measurements {
    /// Times at which the agent was not Ready, with its Node's condition.
    unready: Vec<String>,
    /// Times between renewals of its Lease.
    heartbeats: Vec<Duration>,
    /// Times from a pod's deletion until its successor ran.
    replaced: Vec<Duration>,
    /// Times from an object's change until a pod's volume showed it.
    updated: Vec<Duration>,
    /// Commands that failed.
    failed: usize,
}

impl Measurements {
    /// Returns whether a command succeeded. One that failed is counted and tried again later.
    fn check(&mut self, ran: &CommandResult) -> bool {
        if !ran.ok {
            self.failed += 1;
            eprintln!("kubectl failed: {}", ran.stderr);
        }
        ran.ok
    }

    fn report(&self, rows: &mut Rows) {
        let mut add_row = |what: &str, times: &[Duration], expected| {
            let mut times = times.to_vec();
            times.sort();
            let at =
                |part: usize| times.get((times.len() * part / 100).min(times.len().max(1) - 1));
            let figure = |part| at(part).map_or_else(|| "-".to_owned(), |time| seconds(*time));
            let figures = format!("{}, {}, {}", figure(50), figure(99), figure(100));
            rows.push(
                format!("{what}: p50, p99, longest of {}", times.len()),
                figures,
                expected,
            );
        };
        add_row("between heartbeats", &self.heartbeats, "10 s, < 40 s");
        add_row(
            "a pod deleted and its successor running",
            &self.replaced,
            "",
        );
        add_row("a changed object in its pod's volume", &self.updated, "");
        let unready = self.unready.len().to_string();
        rows.push("checks at which the agent was not Ready", unready, "0");
        rows.push("commands that failed", self.failed.to_string(), "0");
    }
}

/// Checks the agent every second. Every 20 seconds it changes an object and replaces a pod.
fn watch(
    server: &TestNode,
    agent: &TestNode,
    duration: Duration,
    open: &OpenStreams,
) -> Measurements {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let sources = Sources {
        explicit: Some(server.kubeconfig()),
        ..Sources::default()
    };
    let endpoint = kubeconfig::load(&sources, None).unwrap();
    let client = Client::new(HttpsTransport::new(&endpoint).unwrap());
    let files = files(agent);
    let mut measurements = Measurements::default();
    let (start, mut last_report) = (Instant::now(), Instant::now());
    let (mut round, mut beat) = (0, None);
    let (mut replacing, mut showing): (Option<Replacement>, Option<(usize, Instant)>) =
        (None, None);
    while start.elapsed() < duration {
        std::thread::sleep(CHECK_INTERVAL);
        let get = |uri: &str| runtime.block_on(client.send_value(Method::GET, uri, None));
        check_agent(&get, &agent.name, start, &mut beat, &mut measurements);
        if start.elapsed() >= CHANGE_INTERVAL * (round + 1)
            && replacing.is_none()
            && showing.is_none()
        {
            round += 1;
            let replaced = REPLACED.start + round as usize % REPLACED.len();
            let changed = round as usize % REPLACED.start;
            if measurements.check(&apply(server, vec![object(changed, &round.to_string()).0])) {
                showing = Some((changed, Instant::now()));
            }
            if measurements.check(&delete(server, replaced)) {
                replacing = Some(Replacement::begin(replaced));
            }
        }
        if let Some((changed, since)) = showing
            && std::fs::read_to_string(&files[&changed]).is_ok_and(|text| text == round.to_string())
        {
            measurements.updated.push(since.elapsed());
            showing = None;
        }
        if let Some(one) = &mut replacing
            && one.advance(&get, server, &agent.name, &mut measurements)
        {
            measurements.replaced.push(one.since.elapsed());
            replacing = None;
        }
        if last_report.elapsed() >= Duration::from_mins(1) {
            last_report = Instant::now();
            let [of_server, of_agent] = [server, agent].map(|node| mib(rss_bytes(node.pid())));
            eprintln!(
                "{}: {} streams open, {} ended; {} checks not Ready; longest heartbeat {}; RSS {of_server}, {of_agent}",
                seconds(start.elapsed()),
                open.now.load(Ordering::Relaxed),
                open.broken.load(Ordering::Relaxed),
                measurements.unready.len(),
                seconds(
                    measurements
                        .heartbeats
                        .iter()
                        .max()
                        .copied()
                        .unwrap_or_default()
                ),
            );
        }
    }
    measurements
}

/// The file that shows each object in a pod's volume, on this machine.
fn files(agent: &TestNode) -> BTreeMap<usize, PathBuf> {
    let mut found = BTreeMap::new();
    for path in common::files_below(&agent.run_dir()) {
        let mut parts = path.components().rev();
        let (key, volume) = (parts.next(), parts.nth(1));
        let volume =
            volume.and_then(|part| part.as_os_str().to_str()?.strip_prefix('v')?.parse().ok());
        if let (true, Some(number)) = (key.is_some_and(|key| key.as_os_str() == "k"), volume) {
            // Through the symbolic link that always points to the current content.
            let root = path.parent().and_then(std::path::Path::parent).unwrap();
            found.insert(number, agent.run_dir().join(root).join("k"));
        }
    }
    assert_eq!(found.len(), OBJECTS, "volumes with files of objects");
    found
}

/// Records whether the agent is Ready, and when it last renewed its Lease.
fn check_agent(
    get: &impl Fn(&str) -> Result<Value, ClientError>,
    agent: &str,
    start: Instant,
    beat: &mut Option<(Value, Instant)>,
    measurements: &mut Measurements,
) {
    let node = get(&format!("/api/v1/nodes/{agent}"));
    let conditions = node
        .as_ref()
        .ok()
        .and_then(|node| node["status"]["conditions"].as_array());
    let ready = conditions.and_then(|all| all.iter().find(|one| one["type"] == "Ready"));
    if ready.is_none_or(|ready| ready["status"] != "True") {
        let condition = ready.map_or_else(|| format!("{node:?}"), Value::to_string);
        measurements
            .unready
            .push(format!("{}: {condition}", seconds(start.elapsed())));
    }
    let lease = get(&format!(
        "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/{agent}"
    ));
    let renewed = lease.map(|lease| lease["spec"]["renewTime"].clone());
    let Ok(renewed) = renewed else {
        return;
    };
    if beat.as_ref().is_some_and(|(time, _)| *time == renewed) {
        return;
    }
    if let Some((_, last)) = beat {
        measurements.heartbeats.push(last.elapsed());
    }
    *beat = Some((renewed, Instant::now()));
}

/// A pod that is being replaced.
struct Replacement {
    number: usize,
    since: Instant,
    is_made: bool,
}

fn delete(server: &TestNode, number: usize) -> CommandResult {
    server.kubectl(&["delete", "pod", &format!("load-{number}"), "--wait=false"])
}

impl Replacement {
    fn begin(number: usize) -> Replacement {
        Replacement {
            number,
            since: Instant::now(),
            is_made: false,
        }
    }

    /// Creates the successor once the pod is gone. Returns true once it runs.
    fn advance(
        &mut self,
        get: &impl Fn(&str) -> Result<Value, ClientError>,
        server: &TestNode,
        agent: &str,
        measurements: &mut Measurements,
    ) -> bool {
        let pod = get(&format!(
            "/api/v1/namespaces/default/pods/load-{}",
            self.number
        ));
        match pod {
            Err(error) if error.is_not_found() && !self.is_made => {
                self.is_made = measurements.check(&apply(server, vec![pod_of(self.number, agent)]));
                false
            }
            Ok(pod) => self.is_made && pod["status"]["phase"] == "Running",
            Err(_) => false,
        }
    }
}
