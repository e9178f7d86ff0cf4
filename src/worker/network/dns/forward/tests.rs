use super::*;
use crate::catalog::{Catalog, View};
use crate::dns::{Server, Step, Transport, Zone, wire};
use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::{Name, RecordType};
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, UdpSocket};

const FORMAT_ERROR: u8 = 1;
const SERVER_FAILURE: u8 = 2;
const NOT_IMPLEMENTED: u8 = 4;
const REFUSED: u8 = 5;

/// Behaviour of a test resolver.
#[derive(Debug, Clone, Copy)]
enum Behaviour {
    Well,
    /// Answers questions with EDNS with this code and nothing else.
    Refuses(u8),
    /// Does not answer questions with EDNS.
    Drops,
    /// Answers every question with this code.
    Fails(u8),
    /// Returns one of two addresses over UDP, and both over TCP if it accepts TCP.
    Cuts {
        takes_connections: bool,
    },
}

struct Resolver {
    address: SocketAddr,
    question_count: Arc<AtomicUsize>,
}

fn answer(question: &[u8], addresses: u8, flags: [u8; 2]) -> Vec<u8> {
    let end = wire::question_end(question).unwrap();
    let mut answer = question[..end].to_vec();
    answer[2..4].copy_from_slice(&flags);
    answer[6..12].fill(0);
    answer[7] = addresses;
    for last in 1..=addresses {
        answer.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 1, 44, 0, 4, 192, 0, 2, last]);
    }
    answer
}

/// A free UDP port may be in use for TCP, so this tries several.
async fn bind_udp_and_tcp() -> (UdpSocket, TcpSocket) {
    for _ in 0..100 {
        let udp = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let tcp = TcpSocket::new_v4().unwrap();
        match tcp.bind(udp.local_addr().unwrap()) {
            Ok(()) => return (udp, tcp),
            Err(error) => assert_eq!(error.kind(), std::io::ErrorKind::AddrInUse),
        }
    }
    panic!("no port is free for both UDP and TCP")
}

impl Resolver {
    async fn start(manner: Behaviour) -> Resolver {
        let (socket, tcp) = bind_udp_and_tcp().await;
        let mut tcp = Some(tcp);
        let address = socket.local_addr().unwrap();
        if let Behaviour::Cuts {
            takes_connections: true,
        } = manner
        {
            let listener = tcp.take().unwrap().listen(16).unwrap();
            tokio::spawn(async move {
                while let Ok((mut stream, _)) = listener.accept().await {
                    let mut question = vec![0; usize::from(stream.read_u16().await.unwrap())];
                    stream.read_exact(&mut question).await.unwrap();
                    let response = answer(&question, 2, [0x81, 0x80]);
                    stream.write_u16(response.len() as u16).await.unwrap();
                    stream.write_all(&response).await.unwrap();
                }
            });
        }
        let queries = Arc::new(AtomicUsize::new(0));
        let count = queries.clone();
        tokio::spawn(async move {
            // Without a listener it refuses connections.
            let _closed = tcp;
            let mut packet = [0; 1500];
            while let Ok((length, asker)) = socket.recv_from(&mut packet).await {
                count.fetch_add(1, Ordering::Relaxed);
                let question = &packet[..length];
                let has_edns = question[11] == 1;
                // Some servers repeat only the header.
                let code_only = |code: u8| {
                    let mut header = question[..12].to_vec();
                    header[2..4].copy_from_slice(&[0x81, 0x80 | code]);
                    header[4..].fill(0);
                    header
                };
                let response = match manner {
                    Behaviour::Drops if has_edns => continue,
                    Behaviour::Refuses(code) if has_edns => code_only(code),
                    Behaviour::Fails(code) => answer(question, 0, [0x81, 0x80 | code]),
                    Behaviour::Cuts { .. } => answer(question, 1, [0x83, 0x80]),
                    _ => answer(question, 2, [0x81, 0x80]),
                };
                socket.send_to(&response, asker).await.unwrap();
            }
        });
        Resolver {
            address,
            question_count: queries,
        }
    }

    fn asked(&self) -> usize {
        self.question_count.load(Ordering::Relaxed)
    }
}

fn request(name: &str) -> Request {
    let mut message = Message::query();
    message.add_query(Query::query(Name::from_ascii(name).unwrap(), RecordType::A));
    Request::read(&message.to_vec().unwrap()).unwrap()
}

fn forwarder(resolvers: &[&Resolver]) -> Arc<Forwarder> {
    let addresses = resolvers.iter().map(|resolver| resolver.address).collect();
    Forwarder::new(Resolvers::fixed(addresses), 100_000)
}

/// Number of addresses in the answer, and whether it is truncated.
async fn resolve(forwarder: &Arc<Forwarder>, name: &str) -> (usize, bool) {
    let found = forwarder.resolve(&Key::of(&request(name))).await.unwrap();
    let message = Message::from_vec(found.answer.message()).unwrap();
    (message.answers.len(), message.truncation)
}

#[tokio::test]
async fn falls_back_to_plain_dns() {
    for manner in [
        Behaviour::Refuses(FORMAT_ERROR),
        Behaviour::Refuses(NOT_IMPLEMENTED),
        Behaviour::Drops,
    ] {
        let resolver = Resolver::start(manner).await;
        let forwarder = forwarder(&[&resolver]);
        assert_eq!(
            resolve(&forwarder, "a.example.").await,
            (2, false),
            "{manner:?}"
        );
        assert_eq!(resolver.asked(), 2, "{manner:?}");
        // One refusal is enough to remember.
        assert_eq!(
            resolve(&forwarder, "b.example.").await,
            (2, false),
            "{manner:?}"
        );
        assert_eq!(resolver.asked(), 3, "{manner:?}");
    }
}

#[tokio::test]
async fn truncated_answers_are_fetched_over_tcp_and_never_cached() {
    let cuts = |takes_connections| Behaviour::Cuts { takes_connections };
    let (complete, cut) = (
        Resolver::start(cuts(true)).await,
        Resolver::start(cuts(false)).await,
    );
    let well = Resolver::start(Behaviour::Well).await;
    let fails = Resolver::start(Behaviour::Fails(SERVER_FAILURE)).await;
    for (resolvers, expected) in [
        (&[&complete][..], (2, false)),
        (&[&cut], (1, true)),
        (&[&cut, &well], (2, false)),
        (&[&cut, &fails], (1, true)),
        (&[&fails, &cut], (1, true)),
    ] {
        let forwarder = forwarder(resolvers);
        assert_eq!(resolve(&forwarder, "a.example.").await, expected);
        let cached = forwarder.cached(&Key::of(&request("a.example.")));
        assert_eq!(cached.is_some(), !expected.1);
    }
}

#[tokio::test]
async fn tcp_clients_never_get_truncated_answers() {
    let resolver = Resolver::start(Behaviour::Cuts {
        takes_connections: false,
    })
    .await;
    let zone = Zone {
        server: "10.43.0.10".parse().unwrap(),
        ranges: Vec::new(),
    };
    let view = Catalog::fixed(View::new([]));
    let names = Server::new(view, zone, forwarder(&[&resolver]));
    let mut question = Message::query();
    let name = Name::from_ascii("a.example.").unwrap();
    question.add_query(Query::query(name, RecordType::A));
    for (transport, code, is_cut) in [
        (Transport::Udp, ResponseCode::NoError, true),
        (Transport::Tcp, ResponseCode::ServFail, false),
    ] {
        let Step::Resolve(pending) = names.begin(&question.to_vec().unwrap(), transport, None)
        else {
            panic!("it has to be asked");
        };
        let answer = Message::from_vec(&names.resolve(*pending).await).unwrap();
        assert_eq!((answer.response_code, answer.truncation), (code, is_cut));
    }
}

#[tokio::test]
async fn a_dead_domain_has_its_own_outage_and_limit() {
    let outside = Resolver::start(Behaviour::Well).await;
    let home = Resolver::start(Behaviour::Well).await;
    let dead = Resolver::start(Behaviour::Fails(REFUSED)).await;
    let lan = crate::dns::LanNames::loading(100_000);
    let zone = Zone {
        server: [10, 43, 0, 10].into(),
        ranges: Vec::new(),
    };
    let server = Server::new(Catalog::fixed(View::new([])), zone, forwarder(&[&outside]))
        .with_lan(lan.clone());
    let begin = |name: &str| {
        let mut message = Message::query();
        message.add_query(request(name).question);
        match server.begin(&message.to_vec().unwrap(), Transport::Udp, None) {
            Step::Resolve(pending) => *pending,
            other => panic!("{name}: {other:?}"),
        }
    };

    // A question that comes before the rules still follows them.
    let early = begin("old.test.");
    let text = format!(
        "rewrite name old.test nas.home.test\nforward home.test {}\nforward dead.test {}",
        home.address, dead.address
    );
    lan.set_rules(
        coracle_dns_rules::read(&serde_json::json!({"data": {"a.override": text}})).rules,
    );
    let answer = Message::from_vec(&server.resolve(early).await).unwrap();
    assert_eq!(answer.answers[0].name.to_ascii(), "old.test.");
    assert!(home.asked() > 0);

    let answer = Message::from_vec(&server.resolve(begin("a.dead.test.")).await).unwrap();
    assert_eq!(answer.response_code, ResponseCode::Refused);
    assert_eq!(outside.asked(), 0);
    let domains = lan.domains.borrow().clone();
    let verdict = domains
        .forwarders
        .values()
        .next()
        .unwrap()
        .ask_control_questions()
        .await;
    assert_eq!(
        verdict,
        outage::Verdict::Dead(vec![dead.address.to_string()])
    );

    let permit = |name| {
        server
            .limit_for(&begin(name))
            .acquire([10, 42, 0, 2].into())
    };
    let flood: Vec<_> = std::iter::from_fn(|| permit("a.dead.test.")).collect();
    assert!(
        !flood.is_empty() && permit("a.example.").is_some() && permit("a.home.test.").is_some()
    );
}

#[tokio::test]
async fn force_tcp_sends_no_datagram() {
    let resolver = Resolver::start(Behaviour::Cuts {
        takes_connections: true,
    })
    .await;
    let upstream = Upstream {
        zone: "test.".to_owned(),
        servers: vec![resolver.address],
        forces_tcp: true,
    };

    let forwarder = Forwarder::for_domain(&upstream, 0);
    assert_eq!(resolve(&forwarder, "a.test.").await, (2, false));
    assert_eq!(resolver.asked(), 0);
}
