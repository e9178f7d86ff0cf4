//! Datagrams between members, directly and through a relay.

use super::cluster::{Cluster, connect, localhost, until, within_timeout};
use super::roles::witness;
use crate::{CallError, DatagramConnection, DatagramHandler, Mesh, Path};
use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::timeout;

/// Time for an answer on this machine before the datagram is repeated.
const ASK_AGAIN: Duration = Duration::from_millis(200);

/// Echoes each datagram and reports it.
struct Echo(mpsc::UnboundedSender<(String, Bytes)>);

impl DatagramHandler for Echo {
    fn serve(&self, connection: DatagramConnection) -> BoxFuture<'static, ()> {
        let sender = self.0.clone();
        async move {
            let mut datagrams = Vec::new();
            while connection.receive(&mut datagrams, 8).await {
                for datagram in datagrams.drain(..) {
                    if datagram.starts_with(b"?") {
                        let _ = connection.send(datagram.slice(1..));
                    }
                    let _ = sender.send((connection.peer.name.clone(), datagram));
                }
            }
        }
        .boxed()
    }
}

type Heard = mpsc::UnboundedReceiver<(String, Bytes)>;

fn listen(mesh: &Mesh) -> Heard {
    let (sender, received) = mpsc::unbounded_channel();
    mesh.set_datagram_handler(Arc::new(Echo(sender)));
    received
}

async fn next(received: &mut Heard) -> (String, Bytes) {
    within_timeout(received.recv()).await.unwrap()
}

#[tokio::test]
async fn datagrams_arrive_with_their_senders_name_and_are_answered() {
    let cluster = Cluster::new();
    let (one, two) = (cluster.start("one"), cluster.start("two"));
    let (mut at_one, mut at_two) = (listen(&one), listen(&two));
    connect(&one, &two).await;
    // Either side can open it.
    for (from, to, name) in [(&one, &two, "one"), (&two, &one, "two")] {
        let connection = within_timeout(from.open_datagrams(to.id())).await.unwrap();
        assert!(connection.datagram_bytes_max() > 1000);
        connection.send(Bytes::from_static(b"?hi")).unwrap();
        let (there, back) = if name == "one" {
            (&mut at_two, &mut at_one)
        } else {
            (&mut at_one, &mut at_two)
        };
        assert_eq!(next(there).await, (name.to_owned(), "?hi".into()));
        assert_eq!(next(back).await.1, "hi");
    }
    one.stop().await;
    two.stop().await;
}

/// Reports on which thread it reads.
struct ThreadReporter(mpsc::UnboundedSender<Option<String>>);

impl DatagramHandler for ThreadReporter {
    fn serve(&self, connection: DatagramConnection) -> BoxFuture<'static, ()> {
        let sender = self.0.clone();
        async move {
            let mut datagrams = Vec::new();
            while connection.receive(&mut datagrams, 8).await {
                let thread = std::thread::current();
                let _ = sender.send(thread.name().map(str::to_owned));
            }
        }
        .boxed()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn datagrams_are_read_on_the_thread_that_takes_them_in() {
    let cluster = Cluster::new();
    let (one, two) = (cluster.start("one"), cluster.start("two"));
    let _at_one = listen(&one);
    let (sender, mut receiver) = mpsc::unbounded_channel();
    two.set_datagram_handler(Arc::new(ThreadReporter(sender)));
    connect(&one, &two).await;
    let connection = within_timeout(one.open_datagrams(two.id())).await.unwrap();
    connection.send(Bytes::from_static(b"hi")).unwrap();
    assert_eq!(
        within_timeout(receiver.recv()).await.unwrap().unwrap(),
        "quic"
    );
    // Wait for its end, so that the thread outlives the connections.
    two.stop().await;
    until(&one, two.id(), |state| !state.is_connected()).await;
    one.stop().await;
}

#[tokio::test]
async fn lanes_are_for_members_and_for_those_who_want_them() {
    let cluster = Cluster::new();
    let (one, two) = (cluster.start("one"), cluster.start("two"));
    let _at_one = listen(&one);
    connect(&one, &two).await;
    // Without a handler the connection is closed at once.
    let ended = async |connection: Result<DatagramConnection, CallError>| {
        if let Ok(connection) = connection {
            while connection.is_alive() {
                tokio::time::sleep(std::time::Duration::from_millis(10)).await;
            }
        }
    };
    within_timeout(async { ended(one.open_datagrams(two.id()).await).await }).await;
    let _at_two = listen(&two);
    let connection = within_timeout(one.open_datagrams(two.id())).await.unwrap();
    two.ban([one.id()]);
    within_timeout(ended(Ok(connection))).await;
    within_timeout(async { ended(one.open_datagrams(two.id()).await).await }).await;
    one.stop().await;
    two.stop().await;
}

#[tokio::test]
async fn a_lane_leads_through_a_relay_until_there_is_a_direct_path() {
    let cluster = Cluster::new();
    let hub = cluster.start("hub");
    let (one, two) = (cluster.start("one"), cluster.start("two"));
    let (mut at_one, mut at_two) = (listen(&one), listen(&two));
    connect(&one, &hub).await;
    connect(&two, &hub).await;
    // Nothing listens there. The relay tells the other's address, so the first connection may be relayed or direct.
    one.add_address(two.id(), &[localhost(1)]);
    let connection = within_timeout(one.open_datagrams(two.id())).await.unwrap();
    // A datagram may be lost when the path changes, so repeat it until there is an answer.
    let opening = async {
        loop {
            let connection = one.open_datagrams(two.id()).await.unwrap();
            let _ = connection.send(Bytes::from_static(b"?through"));
            if let Ok(Some(answer)) = timeout(ASK_AGAIN, at_one.recv()).await {
                return answer;
            }
        }
    };
    assert_eq!(within_timeout(opening).await.1, "through");
    assert_eq!(next(&mut at_two).await.0, "one");
    let relayed = connection.via == Some(hub.id());
    until(&one, two.id(), |state| {
        matches!(state.path, Path::Direct(_))
    })
    .await;
    if relayed {
        within_timeout(async {
            while connection.is_alive() {
                tokio::time::sleep(std::time::Duration::from_millis(10)).await;
            }
        })
        .await;
    }
    let connection = within_timeout(one.open_datagrams(two.id())).await.unwrap();
    assert_eq!(connection.via, None);
    for mesh in [one, two, hub] {
        mesh.stop().await;
    }
}

#[tokio::test]
async fn a_witness_sends_no_packets_of_pods() {
    let cluster = Cluster::new();
    let server = cluster.start("server");
    let mut at_server = listen(&server);
    let old_witness = cluster.start("old");
    server.add_witnesses([old_witness.id()]);

    for peer in [witness(&cluster), old_witness] {
        let _at_peer = listen(&peer);
        connect(&peer, &server).await;
        // The refusal may arrive before or after the dial returns.
        if let Ok(connection) = within_timeout(peer.open_datagrams(server.id())).await {
            let _ = connection.send(Bytes::from_static(b"hi"));
            assert!(!within_timeout(connection.receive(&mut Vec::new(), 1)).await);
        }
        peer.stop().await;
    }

    // The agent's packet is the first that arrives.
    let agent = Mesh::start(cluster.config("agent", false)).unwrap();
    let _at_agent = listen(&agent);
    connect(&agent, &server).await;
    let opened = within_timeout(agent.open_datagrams(server.id())).await;
    opened.unwrap().send(Bytes::from_static(b"hi")).unwrap();
    assert_eq!(next(&mut at_server).await.0, "agent");
    agent.stop().await;
    server.stop().await;
}
