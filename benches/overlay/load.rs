//! Measures a path: TCP and UDP throughput with iperf3, round trips with an echo server.

use crate::common::background::Background;
use crate::common::{eventually, run};
use crate::gauge;
use crate::paths::Path;
use std::io::{BufRead, BufReader, Read};
use std::net::{SocketAddr, UdpSocket};
use std::process::{ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

const SECONDS: &str = "1";
const ROUND_TRIPS: usize = 2000;
/// Longest wait for one answer; a later one counts as lost.
const ANSWER: Duration = Duration::from_millis(200);
const ECHO_PORT: u16 = 7000;
/// The kernel counts CPU time in hundredths of a second.
const TICKS: f64 = 100.0;

#[derive(Debug, Clone, Copy)]
pub struct Figures {
    pub tcp_gbits: f64,
    pub tcp_gbits_of_8: f64,
    /// Received packets per second, with 64 bytes of payload each.
    pub udp_packets: f64,
    pub round_trip_us: f64,
    /// Seconds of CPU time per Gbit of one TCP stream: of the whole machine, and of the path's own processes.
    pub machine_seconds_per_gbit: f64,
    pub carriers_seconds_per_gbit: f64,
}

impl Figures {
    /// The median of each figure by itself.
    pub fn median(rounds: &[Figures]) -> Figures {
        let of = |figure: fn(&Figures) -> f64| median(rounds.iter().map(figure).collect());
        Figures {
            tcp_gbits: of(|one| one.tcp_gbits),
            tcp_gbits_of_8: of(|one| one.tcp_gbits_of_8),
            udp_packets: of(|one| one.udp_packets),
            round_trip_us: of(|one| one.round_trip_us),
            machine_seconds_per_gbit: of(|one| one.machine_seconds_per_gbit),
            carriers_seconds_per_gbit: of(|one| one.carriers_seconds_per_gbit),
        }
    }
}

fn median(mut all: Vec<f64>) -> f64 {
    all.sort_by(f64::total_cmp);
    all[all.len() / 2]
}

pub fn is_installed(program: &str) -> bool {
    let mut command = Command::new(program);
    let asked = command
        .arg("--version")
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    asked.status().is_ok()
}

pub fn measure(path: &Path) -> Figures {
    let round_trip_us = round_trip(path);
    let carried = || -> u64 {
        path.processes
            .iter()
            .map(|pid| gauge::cpu_ticks(*pid))
            .sum()
    };
    let before = (gauge::machine_ticks(), carried());
    let tcp = tcp(path, "1");
    let after = (gauge::machine_ticks(), carried());
    let per_gbit = |ticks: u64| ticks as f64 / TICKS / tcp.gbit;
    Figures {
        tcp_gbits: tcp.gbits(),
        tcp_gbits_of_8: self::tcp(path, "8").gbits(),
        udp_packets: udp(path),
        round_trip_us,
        machine_seconds_per_gbit: per_gbit(after.0 - before.0),
        carriers_seconds_per_gbit: per_gbit(after.1 - before.1),
    }
}

struct Transfer {
    gbit: f64,
    seconds: f64,
}

impl Transfer {
    fn gbits(&self) -> f64 {
        self.gbit / self.seconds
    }
}

fn tcp(path: &Path, streams: &str) -> Transfer {
    let report = iperf(path, &["--parallel", streams]);
    let received = |field: &str| report["end"]["sum_received"][field].as_f64().unwrap();
    Transfer {
        gbit: received("bytes") * 8.0 / 1e9,
        seconds: received("seconds"),
    }
}

/// Packets received per second when one sender sends as many as it can.
fn udp(path: &Path) -> f64 {
    let report = iperf(path, &["--udp", "--bitrate", "0", "--length", "64"]);
    let sum = |field: &str| report["end"]["sum"][field].as_f64().unwrap();
    (sum("packets") - sum("lost_packets")) / sum("seconds")
}

/// An iperf3 server that ends after its only client, or when dropped.
struct Server {
    _process: Background,
    /// Kept open but not read: iperf3 would end if its output were closed.
    _said: BufReader<ChildStdout>,
}

impl Server {
    fn start(path: &Path) -> Server {
        let mut server = path.to.command("iperf3");
        let server = server.args(["--server", "--one-off", "--forceflush"]);
        let server = server.stdout(Stdio::piped()).stderr(Stdio::null());
        let mut process = server.spawn().unwrap();
        let mut output = BufReader::new(process.stdout.take().unwrap());
        let mut lines = output.by_ref().lines().map_while(Result::ok);
        let listens = lines.any(|line| line.contains("listening"));
        let server = Server {
            _process: Background(process),
            _said: output,
        };
        assert!(listens, "iperf3 does not listen");
        server
    }
}

fn iperf(path: &Path, arguments: &[&str]) -> serde_json::Value {
    let _server = Server::start(path);
    let mut client = path.from.command("iperf3");
    let client = client.args(["--json", "--time", SECONDS, "--client"]);
    let output = run(client.arg(path.address.to_string()).args(arguments));
    let told = output.must().stdout;
    serde_json::from_str(&told).unwrap()
}

/// Median round-trip time in microseconds on an otherwise idle path.
fn round_trip(path: &Path) -> f64 {
    let at = SocketAddr::from((path.address, ECHO_PORT));
    let echo = path.to.spawn(move || UdpSocket::bind(at).unwrap());
    let echo = echo.join().unwrap();
    let client = path.from.spawn(|| UdpSocket::bind("0.0.0.0:0").unwrap());
    let asking = client.join().unwrap();
    asking.connect(at).unwrap();
    asking.set_read_timeout(Some(ANSWER)).unwrap();
    let answering = std::thread::spawn(move || {
        let mut packet = [0; 4];
        while let Ok((4, from)) = echo.recv_from(&mut packet) {
            echo.send_to(&packet, from).unwrap();
        }
    });
    let ping = |word: u32| {
        let start = Instant::now();
        asking.send(&word.to_be_bytes()).ok()?;
        let mut answer = [0; 4];
        // The answer to an earlier packet came too late to count.
        while answer != word.to_be_bytes() {
            asking.recv(&mut answer).ok()?;
        }
        Some(start.elapsed().as_secs_f64() * 1e6)
    };
    assert!(
        eventually(|| ping(u32::MAX).is_some()),
        "{} does not answer over {}",
        path.address,
        path.name
    );
    let took = (0..ROUND_TRIPS as u32).filter_map(ping).collect();
    let ended = eventually(|| {
        let _ = asking.send(b"");
        answering.is_finished()
    });
    assert!(ended, "the echo server does not stop");
    median(took)
}
