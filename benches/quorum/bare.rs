//! The least that a write through a quorum can cost on this machine: three threads that only send it, flush it and answer.
//! They have no TLS, no state and no elections, and the clients are those of etcd.

use crate::common::TestNode;
use crate::lab::Lab;
use crate::write_client::{self, WriteClient};
use std::fs::File;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::os::unix::fs::FileExt;
use std::sync::{Arc, mpsc};
use std::time::Duration;

const PORT: u16 = 2479;
const LOG_BYTES: usize = 8 << 20;
const DATAGRAM_BYTES_MAX: usize = 65_000;

/// A request's body, and the connection for its answer.
type Request = (Vec<u8>, Arc<TcpStream>);

/// A file that is overwritten in a circle, so that a flush changes no metadata.
struct Log {
    file: File,
    end: usize,
}

impl Log {
    fn beside(node: &TestNode) -> Log {
        let mut file = tempfile::tempfile_in(node.data_dir()).unwrap();
        for _ in 0..LOG_BYTES / 4096 {
            file.write_all(&[0; 4096]).unwrap();
        }
        file.sync_all().unwrap();
        Log { file, end: 0 }
    }

    fn append(&mut self, entry: &[u8]) {
        self.end %= LOG_BYTES - DATAGRAM_BYTES_MAX;
        self.file.write_all_at(entry, self.end as u64).unwrap();
        self.file.sync_data().unwrap();
        self.end += entry.len();
    }
}

/// Starts the members in the namespaces of the lab's first three nodes. Their threads last as long as the process.
pub fn start(lab: &Lab) {
    let [leader, followers @ ..] = [0, 1, 2].map(|node| {
        let address = (lab.address(node), PORT);
        let bind = move || (UdpSocket::bind(address), TcpListener::bind(address));
        let (udp, tcp) = lab.network_namespace(node).spawn(bind).join().unwrap();
        (udp.unwrap(), tcp.unwrap(), Log::beside(&lab.nodes[node]))
    });
    let addresses = followers.map(|(socket, _, mut log)| {
        let address = socket.local_addr().unwrap();
        std::thread::spawn(move || {
            let mut entry = vec![0; DATAGRAM_BYTES_MAX];
            while let Ok((length, leader)) = socket.recv_from(&mut entry) {
                log.append(&entry[..length]);
                socket.send_to(&entry[..8], leader).unwrap();
            }
        });
        address
    });
    let (socket, listener, mut log) = leader;
    let (sender, requests) = mpsc::channel::<Request>();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let sender = sender.clone();
            std::thread::spawn(move || read_requests(stream.ok()?, &sender));
        }
    });
    socket
        .set_read_timeout(Some(Duration::from_secs(5)))
        .unwrap();
    std::thread::spawn(move || {
        for (index, first) in (0u64..).zip(&requests) {
            let group: Vec<Request> = [first].into_iter().chain(requests.try_iter()).collect();
            let mut entry = index.to_be_bytes().to_vec();
            entry.extend(group.iter().flat_map(|(body, _)| body));
            for follower in addresses {
                socket.send_to(&entry, follower).unwrap();
            }
            log.append(&entry);
            let mut acknowledged = [u8::MAX; 8];
            while acknowledged != entry[..8] {
                socket.recv(&mut acknowledged).unwrap();
            }
            for (_, stream) in group {
                let _ = (&*stream).write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n");
            }
        }
    });
}

/// Passes on the requests of a connection until it ends.
fn read_requests(stream: TcpStream, sender: &mpsc::Sender<Request>) -> Option<()> {
    let stream = Arc::new(stream);
    let mut reader = BufReader::new(&*stream);
    loop {
        let head = (&mut reader).lines().map_while(Result::ok);
        let length = head
            .take_while(|line| !line.is_empty())
            .filter_map(|line| line.strip_prefix("content-length: ")?.parse().ok())
            .last()?;
        let mut body = vec![0; length];
        reader.read_exact(&mut body).ok()?;
        sender.send((body, stream.clone())).ok()?;
    }
}

pub fn client(lab: &Lab) -> WriteClient {
    WriteClient {
        base: format!("http://{}:{PORT}", lab.address(0)),
        ..write_client::etcd(lab.address(0))
    }
}
