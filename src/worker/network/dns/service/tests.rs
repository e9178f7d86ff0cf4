use super::*;
use crate::catalog::View;
use crate::dns::resolvers::Resolvers;
use crate::dns::{Sockets, serve};
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::rdata::A;
use hickory_proto::rr::{Name, RData, RecordType};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio_util::sync::CancellationToken;

fn question(name: &str) -> Message {
    let mut message = Message::query();
    message.metadata.recursion_desired = true;
    let name = Name::from_ascii(name).unwrap();
    message.add_query(Query::query(name, RecordType::A));
    message
}

/// A server without resolvers.
fn names(view: Option<View>) -> Server {
    let resolvers = Resolvers::new("/dev/null".into(), Vec::new());
    let zone = Zone {
        server: "10.43.0.10".parse().unwrap(),
        ranges: Vec::new(),
    };
    let catalog = Catalog::fixed(view.unwrap_or_default());
    Server::new(catalog, zone, Forwarder::new(resolvers, 10_000))
}

fn said(step: Step) -> Message {
    match step {
        Step::Answer(bytes) => Message::from_vec(&bytes).unwrap(),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn answers_cluster_names_without_resolvers() {
    let names = names(Some(View::new([])));
    let own = question("ns.dns.cluster.local.").to_vec().unwrap();
    let answer = said(names.begin(&own, Transport::Udp, None));
    assert_eq!(answer.answers[0].data, RData::A(A::new(10, 43, 0, 10)));
    assert!(answer.authoritative && answer.recursion_available);
    let other = question("example.com.").to_vec().unwrap();
    let Step::Resolve(pending) = names.begin(&other, Transport::Udp, None) else {
        panic!("it has to be asked");
    };
    let answer = Message::from_vec(&names.resolve(*pending).await).unwrap();
    assert_eq!(answer.response_code, ResponseCode::ServFail);
    assert_eq!(answer.queries, question("example.com.").queries);
}

#[test]
fn no_negative_answers_before_the_first_sync() {
    let bytes = question("web.shop.svc.cluster.local.").to_vec().unwrap();
    let answer = said(names(None).begin(&bytes, Transport::Udp, None));
    assert_eq!(answer.response_code, ResponseCode::ServFail);
    let answer = said(names(Some(View::new([]))).begin(&bytes, Transport::Udp, None));
    assert_eq!(answer.response_code, ResponseCode::NXDomain);
}

#[tokio::test]
async fn idle_dns_connections_make_room() {
    /// More than the server has room for.
    const IDLE_CONNECTIONS: usize = 130;
    /// Less than the idle timeout, which would also make room.
    const DEADLINE: Duration = Duration::from_secs(9);
    let sockets = Sockets {
        udp: UdpSocket::bind("127.0.0.1:0").await.unwrap(),
        tcp: TcpListener::bind("127.0.0.1:0").await.unwrap(),
    };
    let address = sockets.tcp.local_addr().unwrap();
    let stop = CancellationToken::new();
    let serving = tokio::spawn(serve(names(Some(View::new([]))), sockets, stop.clone()));

    let asking = async {
        let mut idle = Vec::new();
        for _ in 0..IDLE_CONNECTIONS {
            idle.push(TcpStream::connect(address).await.unwrap());
        }

        let mut client = TcpStream::connect(address).await.unwrap();
        let query = question("ns.dns.cluster.local.").to_vec().unwrap();
        client.write_u16(query.len() as u16).await.unwrap();
        client.write_all(&query).await.unwrap();
        let mut bytes = vec![0; usize::from(client.read_u16().await.unwrap())];
        client.read_exact(&mut bytes).await.unwrap();
        assert_eq!(Message::from_vec(&bytes).unwrap().answers.len(), 1);
        assert_eq!(idle[0].read(&mut [0]).await.unwrap(), 0);
    };
    tokio::time::timeout(DEADLINE, asking).await.unwrap();

    stop.cancel();
    serving.await.unwrap();
}
