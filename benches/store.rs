//! Durable writes per second and bytes written for each, beside etcd on the same disk.
//!
//! 1 and 16 writers overwrite 1,000 random keys with 1 KiB values. Coracle is called in process; etcd through its v3
//! JSON gateway (`POST /v3/kv/put`, HTTP/1.1 keep-alive, one connection per writer), which is somewhat slower than its
//! gRPC API. Rounds of both alternate. Bytes are `write_bytes` of `/proc/<pid>/io`: what each process caused to be
//! written to block devices, without the file system's own journal.

#![allow(clippy::indexing_slicing, clippy::string_slice, clippy::unwrap_used)]

mod gauge;
#[path = "../tests/common/ports.rs"]
mod ports;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use coracle_profile::StoreProfile;
use coracle_raft::Raft;
use coracle_store::{Body, Expect, Key, Op, Txn, TxnOutcome};
use gauge::{Comparison, Rows};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use ports::free_port;
use rand::Rng;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::net::TcpStream;

const KEYS: usize = 1000;
const VALUE_BYTES: usize = 1024;
const ROUNDS: usize = 5;
const ROUND: Duration = Duration::from_secs(2);
const WRITERS: [usize; 2] = [1, 16];

fn main() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(run());
}

async fn run() {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let ours = dir.path().join("coracle");
    let profile = StoreProfile {
        cache_bytes: 8 << 20,
        history_entries: 4096,
        history_bytes: 4 << 20,
        log_entries: 1000,
        log_bytes: 8 << 20,
        flush_ms: 5000,
    };
    let raft = Arc::new(Raft::open_single_node(&ours, &profile).await.unwrap());
    let etcd = Etcd::start(&dir.path().join("etcd")).await;
    let mut rows = Rows::default();
    for writers in WRITERS {
        let mut figures = [(); 2].map(|()| Comparison::new(vec!["Coracle", "etcd"]));
        for _ in 0..ROUNDS {
            let connections = (0..writers).map(|_| Coracle(Arc::clone(&raft))).collect();
            measure(&mut figures, 0, std::process::id(), connections).await;
            if let Some(etcd) = &etcd {
                let mut connections = Vec::new();
                for _ in 0..writers {
                    connections.push(etcd.connect().await.unwrap());
                }
                measure(&mut figures, 1, etcd.child.id(), connections).await;
            }
        }
        let kinds = ["durable writes/s of 1 KiB", "bytes written per write"];
        for (what, figure) in kinds.into_iter().zip(figures) {
            rows.push(format!("{what}, {writers} writers"), figure.to_string(), "");
        }
    }
    rows.print();
    println!(
        "store on disk: {} KiB",
        raft.size_on_disk().unwrap_or(0) / 1024
    );
    if let Some(raft) = Arc::into_inner(raft) {
        raft.close().await;
    }
}

/// A connection to a store that makes one durable write at a time.
trait Writer: Send + 'static {
    fn put(&mut self, key: usize, value: &str) -> impl Future<Output = ()> + Send;
}

/// Adds a round's writes per second and bytes per write.
async fn measure(
    [rates, costs]: &mut [Comparison; 2],
    index: usize,
    pid: u32,
    connections: Vec<impl Writer>,
) {
    let (writes, writers) = (Arc::new(AtomicU64::new(0)), connections.len());
    let bytes = gauge::written_bytes(pid);
    let start = Instant::now();
    let tasks: Vec<_> = (connections.into_iter().enumerate())
        .map(|(writer, mut connection)| {
            let writes = Arc::clone(&writes);
            tokio::spawn(async move {
                while start.elapsed() < ROUND {
                    // Writers do not share keys, so there are no conflicts.
                    let key = rand::rng().random_range(0..KEYS / writers) * writers + writer;
                    let mut value =
                        format!("{:032x}", rand::random::<u128>()).repeat(VALUE_BYTES / 32);
                    value.truncate(VALUE_BYTES);
                    connection.put(key, &value).await;
                    writes.fetch_add(1, Ordering::Relaxed);
                }
            })
        })
        .collect();
    for task in tasks {
        task.await.unwrap();
    }
    let writes = writes.load(Ordering::Relaxed) as f64;
    rates.add(index, writes / start.elapsed().as_secs_f64());
    costs.add(index, (gauge::written_bytes(pid) - bytes) as f64 / writes);
}

struct Coracle(Arc<Raft>);

impl Writer for Coracle {
    async fn put(&mut self, key: usize, value: &str) {
        let key = Key(format!("configmaps/default/k{key:04}"));
        let held = self.0.store.get(&key).unwrap();
        let expect = held.map_or(Expect::Absent, |held| Expect::Revision(held.revision));
        let body = Body {
            json: Bytes::copy_from_slice(value.as_bytes()),
            revision_at: 0,
        };
        let ops = vec![Op::Put { key, body, expect }];
        let outcome = self.0.writer.commit(Txn { ops }).await.unwrap();
        assert!(matches!(outcome, TxnOutcome::Committed { .. }));
    }
}

struct Etcd {
    child: Child,
    port: u16,
}

impl Etcd {
    /// Starts etcd. `None` if it is not installed.
    async fn start(dir: &std::path::Path) -> Option<Etcd> {
        let (client, peer) = (free_port(), free_port());
        let (client_url, peer_url) = (
            format!("http://127.0.0.1:{client}"),
            format!("http://127.0.0.1:{peer}"),
        );
        let started = Command::new("etcd")
            .arg("--data-dir")
            .arg(dir)
            .args([
                "--listen-client-urls",
                &client_url,
                "--advertise-client-urls",
                &client_url,
            ])
            .args([
                "--listen-peer-urls",
                &peer_url,
                "--initial-advertise-peer-urls",
                &peer_url,
            ])
            .args(["--initial-cluster", &format!("default={peer_url}")])
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        let Ok(child) = started else { return None };
        let etcd = Etcd {
            child,
            port: client,
        };
        let deadline = Instant::now() + Duration::from_secs(30);
        loop {
            if let Some(mut connection) = etcd.connect().await
                && connection.try_put("ready", "").await
            {
                return Some(etcd);
            }
            assert!(Instant::now() < deadline, "etcd did not become ready");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    async fn connect(&self) -> Option<EtcdWriter> {
        let stream = TcpStream::connect(("127.0.0.1", self.port)).await.ok()?;
        stream.set_nodelay(true).ok()?;
        let (sender, connection) = handshake(TokioIo::new(stream)).await.ok()?;
        tokio::spawn(connection);
        Some(EtcdWriter(sender))
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

struct EtcdWriter(SendRequest<Full<Bytes>>);

impl EtcdWriter {
    async fn try_put(&mut self, key: &str, value: &str) -> bool {
        let (key, value) = (BASE64_STANDARD.encode(key), BASE64_STANDARD.encode(value));
        let body = format!(r#"{{"key":"{key}","value":"{value}"}}"#);
        let request = http::Request::post("/v3/kv/put")
            .header("host", "127.0.0.1")
            .body(Full::new(Bytes::from(body)))
            .unwrap();
        if self.0.ready().await.is_err() {
            return false;
        }
        let Ok(response) = self.0.send_request(request).await else {
            return false;
        };
        let done = response.status().is_success();
        response.into_body().collect().await.is_ok() && done
    }
}

impl Writer for EtcdWriter {
    async fn put(&mut self, key: usize, value: &str) {
        assert!(
            self.try_put(&format!("configmaps/default/k{key:04}"), value)
                .await,
            "etcd refused a write"
        );
    }
}
