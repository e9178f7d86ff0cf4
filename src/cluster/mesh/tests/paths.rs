//! Crossing dials, dead connections, changed addresses and relayed paths.

use super::cluster::{
    Cluster, Echo, PATIENCE, connect, impatient_limits, localhost, say, until, within_timeout,
};
use crate::{BookEntry, Limits, Mesh, Path, Purpose, Service};
use bytes::Bytes;
use parking_lot::Mutex;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UdpSocket;

async fn start(cluster: &Cluster, name: &str, limits: Limits, listen: SocketAddr) -> Mesh {
    // The port of a stopped mesh is free only after its last task has ended.
    let mesh = within_timeout(async {
        loop {
            let mut config = cluster.config(name, name != "agent");
            config.limits = limits.clone();
            config.listen = listen;
            match Mesh::start(config) {
                Ok(mesh) => break mesh,
                Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        }
    })
    .await;
    mesh.serve(Service::Node, Arc::new(Echo::default()));
    mesh
}

#[tokio::test]
async fn of_crossing_dials_one_connection_stays_and_no_call_is_lost() {
    let cluster = Cluster::new();
    for round in 0..3 {
        let (one, two) = (
            cluster.start(&format!("one{round}")),
            cluster.start(&format!("two{round}")),
        );
        one.add_peer(two.id(), vec![two.local_address()]);
        two.add_peer(one.id(), vec![one.local_address()]);
        let calls = (0..20).map(|_| async {
            let (there, back) = tokio::join!(say(&one, &two, "hi"), say(&two, &one, "hi"));
            there.unwrap();
            back.unwrap();
        });
        futures::future::join_all(calls).await;
        // The other connection closes once it is unused; then both ends have exactly one.
        within_timeout(async {
            while one.open_connections() != 1 || two.open_connections() != 1 {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        })
        .await;
        say(&one, &two, "hi").await.unwrap();
        say(&two, &one, "hi").await.unwrap();
        one.stop().await;
        two.stop().await;
    }
}

#[tokio::test]
async fn a_restarted_peer_is_back_at_once() {
    let cluster = Cluster::new();
    let one = cluster.start("one");
    let two = cluster.start("two");
    connect(&one, &two).await;
    let address = two.local_address();
    two.stop().await;
    drop(two);
    let two = start(&cluster, "two", Limits::default(), address).await;
    assert_eq!(say(&one, &two, "hi").await.unwrap(), "one: hi");
    // Without a close message: the new process resets the old connection long before it would time out.
    two.stop_without_notice();
    drop(two);
    let two = start(&cluster, "two", Limits::default(), address).await;
    within_timeout(async {
        let hi = || {
            one.call(
                two.id(),
                Service::Node,
                Bytes::from_static(b"hi"),
                Duration::from_secs(2),
            )
        };
        while hi().await.is_err() {}
    })
    .await;
    one.stop().await;
    two.stop().await;
}

/// A UDP forwarder that can drop all packets, or change its outer address like a NAT router.
struct Router {
    address: SocketAddr,
    outer: Arc<Mutex<Option<Arc<UdpSocket>>>>,
    task: tokio::task::JoinHandle<()>,
}

impl Router {
    async fn new(to: SocketAddr) -> Router {
        let inner = Arc::new(UdpSocket::bind(localhost(0)).await.unwrap());
        let outer = Arc::new(Mutex::new(None));
        let address = inner.local_addr().unwrap();
        let shared: Arc<Mutex<Option<Arc<UdpSocket>>>> = outer.clone();
        let task = tokio::spawn(async move {
            let mut packet = vec![0; 65536];
            loop {
                let Ok((length, client)) = inner.recv_from(&mut packet).await else {
                    continue;
                };
                let existing = shared.lock().clone();
                let socket = if let Some(socket) = existing {
                    socket
                } else {
                    let socket = Arc::new(UdpSocket::bind(localhost(0)).await.unwrap());
                    *shared.lock() = Some(socket.clone());
                    let (back, inner) = (socket.clone(), inner.clone());
                    tokio::spawn(async move {
                        let mut packet = vec![0; 65536];
                        while let Ok(length) = back.recv(&mut packet).await {
                            let _ = inner.send_to(&packet[..length], client).await;
                        }
                    });
                    socket
                };
                let _ = socket.send_to(&packet[..length], to).await;
            }
        });
        Router {
            address,
            outer,
            task,
        }
    }

    /// Sends from another port from now on; packets to the old one are lost.
    fn forget_mapping(&self) {
        *self.outer.lock() = None;
    }
}

#[tokio::test]
async fn a_connection_survives_its_address_changing() {
    let cluster = Cluster::new();
    let server = start(&cluster, "server", Limits::default(), localhost(0)).await;
    let agent = start(&cluster, "agent", Limits::default(), localhost(0)).await;
    let router = Router::new(server.local_address()).await;
    agent.add_peer(server.id(), vec![router.address]);
    within_timeout(agent.connected(server.id())).await;
    let mut stream = agent
        .open(server.id(), Service::Node, Purpose::Request)
        .await
        .unwrap();
    let mut buffer = [0; 4];
    for word in [b"once", b"more"] {
        stream.write_all(word).await.unwrap();
        within_timeout(stream.read_exact(&mut buffer))
            .await
            .unwrap();
        assert_eq!(&buffer, word);
        router.forget_mapping();
    }
    router.task.abort();
    agent.stop().await;
    server.stop().await;
}

#[tokio::test]
async fn calls_notice_a_dead_path_long_before_it_times_out() {
    let cluster = Cluster::new();
    let one = start(&cluster, "one", impatient_limits(), localhost(0)).await;
    let two = start(&cluster, "two", impatient_limits(), localhost(0)).await;
    let router = Router::new(two.local_address()).await;
    one.add_peer(two.id(), vec![router.address]);
    within_timeout(one.connected(two.id())).await;
    say(&one, &two, "hi").await.unwrap();
    one.add_peer(two.id(), vec![two.local_address()]);
    router.task.abort();
    let short = || {
        let hi = Bytes::from_static(b"hi");
        one.call(two.id(), Service::Node, hi, Duration::from_millis(500))
    };
    within_timeout(async { while short().await.is_err() {} }).await;
    let address = two.local_address();
    until(&one, two.id(), |state| state.path == Path::Direct(address)).await;
    one.stop().await;
    two.stop().await;
}

#[tokio::test]
async fn a_peer_that_moved_is_found_again() {
    let cluster = Cluster::new();
    let one = start(&cluster, "one", impatient_limits(), localhost(0)).await;
    let two = start(&cluster, "two", impatient_limits(), localhost(0)).await;
    connect(&one, &two).await;
    two.add_peer(one.id(), vec![one.local_address()]);
    two.stop_without_notice();
    // The same node at another address: it knows the other's address, and the other learns the new one.
    let moved = start(&cluster, "two", impatient_limits(), localhost(0)).await;
    moved.add_peer(one.id(), vec![one.local_address()]);
    let address = moved.local_address();
    until(&one, moved.id(), |state| {
        state.path == Path::Direct(address)
    })
    .await;
    assert_eq!(say(&one, &moved, "hi").await.unwrap(), "one: hi");
    assert!(one.book()[0].addresses.contains(&address));
    one.stop().await;
    moved.stop().await;
}

#[tokio::test]
async fn peers_without_a_direct_path_are_relayed_and_go_direct_when_they_can() {
    let cluster = Cluster::new();
    let hub = start(&cluster, "hub", impatient_limits(), localhost(0)).await;
    // Different address families: ::1 cannot reach 127.0.0.1.
    let one = start(&cluster, "one", impatient_limits(), localhost(0)).await;
    let two = start(&cluster, "two", impatient_limits(), localhost(0)).await;
    let (gate_one, gate_two) = (
        Router::new(hub.local_address()).await,
        Router::new(hub.local_address()).await,
    );
    one.add_peer(hub.id(), vec![gate_one.address]);
    two.add_peer(hub.id(), vec![gate_two.address]);
    within_timeout(one.connected(hub.id())).await;
    within_timeout(two.connected(hub.id())).await;
    // Nothing listens there.
    one.add_peer(two.id(), vec![localhost(1)]);
    until(&one, two.id(), |state| {
        state.path == Path::Relayed(hub.id())
    })
    .await;
    within_timeout(two.connected(one.id())).await;
    assert_eq!(say(&one, &two, "hi").await.unwrap(), "one: hi");
    assert_eq!(say(&two, &one, "hi").await.unwrap(), "two: hi");
    let large = Bytes::from(vec![3; 2 * 1024 * 1024]);
    let answer = one.call(two.id(), Service::Node, large.clone(), PATIENCE);
    assert_eq!(answer.await.unwrap(), large);
    let mut stream = one
        .open(two.id(), Service::Node, Purpose::Request)
        .await
        .unwrap();
    stream.write_all(b"through").await.unwrap();
    stream.shutdown().await.unwrap();
    let mut back = Vec::new();
    within_timeout(stream.read_to_end(&mut back)).await.unwrap();
    assert_eq!(back, b"through");

    // A direct path appears and replaces the relayed one.
    one.add_peer(two.id(), vec![two.local_address()]);
    let address = two.local_address();
    until(&one, two.id(), |state| state.path == Path::Direct(address)).await;
    say(&one, &two, "hi").await.unwrap();
    say(&two, &one, "hi").await.unwrap();

    // A relay that does not know the peer refuses.
    one.add_peer(crate::PeerId(7), vec![localhost(1)]);
    until(&one, crate::PeerId(7), |state| {
        state
            .failure
            .as_ref()
            .is_some_and(|why| why.contains("not connected here"))
    })
    .await;
    for mesh in [one, two, hub] {
        mesh.stop().await;
    }
    gate_one.task.abort();
    gate_two.task.abort();
}

#[tokio::test]
async fn the_book_is_told_and_kept_across_restarts() {
    let cluster = Cluster::new();
    let (one, two) = (cluster.start("one"), cluster.start("two"));
    let mut changes = one.book_changes();
    connect(&two, &one).await;
    within_timeout(changes.changed()).await.unwrap();
    let book = one.book();
    let expected = BookEntry {
        id: two.id(),
        addresses: vec![two.local_address()],
    };
    assert_eq!(book, [expected]);
    one.stop().await;
    let mut config = cluster.config("one", true);
    config.book = book;
    let one = Mesh::start(config).unwrap();
    assert_eq!(say(&one, &two, "hi").await.unwrap(), "one: hi");
    one.remove_peer(two.id());
    one.stop().await;
    two.stop().await;
}
