//! The least CPU time that a node's packets can cost on this machine: that of a thread which only sends them back.

use crate::lab::Lab;
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;
use std::net::UdpSocket;
use std::time::Duration;

const PORT: u16 = 7;
const WATCHED: Duration = Duration::from_secs(5);

/// Packets that a process's network namespace has received from other nodes.
pub fn received_packets(pid: u32) -> u64 {
    let links = std::fs::read_to_string(format!("/proc/{pid}/net/dev")).unwrap();
    let counts = links
        .lines()
        .find_map(|line| line.trim().strip_prefix("eth0:"));
    counts
        .unwrap()
        .split_whitespace()
        .nth(1)
        .unwrap()
        .parse()
        .unwrap()
}

/// Percent of a core for this many packets a second, at the address of `node`.
pub fn cpu_percent(lab: &Lab, node: usize, rate: f64) -> f64 {
    let address = (lab.address(node), PORT);
    let bound = lab
        .network_namespace(node)
        .spawn(move || UdpSocket::bind(address).unwrap());
    let socket = bound.join().unwrap();
    socket
        .set_read_timeout(Some(Duration::from_secs(1)))
        .unwrap();
    let echo = std::thread::spawn(move || {
        let micros = || {
            let usage = getrusage(UsageWho::RUSAGE_THREAD).unwrap();
            (usage.user_time() + usage.system_time()).num_microseconds()
        };
        let (before, mut packet) = (micros(), [0; 100]);
        while let Ok((_, from)) = socket.recv_from(&mut packet) {
            socket.send_to(&packet, from).unwrap();
        }
        micros() - before
    });
    let sender = UdpSocket::bind((lab.host(), 0)).unwrap();
    for _ in 0..(rate * WATCHED.as_secs_f64()) as usize {
        sender.send_to(&[0; 100], address).unwrap();
        std::thread::sleep(Duration::from_secs_f64(1.0 / rate));
    }
    echo.join().unwrap() as f64 * 100.0 / WATCHED.as_micros() as f64
}
