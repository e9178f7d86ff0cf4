//! A large cluster of real nodes on one machine: `cargo bench --bench scale -- [NODES [PODS]]` (as root).
//!
//! The default is 200 nodes with 5,000 pods. Each node is a process in namespaces of its own, and each pod a real
//! container that sleeps. The pods are deployed and replaced, get Services, and some are replaced again. Then a third of
//! the nodes is cut off and brought back. Run it with two sizes to see what grows faster than the cluster. The default
//! takes half an hour on two cores, and up to 15 GiB.
#![allow(clippy::indexing_slicing, clippy::string_slice, clippy::unwrap_used)]

#[path = "../../tests/common/mod.rs"]
mod common;
mod echo;
#[path = "../gauge/mod.rs"]
mod gauge;
mod priority;

use common::{busybox, lab};
use gauge::{Rows, mib, seconds};
use lab::Lab;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use priority::Priority;
use serde_json::json;
use std::time::{Duration, Instant};

const SERVERS: usize = 3;
const DEPLOYMENTS: usize = 10;
/// Agents that join at the same time.
const JOINING: usize = 8;
/// Longest wait for any state.
const PATIENCE: Duration = Duration::from_mins(10);
const IMAGE: &str = "127.0.0.1:1/sleep:1";
/// An agent sees neither the mounts and log links of other nodes, nor two hierarchies of cgroup v1 whose cost grows with the
/// square of a machine's pods: each memory cgroup has counters for each file system, and each change of a cpuset visits all.
const AGENT_MOUNTS: &str = "umount -lq /run/netns /sys/fs/cgroup/memory /sys/fs/cgroup/cpuset; mount -t tmpfs logs /var/log";
const IDLE_WATCHED: Duration = Duration::from_secs(30);

struct Cluster {
    lab: Lab,
    /// Dropped after the nodes have ended.
    priority: Priority,
    leader: usize,
    pods_each: usize,
    rows: Rows,
}

fn main() {
    if !common::is_root() {
        return println!("benches/scale needs root: it starts whole nodes. NOT RUN.");
    }
    let mut sizes = std::env::args().filter_map(|word| word.parse::<usize>().ok());
    let nodes = sizes.next().unwrap_or(200);
    let pods = sizes.next().unwrap_or(nodes * 25);
    assert!((2 * SERVERS..=250).contains(&nodes), "6 to 250 nodes");
    let images = tempfile::tempdir().unwrap();
    busybox::write_archive_named(&images.path().join("sleep.tar"), IMAGE, "", 0);
    let mut lab = Lab::new();
    // All nodes have the image, as from their cards.
    lab.options = vec![format!("--image-dir={}", images.path().display())];
    lab.start_first_server();
    lab.join_nodes(SERVERS, 0);
    let mut cluster = Cluster {
        leader: lab.await_voters(0, SERVERS),
        priority: Priority::of(lab.nodes.iter().map(common::TestNode::pid)),
        lab,
        pods_each: pods / DEPLOYMENTS,
        rows: Rows::default(),
    };
    cluster.phase(&format!("{nodes} nodes join"), |cluster| {
        cluster.join(nodes);
    });
    cluster.idle("without pods");
    if cluster.pods_each > 0 {
        cluster.phase(&format!("{pods} pods start"), |cluster| {
            cluster.roll_out(DEPLOYMENTS, 1);
        });
        cluster.phase("all pods are replaced", |cluster| {
            cluster.roll_out(DEPLOYMENTS, 2);
        });
        // Each change of a Service's endpoints is work for every node, and here all nodes share the processor.
        cluster.phase("each Deployment gets a Service", |cluster| cluster.expose());
        cluster.idle("with pods");
        cluster.phase("the pods behind one Service are replaced", |cluster| {
            cluster.roll_out(1, 3);
        });
    }
    let lost = nodes - nodes / 3..nodes;
    cluster.phase(
        "a third of the nodes is cut off and counts as lost",
        |cluster| {
            lost.clone().for_each(|node| cluster.set_link(node, "down"));
            cluster.await_state("lost nodes", |cluster| cluster.ready_nodes() == lost.start);
        },
    );
    cluster.phase("they are back, and all pods ready", |cluster| {
        lost.clone().for_each(|node| cluster.set_link(node, "up"));
        cluster.await_state("all nodes", |cluster| cluster.ready_nodes() == nodes);
        cluster.await_state("all pods", |cluster| {
            cluster.pods_each == 0 || cluster.is_rolled_out()
        });
    });
    cluster.rows.print();
}

impl Drop for Cluster {
    /// Ends all pods before any link is removed: for each link the kernel visits the sysfs of each running pod.
    fn drop(&mut self) {
        self.lab
            .nodes
            .iter_mut()
            .for_each(common::TestNode::kill_hard);
        let roots: Vec<_> = (self.lab.nodes.iter())
            .map(|node| format!("/{}/", node.cgroup_root()))
            .collect();
        for process in std::fs::read_dir("/proc").unwrap().flatten() {
            let groups = std::fs::read_to_string(process.path().join("cgroup")).unwrap_or_default();
            if roots.iter().any(|root| groups.contains(root))
                && let Ok(pid) = process.file_name().to_string_lossy().parse()
            {
                let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
            }
        }
    }
}

impl Cluster {
    /// CPU ticks of each node's process.
    fn ticks(&self) -> Vec<u64> {
        let nodes = self.lab.nodes.iter();
        nodes.map(|node| gauge::cpu_ticks(node.pid())).collect()
    }

    /// CPU seconds since `before`: of the leader, and of an average agent.
    fn cpu_since(&self, before: &[u64]) -> (f64, f64) {
        let now = self.ticks();
        let used = |node: usize| (now[node] - before.get(node).unwrap_or(&0)) as f64 / 100.0;
        let agents: f64 = (SERVERS..now.len()).map(used).sum();
        (used(self.leader), agents / (now.len() - SERVERS) as f64)
    }

    fn phase(&mut self, what: &str, work: impl FnOnce(&mut Cluster)) {
        let (began, before, machine) = (Instant::now(), self.ticks(), gauge::machine_ticks());
        work(self);
        let (leader, agent) = self.cpu_since(&before);
        let machine = (gauge::machine_ticks() - machine) / 100;
        let took = seconds(began.elapsed());
        let cpu = format!("leader {leader:.1} s, an agent {agent:.2} s, the machine {machine} s");
        self.rows.push(what, format!("{took}; CPU time: {cpu}"), "");
        self.leader = self.lab.await_voters(0, SERVERS);
    }

    fn idle(&mut self, what: &str) {
        std::thread::sleep(IDLE_WATCHED);
        let pid = self.lab.nodes[self.leader].pid();
        let (before, packets) = (self.ticks(), echo::received_packets(pid));
        std::thread::sleep(IDLE_WATCHED);
        let rate = (echo::received_packets(pid) - packets) as f64 / IDLE_WATCHED.as_secs_f64();
        let (leader, agent) = self.cpu_since(&before);
        let [leader, agent] = [leader, agent].map(|used| used * 100.0 / IDLE_WATCHED.as_secs_f64());
        let echo = echo::cpu_percent(&self.lab, self.leader, rate);
        let shares = format!(
            "leader {leader:.2} % of a core, an agent {agent:.2} %; an echo of the leader's {rate:.0} packets a second {echo:.2} %, ratio {:.1}",
            leader / echo
        );
        self.rows.push(
            format!("idle {what}: CPU"),
            shares,
            "leader with 50 agents: ≤ 1 %",
        );
        let heap = |node: usize| mib(gauge::anonymous_bytes(self.lab.nodes[node].pid()));
        let [leader, voter, agent] = [self.leader, (self.leader + 1) % SERVERS, SERVERS].map(heap);
        let memory = format!("leader {leader}, another server {voter}, an agent {agent}");
        self.rows
            .push(format!("idle {what}: memory not from files"), memory, "");
    }

    fn await_state(&self, what: &str, condition: impl Fn(&Cluster) -> bool) {
        let began = Instant::now();
        while !condition(self) {
            let log = || common::tail(&self.lab.nodes[self.leader].log(), 30);
            for node in &self.lab.nodes {
                let log = || common::tail(&node.log(), 30);
                assert!(
                    gauge::rss_bytes(node.pid()) > 0,
                    "{} has ended:\n{}",
                    node.name,
                    log()
                );
            }
            assert!(began.elapsed() < PATIENCE, "waiting for {what}:\n{}", log());
            std::thread::sleep(Duration::from_secs(1));
        }
    }

    /// What `template` shows of each object of a kind.
    fn lines(&self, kind: &str, template: &str) -> Vec<String> {
        let format = format!("-o=jsonpath={{range .items[*]}}{template}{{\"\\n\"}}{{end}}");
        let listed = self.lab.nodes[0].coracle(&["get", kind, &format]);
        listed.stdout.lines().map(str::to_owned).collect()
    }

    fn ready_nodes(&self) -> usize {
        let states = self.lines("nodes", "{.status.conditions[?(@.type==\"Ready\")].status}");
        states.iter().filter(|state| *state == "True").count()
    }

    fn is_rolled_out(&self) -> bool {
        let counts = "{.status.replicas} {.status.updatedReplicas} {.status.availableReplicas}";
        let template = format!("{{.metadata.generation}} {{.status.observedGeneration}} {counts}");
        let (lines, all) = (self.lines("deployments", &template), self.pods_each);
        let is_done = |line: &&String| {
            let generation = line.split(' ').next().unwrap_or_default();
            **line == format!("{generation} {generation} {all} {all} {all}")
        };
        !lines.is_empty() && lines.iter().filter(is_done).count() == lines.len()
    }

    fn join(&mut self, nodes: usize) {
        let token = self.lab.token(&["--role=agent"]);
        for number in SERVERS..nodes {
            self.lab.add_node();
            self.lab.nodes[number].own_mounts = Some(AGENT_MOUNTS);
            self.lab.join(number, number % SERVERS, &token, "agent");
            self.priority.remove(self.lab.nodes[number].pid());
            if number % JOINING == 0 {
                self.lab.await_ready(number);
            }
        }
        self.await_state("all nodes", |cluster| cluster.ready_nodes() == nodes);
    }

    /// Creates or changes the first `count` Deployments, one after the other.
    fn roll_out(&self, count: usize, version: usize) {
        for number in 0..count {
            let name = format!("app-{number}");
            // The volume takes the place of a sysfs. For each link that it removes, the kernel visits every sysfs of the machine.
            let pod = json!({"terminationGracePeriodSeconds": 0, "volumes": [{"name": "sys", "emptyDir": {}}], "containers": [
                {"name": "main", "image": IMAGE, "command": ["sleep", format!("{version}000000")],
                    "volumeMounts": [{"name": "sys", "mountPath": "/sys"}]}]});
            let deployment = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
                "spec": {"replicas": self.pods_each, "selector": {"matchLabels": {"app": name}},
                    "template": {"metadata": {"labels": {"app": name}}, "spec": pod}}});
            self.lab.nodes[0].apply(&deployment.to_string());
            self.await_state("the rollout", Cluster::is_rolled_out);
            eprintln!("{name} has version {version}");
        }
    }

    /// Creates the Services, and waits until the last node has rules for all.
    fn expose(&self) {
        for number in 0..DEPLOYMENTS {
            let name = format!("app-{number}");
            let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name},
                "spec": {"selector": {"app": name}, "ports": [{"port": 80}]}});
            self.lab.nodes[0].apply(&service.to_string());
        }
        self.await_state("the rules", |cluster| {
            let mut nft = cluster.lab.command_in(cluster.lab.nodes.len() - 1, "nft");
            let rules = common::run(nft.args(["list", "ruleset"])).stdout;
            rules
                .matches(&format!("numgen random mod {} ", cluster.pods_each))
                .count()
                == DEPLOYMENTS
        });
    }

    fn set_link(&self, node: usize, state: &str) {
        let mut ip = self.lab.command_in(node, "ip");
        common::run(ip.args(["link", "set", "eth0", state])).must();
    }
}
