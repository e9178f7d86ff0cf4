//! Unauthorized peers: forged certificates, replayed joins, garbage and floods on the UDP port. They are refused and
//! logged at most once per source and minute; members and joining nodes are not disturbed.

use crate::common::{TestNode, eventually, run, seen};
use crate::lab::Lab;
use crate::stranger::{self, JOIN, MESH};
use coracle_mesh::identity::{Authority, NodeIdentity, NodeSubject};
use coracle_mesh::wire::Kind;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

tests![
    forged_certificates_are_refused,
    a_replayed_join_is_refused,
    noise_and_floods_leave_members_and_newcomers_alone,
];

/// Minimum time between two log lines about one source.
const INTERVAL: Duration = Duration::from_mins(1);
/// Memory that a flood may cost: 32 half-open handshakes of some tens of KiB, and what the allocator keeps.
const GROWTH_KIB_MAX: u64 = 16 * 1024;
const FLIGHTS: usize = 2000;

fn mesh_address(lab: &Lab) -> SocketAddr {
    (lab.address(0), 7443).into()
}

/// Counts the lines in a node's log about this source.
fn lines_about(node: &TestNode, source: Ipv4Addr) -> usize {
    let (alone, with_port) = (format!("source={source} "), format!("source={source}:"));
    let log = node.log();
    let about = |line: &&str| line.contains(&alone) || line.contains(&with_port);
    log.lines().filter(about).count()
}

#[track_caller]
fn assert_logging_is_limited(node: &TestNode, source: Ipv4Addr, since: Instant) {
    let lines = lines_about(node, source);
    let most = 1 + since.elapsed().as_secs() / INTERVAL.as_secs();
    assert!(
        (1..=most as usize).contains(&lines),
        "{lines} lines about {source} in {:?}:\n{}",
        since.elapsed(),
        node.log()
    );
}

fn forged_certificates_are_refused() {
    let lab = Lab::cluster(1, 1);
    let (to, from, start) = (mesh_address(&lab), lab.host(), Instant::now());
    let read = |node: usize, file: &str| {
        let path = lab.nodes[node].data_dir().join("identity").join(file);
        std::fs::read_to_string(path).unwrap()
    };
    // A certificate for a member's name, signed by another authority.
    let elsewhere = tempfile::tempdir().unwrap();
    let authority = Authority::open(&elsewhere.path().join("pki")).unwrap();
    let own = elsewhere.path().join("identity");
    let identity = NodeIdentity::open(&own).unwrap();
    let subject = NodeSubject {
        name: lab.nodes[1].name.clone(),
        server: true,
    };
    let now = std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .unwrap();
    let request = identity.request().unwrap();
    let forged = authority
        .sign_request(&request, &subject, now.as_secs())
        .unwrap();
    let own_key = std::fs::read_to_string(own.join("node.key")).unwrap();
    let papers = [
        Some(stranger::certified_key(&forged, &own_key)),
        // A genuine certificate with somebody else's key.
        Some(stranger::certified_key(&read(1, "node.crt"), &own_key)),
        None,
    ];
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let endpoint = stranger::endpoint(from);
        for _ in 0..10 {
            for paper in papers.clone() {
                let config = stranger::config(MESH, paper);
                if let Ok(connection) = stranger::connect(&endpoint, config, to).await {
                    stranger::close_reason(&connection).await;
                }
            }
        }
    });
    let members = lab.nodes[0].coracle(&["node", "ls", "--no-headers"]).must();
    assert_eq!(members.stdout.lines().count(), 2, "{}", members.stdout);
    assert_logging_is_limited(&lab.nodes[0], from, start);

    // A joining node checks the cluster too: this token has another cluster's fingerprint.
    let mut lab = lab;
    let token = lab.token(&[]);
    let (_, secret) = token.split_once("::").unwrap();
    let other =
        coracle_records::join_token::text::Token::generate(authority.fingerprint().unwrap());
    let other = other.unwrap().to_string();
    let (fingerprint, _) = other.split_once("::").unwrap();
    let joining = lab.add_node();
    lab.nodes[joining].options = vec![
        format!("--join={}", lab.address(0)),
        format!("--token={fingerprint}::{secret}"),
    ];
    run(&mut lab.nodes[joining].up_command()).must_fail_with("the token is for another cluster");
    let used = lab.nodes[0].coracle(&["token", "list"]).must().stdout;
    assert!(!used.contains("2 of"), "{used}");
}

/// A UDP proxy between a joining node and a server. It records what the joining node sends.
fn start_recording_proxy(
    at: Ipv4Addr,
    server: SocketAddr,
) -> (SocketAddr, Arc<Mutex<Vec<Vec<u8>>>>) {
    let front = UdpSocket::bind((at, 0)).unwrap();
    let back = UdpSocket::bind((at, 0)).unwrap();
    back.connect(server).unwrap();
    let (address, received) = (
        front.local_addr().unwrap(),
        Arc::new(Mutex::new(Vec::new())),
    );
    let peer = Arc::new(Mutex::new(None));
    let (recorded, client) = (received.clone(), peer.clone());
    let (front_out, back_in) = (front.try_clone().unwrap(), back.try_clone().unwrap());
    std::thread::spawn(move || {
        let mut packet = vec![0; 65536];
        while let Ok((length, from)) = front.recv_from(&mut packet) {
            *client.lock().unwrap() = Some(from);
            recorded.lock().unwrap().push(packet[..length].to_vec());
            let _ = back.send(&packet[..length]);
        }
    });
    std::thread::spawn(move || {
        let mut packet = vec![0; 65536];
        while let Ok(length) = back_in.recv(&mut packet) {
            if let Some(to) = *peer.lock().unwrap() {
                let _ = front_out.send_to(&packet[..length], to);
            }
        }
    });
    (address, received)
}

fn a_replayed_join_is_refused() {
    let mut lab = Lab::new();
    lab.start_first_server();
    let token = lab.token(&["--uses=3"]);
    let (address, received) = start_recording_proxy(lab.host(), mesh_address(&lab));
    let joining = lab.add_node();
    lab.nodes[joining].options = vec![
        format!("--join={address}"),
        format!("--token={token}"),
        "--role=agent".to_owned(),
    ];
    lab.nodes[joining].up_unready();
    lab.await_ready(joining);
    let recorded = received.lock().unwrap().clone();
    assert!(recorded.len() > 2, "{} datagrams overheard", recorded.len());
    let again = UdpSocket::bind((lab.host(), 0)).unwrap();
    again
        .set_read_timeout(Some(Duration::from_millis(200)))
        .unwrap();
    let mut answers = 0;
    for _ in 0..5 {
        for packet in &recorded {
            again.send_to(packet, mesh_address(&lab)).unwrap();
        }
        let mut packet = vec![0; 65536];
        while again.recv(&mut packet).is_ok() {
            answers += 1;
        }
    }
    assert!(answers > 0, "the server ignored the replayed packets");
    let listed = lab.nodes[0].coracle(&["token", "list"]).must().stdout;
    assert!(listed.contains("1 of 3"), "{listed}");
    let nodes = lab.nodes[0].kubectl(&["get", "nodes", "-o", "name"]).must();
    assert_eq!(nodes.stdout.lines().count(), 2, "{}", nodes.stdout);
}

/// The process's anonymous memory. Mapped pages of its program are left out: how many are resident depends on the page
/// cache.
fn memory_kib(node: &TestNode) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", node.pid())).unwrap();
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("RssAnon:"));
    line.and_then(|line| line.split_whitespace().next()?.parse().ok())
        .unwrap()
}

/// Malformed messages for the join protocol, sent after a valid handshake.
fn malformed_messages() -> Vec<Vec<u8>> {
    let random = |length: usize| (0..length).map(|_| rand::random()).collect::<Vec<u8>>();
    let mut long =
        coracle_mesh::wire::with_prefix(coracle_mesh::wire::VERSIONS, &[7; 100]).unwrap();
    let mut longest = long.clone();
    longest[4..].fill(0xff);
    long.extend(random(100_000));
    let sound = coracle_mesh::wire::with_prefix(coracle_mesh::wire::VERSIONS, &random(300));
    vec![
        b"GET / HTTP/1.1\r\n\r\n".to_vec(),
        random(100),
        random(200_000),
        long,
        longest,
        sound.unwrap(),
        Vec::new(),
    ]
}

fn noise_and_floods_leave_members_and_newcomers_alone() {
    let mut lab = Lab::cluster(1, 1);
    let (to, from) = (mesh_address(&lab), lab.host());
    let token = lab.token(&["--role=agent"]);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let flights = runtime.block_on(stranger::first_flights(from, FLIGHTS));
    let (before, start) = (memory_kib(&lab.nodes[0]), Instant::now());

    // Random bytes, some of which look like QUIC packets, and datagrams of the largest size.
    for round in 0..3000_usize {
        let mut bytes: Vec<u8> = (0..=round % 1400).map(|_| rand::random()).collect();
        bytes[0] |= if round % 2 == 0 { 0xc0 } else { 0x40 };
        stranger::send_datagram(from, to, &bytes);
    }
    for _ in 0..50 {
        stranger::send_datagram(from, to, &vec![0xc3; 60_000]);
    }
    runtime.block_on(async {
        let endpoint = stranger::endpoint(from);
        for bytes in malformed_messages() {
            let config = stranger::config(JOIN, None);
            let connection = stranger::connect(&endpoint, config, to).await.unwrap();
            if let Some(answer) = stranger::send(&connection, &bytes).await {
                let refused = Kind::Refused as u8;
                assert!(answer.first().is_none_or(|kind| *kind == refused));
            }
        }
    });

    // Handshakes that are never completed, from thousands of ports, until a new node has joined.
    let (stop, thrown) = (
        Arc::new(AtomicBool::new(false)),
        Arc::new(AtomicUsize::new(0)),
    );
    let flood = {
        let (stop, thrown) = (stop.clone(), thrown.clone());
        std::thread::spawn(move || {
            for flight in flights.iter().cycle() {
                if stop.load(Ordering::Relaxed) {
                    return;
                }
                stranger::send_datagram(from, to, flight);
                if thrown.fetch_add(1, Ordering::Relaxed).is_multiple_of(20) {
                    std::thread::sleep(Duration::from_millis(5));
                }
            }
        })
    };
    assert!(eventually(
        || seen(thrown.load(Ordering::Relaxed)) >= FLIGHTS
    ));
    let joining = lab.add_node();
    lab.join(joining, 0, &token, "agent");
    lab.await_ready(joining);
    lab.nodes[0].kubectl(&["get", "nodes"]).must();
    let during = memory_kib(&lab.nodes[0]);
    stop.store(true, Ordering::Relaxed);
    flood.join().unwrap();
    println!(
        "{} Initial packets sent; the server's own memory: {before} KiB before, {during} KiB during",
        thrown.load(Ordering::Relaxed)
    );
    assert!(
        during < before + GROWTH_KIB_MAX,
        "memory grew from {before} to {during} KiB"
    );
    assert_logging_is_limited(&lab.nodes[0], from, start);

    // After the flood nodes can join, and the members still work.
    let later = lab.add_node();
    lab.join(later, 0, &token, "agent");
    lab.await_ready(later);
    let members = lab.nodes[0].coracle(&["node", "ls", "--no-headers"]).must();
    assert_eq!(members.stdout.lines().count(), 4, "{}", members.stdout);
    let mut lab = lab;
    assert!(lab.nodes[0].is_up());
}
