//! Ports for the servers that tests start.

use std::net::TcpStream;
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Below the node ports and the kernel's ephemeral ports. One of those could go to another socket before the server
/// starts, or while it restarts.
const PORTS: Range<u16> = 23_000..30_000;
/// Test programs that share a network namespace usually begin at different ports.
const PORTS_PER_PROCESS: usize = 250;

static TAKEN: AtomicUsize = AtomicUsize::new(0);

/// A port that is not in use, and that no other test of this program gets.
pub fn free_port() -> u16 {
    let first = std::process::id() as usize * PORTS_PER_PROCESS;
    let next = || {
        let offset = (first + TAKEN.fetch_add(1, Ordering::Relaxed)) % PORTS.len();
        PORTS.start + offset as u16
    };

    std::iter::repeat_with(next)
        .take(PORTS.len())
        .find(|&port| is_free(port))
        .expect("a free port")
}

/// Connects instead of binding: a child that another thread forks would hold a listener open until its exec.
fn is_free(port: u16) -> bool {
    TcpStream::connect(("127.0.0.1", port)).is_err()
}
