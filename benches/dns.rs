//! A node's answers to a pod for the names of Services, beside dnsmasq: `cargo bench --bench dns` (as root).
//!
//! The rate is for a second of the server's own CPU time, so the client's does not count. dnsmasq runs on the first node.
#![allow(clippy::indexing_slicing, clippy::string_slice, clippy::unwrap_used)]

#[path = "../tests/common/mod.rs"]
mod common;
mod gauge;
#[path = "../tests/cluster/pod.rs"]
#[allow(dead_code)]
mod pod;

use common::background::Background;
use common::eventually;
use common::lab::{self, Lab};
use gauge::builds::BUILDS;
use gauge::{Comparison, Rows};
use pod::Pod;
use serde_json::json;
use std::net::{Ipv4Addr, UdpSocket};
use std::time::Duration;

const SERVICES: usize = 100;
const QUERIES_IN_FLIGHT: usize = 32;
const ROUNDS: usize = 15;
/// A node drops a pod's queries above 2,000 a second.
const QUERIES_PER_ROUND: usize = 1900;
const PAUSE: Duration = Duration::from_secs(1);
/// A later answer counts as lost.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
const CLUSTER_DNS: (Ipv4Addr, u16) = (Ipv4Addr::new(10, 43, 0, 10), 53);
const DNSMASQ_PORT: u16 = 15353;

fn main() {
    if !common::is_root() {
        return println!("benches/dns needs root: it starts whole nodes. NOT RUN.");
    }
    common::network::isolate();

    let mut labs = Vec::new();
    let mut clients = Vec::new();
    for build in &*BUILDS {
        let lab = Lab::cluster_of(build.binary.clone(), &[], 1, 0);
        create_services(&lab);
        clients.push(Client::connect(&lab, CLUSTER_DNS, lab.nodes[0].pid()));
        labs.push(lab);
    }
    let dnsmasq = start_dnsmasq(&labs[0]);
    let address = (labs[0].address(0), DNSMASQ_PORT);
    clients.push(Client::connect(&labs[0], address, dnsmasq.0.id()));

    let mut rates = Comparison::of_builds(&["dnsmasq"]);
    for _ in 0..ROUNDS {
        std::thread::sleep(PAUSE);
        for (index, client) in clients.iter().enumerate() {
            rates.add(index, client.answers_per_cpu_second());
        }
    }

    let mut rows = Rows::default();
    rows.push("answers for a second of CPU time", rates.to_string(), "");
    rows.print();
}

fn name(number: usize) -> String {
    format!("web-{number}.default.svc.cluster.local")
}

fn create_services(lab: &Lab) {
    let services = (0..SERVICES).map(|number| {
        json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": format!("web-{number}")},
            "spec": {"ports": [{"port": 80}]}})
    });
    let list = json!({"apiVersion": "v1", "kind": "List", "items": services.collect::<Vec<_>>()});
    lab.nodes[0].apply(&list.to_string());
}

fn start_dnsmasq(lab: &Lab) -> Background {
    let records = (0..SERVICES).map(|number| format!("--host-record={},10.43.1.1", name(number)));
    Background::spawn(
        lab.command_in(0, "dnsmasq")
            .args(["--keep-in-foreground", "--no-resolv", "--no-hosts"])
            .args(["--conf-file=/dev/null", "--pid-file", "--bind-interfaces"])
            .arg(format!("--listen-address={}", lab.address(0)))
            .arg(format!("--port={DNSMASQ_PORT}"))
            .args(records),
    )
}

/// Asks for a Service's IPv4 address (RFC 1035, 4.1).
fn query(number: usize) -> Vec<u8> {
    let mut packet = (number as u16).to_be_bytes().to_vec();
    packet.extend([1, 0, 0, 1, 0, 0, 0, 0, 0, 0]);
    for label in name(number).split('.') {
        packet.push(label.len() as u8);
        packet.extend(label.bytes());
    }
    packet.extend([0, 0, 1, 0, 1]);
    packet
}

/// A socket in a pod.
struct Client {
    socket: UdpSocket,
    server_pid: u32,
}

impl Client {
    /// Returns when the server knows the last Service.
    fn connect(lab: &Lab, server: (Ipv4Addr, u16), server_pid: u32) -> Client {
        let pod = Pod::on(lab, 0);
        let socket = pod.space.inside(|| UdpSocket::bind("0.0.0.0:0").unwrap());
        socket.connect(server).unwrap();
        socket.set_read_timeout(Some(ANSWER_TIMEOUT)).unwrap();

        let client = Client { socket, server_pid };
        let last = query(SERVICES - 1);
        let answers = eventually(|| client.socket.send(&last).is_ok() && client.receives_address());
        assert!(answers, "{server:?} does not answer");
        client
    }

    fn receives_address(&self) -> bool {
        const ANSWER_COUNT_AT: usize = 7;
        let mut answer = [0; 512];
        self.socket.recv(&mut answer).is_ok() && answer[ANSWER_COUNT_AT] > 0
    }

    fn answers_per_cpu_second(&self) -> f64 {
        let queries: Vec<_> = (0..SERVICES).map(query).collect();
        let cpu_before = gauge::cpu_time(self.server_pid);

        for step in 0..QUERIES_PER_ROUND + QUERIES_IN_FLIGHT {
            if step >= QUERIES_IN_FLIGHT {
                assert!(self.receives_address(), "an answer is missing");
            }
            if step < QUERIES_PER_ROUND {
                self.socket.send(&queries[step % SERVICES]).unwrap();
            }
        }

        let cpu = gauge::cpu_time(self.server_pid).saturating_sub(cpu_before);
        QUERIES_PER_ROUND as f64 / cpu.as_secs_f64()
    }
}
