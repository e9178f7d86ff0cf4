//! How fast an image reaches ten nodes of which one has a slow link to the registry: `cargo bench --bench images` (as
//! root).
//!
//! The nodes are in network namespaces. Only the first one knows a way to the registry: a proxy that passes 1 MB/s and
//! counts the bytes. Pods with the image start on all nodes at once.
#![allow(clippy::indexing_slicing, clippy::string_slice, clippy::unwrap_used)]

#[path = "../tests/image/archives.rs"]
#[allow(dead_code)]
mod archives;
#[path = "../tests/common/mod.rs"]
mod common;
#[path = "../tests/image/fake_registry.rs"]
#[allow(dead_code)]
mod fake_registry;
#[path = "../tests/cluster/lab.rs"]
#[allow(dead_code)]
mod lab;

use archives::{Form, Layer, Oci, arch};
use fake_registry::{Authentication, FakeRegistry};
use lab::Lab;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

const SERVERS: usize = 3;
const AGENTS: usize = 7;
const LAYERS: usize = 4;
const LAYER_BYTES: usize = 25_000_000;
const LINK_BYTES_PER_SECOND: u64 = 1_000_000;

/// Nothing listens there: the first node has a mirror for it.
const REGISTRY: &str = "127.0.0.1:1";

/// The slow link, shared by all connections.
#[derive(Default)]
struct Link {
    bytes: AtomicU64,
    /// When it is free again.
    free: tokio::sync::Mutex<Option<Instant>>,
}

impl Link {
    async fn serve(self: Arc<Self>, listener: TcpListener, registry: u16) {
        while let Ok((client, _)) = listener.accept().await {
            let link = self.clone();
            tokio::spawn(async move {
                let server = TcpStream::connect(("127.0.0.1", registry)).await.unwrap();
                let (mut from_client, mut to_client) = client.into_split();
                let (mut from_server, mut to_server) = server.into_split();
                let requests = tokio::io::copy(&mut from_client, &mut to_server);
                let responses = async {
                    let mut buffer = vec![0; 16 * 1024];
                    while let Ok(count @ 1..) = from_server.read(&mut buffer).await {
                        link.pass(count as u64).await;
                        if to_client.write_all(&buffer[..count]).await.is_err() {
                            break;
                        }
                    }
                };
                tokio::select! { _ = requests => {} () = responses => {} }
            });
        }
    }

    async fn pass(&self, bytes: u64) {
        let mut free = self.free.lock().await;
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        // On a busy machine a sleep takes longer, which the next ones make up for.
        let earliest = Instant::now().checked_sub(Duration::from_millis(200));
        let passed = Duration::from_micros(bytes * 1_000_000 / LINK_BYTES_PER_SECOND);
        let next = free.max(earliest).unwrap_or_else(Instant::now) + passed;
        *free = Some(next);
        tokio::time::sleep_until(next.into()).await;
    }
}

fn image() -> Oci {
    let busybox = std::fs::read("/bin/busybox").unwrap();
    let program = Layer::new().program("busybox", 0o755, &busybox).tar();
    let layers = (0..LAYERS).map(|number| {
        let mut noise = vec![0; LAYER_BYTES];
        rand::fill(&mut noise[..]);
        Layer::new().file(&format!("data-{number}"), &noise).tar()
    });
    let layers: Vec<Vec<u8>> = [program].into_iter().chain(layers).collect();
    Oci::default().image(Some("a:1"), arch(), Form::Plain, &layers)
}

fn main() {
    if !common::is_root() {
        println!(
            "benches/images needs root: it makes network namespaces and starts nodes. NOT RUN."
        );
        return;
    }
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let link = Arc::new(Link::default());
    let lab = Lab::cluster(SERVERS, AGENTS);
    let registry = runtime.block_on(FakeRegistry::start(&image(), Authentication::Open));
    let address = SocketAddr::from((lab.host(), 5000));
    let listener = runtime.block_on(TcpListener::bind(address)).unwrap();
    runtime.spawn(link.clone().serve(listener, registry.port));
    let mirror = format!("mirrors: {{'{REGISTRY}': {{endpoint: ['http://{address}']}}}}");
    std::fs::write(lab.nodes[0].data_dir().join("registries.yaml"), mirror).unwrap();

    let mut pods = String::new();
    for node in &lab.nodes {
        let name = &node.name;
        let _ = write!(
            pods,
            r#"---
{{"apiVersion":"v1","kind":"Pod","metadata":{{"name":"{name}"}},"spec":{{"nodeName":"{name}","containers":[
{{"name":"main","image":"{REGISTRY}/team/a:1","command":["/busybox","sleep","86400"]}}]}}}}
"#
        );
    }
    let started = Instant::now();
    lab.nodes[0].apply(&pods);
    let mut running = BTreeMap::new();
    while running.len() < lab.nodes.len() {
        let format = "jsonpath={range .items[*]}{.metadata.name} {.status.phase}{\"\\n\"}{end}";
        let listed = lab.nodes[0].kubectl(&["get", "pods", "-o", format]);
        for line in listed.stdout.lines() {
            if let Some(name) = line.strip_suffix(" Running")
                && !running.contains_key(name)
            {
                let seconds = started.elapsed().as_secs_f64();
                eprintln!("{name}: {seconds:.1} s");
                running.insert(name.to_owned(), seconds);
            }
        }
        std::thread::sleep(Duration::from_millis(500));
    }
    let first = running[&lab.nodes[0].name];
    let last = running.values().copied().fold(0.0, f64::max);
    let bytes = link.bytes.load(Ordering::Relaxed);
    println!("| node with the link | last node | bytes over the link |");
    println!("|---|---|---|");
    println!(
        "| {first:.1} s | {last:.1} s | {:.1} MB |",
        bytes as f64 / 1e6
    );
}
