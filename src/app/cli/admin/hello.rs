//! The web server in the built-in image `coracle.local/hello`, for very small containers.
//!
//! Uses only the standard library and a few small threads; every wait has a limit.

use anyhow::Context;
use coracle_kubectl::Outcome;
use nix::sys::signal::{SigSet, Signal};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

/// Default of $PORT.
const PORT: u16 = 8080;
/// Default of $GREETING, the first word of the page.
const GREETING: &str = "Hello";
/// Threads, and so concurrent connections.
const WORKERS: usize = 4;
/// Stack size of a thread: enough for a request's head and the answer.
const STACK_BYTES: usize = 64 << 10;
/// Largest request head.
const HEAD_BYTES_MAX: usize = 8 << 10;
/// Read and write timeout of a connection.
const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, clap::Parser)]
pub struct HelloArgs {
    /// Print this text and exit instead of serving.
    #[arg(long, value_name = "TEXT")]
    say: Option<String>,
    /// Count the starts in this file, for example on a volume; the page shows the number.
    #[arg(long, value_name = "FILE", conflicts_with = "say")]
    count_starts: Option<PathBuf>,
}

/// The constant parts of the page.
struct PageContent {
    greeting: String,
    host: String,
    starts: Option<u64>,
}

pub fn run(args: &HelloArgs) -> Outcome {
    if let Some(text) = &args.say {
        writeln!(std::io::stdout(), "{text}")?;
        return Ok(ExitCode::SUCCESS);
    }
    let port = match std::env::var("PORT") {
        Ok(text) => text
            .parse()
            .with_context(|| format!("PORT={text:?} is not a port number"))?,
        Err(_) => PORT,
    };
    let content = Arc::new(PageContent {
        greeting: std::env::var("GREETING").unwrap_or_else(|_| GREETING.to_owned()),
        host: host_name(),
        starts: args.count_starts.as_deref().map(count_start).transpose()?,
    });
    // Process 1 of a container has no default signal handlers, so wait for the signals. Block them before any thread
    // starts, so that every thread inherits it.
    let mut stop = SigSet::empty();
    stop.add(Signal::SIGTERM);
    stop.add(Signal::SIGINT);
    stop.thread_block()?;
    let listener = TcpListener::bind(("::", port))
        .or_else(|_| TcpListener::bind(("0.0.0.0", port)))
        .with_context(|| format!("cannot listen on port {port}"))?;
    println!("hello listens on port {port}");
    for _ in 0..WORKERS {
        let (listener, words) = (listener.try_clone()?, content.clone());
        std::thread::Builder::new()
            .stack_size(STACK_BYTES)
            .spawn(move || serve(&listener, &words))?;
    }
    stop.wait()?;
    Ok(ExitCode::SUCCESS)
}

/// Increments the number in the file, and replaces the file atomically so that a power cut cannot damage it.
fn count_start(file: &Path) -> Result<u64, anyhow::Error> {
    let failed = |action| move || format!("cannot {action} {}", file.display());
    let before = match std::fs::read_to_string(file) {
        Ok(text) => text
            .trim()
            .parse::<u64>()
            .with_context(|| format!("{} does not hold a number: {text:?}", file.display()))?,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => 0,
        Err(error) => return Err(error).with_context(failed("read")),
    };
    let starts = before.saturating_add(1);
    coracle_host::replace_durably(file, format!("{starts}\n").as_bytes())
        .with_context(failed("write"))?;
    Ok(starts)
}

fn serve(listener: &TcpListener, content: &PageContent) {
    loop {
        match listener.accept() {
            // Ignore errors of a single connection.
            Ok((stream, _)) => drop(answer(stream, content)),
            // Out of file descriptors or memory: wait until other connections are done.
            Err(_) => std::thread::sleep(Duration::from_millis(100)),
        }
    }
}

fn answer(mut stream: TcpStream, content: &PageContent) -> std::io::Result<()> {
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    let head = read_head(&mut stream)?;
    let (status, path) = request_path(&head);
    let local = format_address(stream.local_addr()?);
    let peer = format_address(stream.peer_addr()?);
    let page = content.page(&local, &peer, &path);
    let response = format!(
        "HTTP/1.1 {status}\r\ncontent-type: text/plain; charset=utf-8\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{page}",
        page.len()
    );
    stream.write_all(response.as_bytes())
}

/// Formats IPv4 addresses without the IPv6 prefix that a dual-stack socket adds.
fn format_address(address: std::net::SocketAddr) -> String {
    std::net::SocketAddr::new(address.ip().to_canonical(), address.port()).to_string()
}

fn read_head(stream: &mut TcpStream) -> std::io::Result<Vec<u8>> {
    let mut head = Vec::new();
    let mut chunk = [0; 1024];
    while !head.windows(4).any(|end| end == b"\r\n\r\n") && head.len() < HEAD_BYTES_MAX {
        match stream.read(&mut chunk)? {
            0 => break,
            count => head.extend(chunk.iter().take(count)),
        }
    }
    Ok(head)
}

/// The status of the answer and the requested path.
fn request_path(head: &[u8]) -> (&'static str, String) {
    let line = head.split(|byte| *byte == b'\r').next().unwrap_or_default();
    let line = String::from_utf8_lossy(line);
    let mut parts = line.split(' ');
    match (parts.next(), parts.next(), parts.next()) {
        (Some("GET" | "HEAD"), Some(path), Some(version)) if version.starts_with("HTTP/1.") => {
            let path = path.chars().filter(|character| !character.is_control());
            ("200 OK", path.collect())
        }
        (_, _, Some(version)) if version.starts_with("HTTP/1.") => {
            ("405 Method Not Allowed", String::new())
        }
        _ => ("400 Bad Request", String::new()),
    }
}

impl PageContent {
    fn page(&self, address: &str, client: &str, path: &str) -> String {
        let PageContent { greeting, host, .. } = self;
        let mut page = format!(
            "{greeting} from {host}, a container run by Coracle.\naddress: {address}\nclient:  {client}\npath:    {path}\n"
        );
        if let Some(starts) = self.starts {
            page.push_str("starts:  ");
            page.push_str(&starts.to_string());
            page.push('\n');
        }
        page
    }
}

fn host_name() -> String {
    nix::unistd::gethostname().map_or_else(
        |_| "a nameless host".to_owned(),
        |name| name.to_string_lossy().into_owned(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_lines_are_parsed() {
        for (head, status, path) in [
            ("GET /a?b HTTP/1.1\r\n\r\n", "200 OK", "/a?b"),
            ("POST / HTTP/1.1\r\n\r\n", "405 Method Not Allowed", ""),
            ("nonsense", "400 Bad Request", ""),
            ("", "400 Bad Request", ""),
        ] {
            assert_eq!(request_path(head.as_bytes()), (status, path.to_owned()));
        }
    }

    #[test]
    fn a_page_is_served() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let content = PageContent {
            greeting: "Ahoy".to_owned(),
            host: "deck".to_owned(),
            starts: Some(3),
        };
        let server = std::thread::spawn(move || answer(listener.accept().unwrap().0, &content));
        let mut client = TcpStream::connect(address).unwrap();
        client
            .write_all(b"GET /deck HTTP/1.1\r\nhost: x\r\n\r\n")
            .unwrap();
        let mut text = String::new();
        client.read_to_string(&mut text).unwrap();
        server.join().unwrap().unwrap();
        assert!(text.starts_with("HTTP/1.1 200 OK\r\n"), "{text}");
        assert!(text.contains("path:    /deck") && text.contains(&format!("address: {address}")));
        assert!(text.contains("Ahoy from deck,") && text.contains("starts:  3\n"));
    }

    #[test]
    fn starts_are_counted_in_a_file() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("starts");
        assert_eq!(count_start(&file).unwrap(), 1);
        assert_eq!(count_start(&file).unwrap(), 2);
        assert_eq!(std::fs::read_to_string(&file).unwrap(), "2\n");
        std::fs::write(&file, "many").unwrap();
        assert!(count_start(&file).is_err());
    }
}
