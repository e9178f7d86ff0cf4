//! A client attached to a running container: its output and input.
//!
//! Its streams are pipes to the node process, so the kernel buffers them. A slow client slows the container down, as in
//! containerd, because `kubectl run -i --rm … > file` must not lose output. But a client that reads nothing for
//! [`STALL_TIMEOUT`] is detached, so that a dead connection cannot block the container or its log for longer.

use crate::logs::Stream;
use crate::types::RunId;
use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::{AsRawFd, RawFd};
use std::time::{Duration, Instant};

/// How long a client may read nothing while output waits for it.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum clients attached to one pod's containers.
pub const ATTACHED_MAX: usize = 32;
/// Bytes read from a container at a time while a client is attached; as many may then wait in the shim for each client.
pub const READ_BYTES: usize = 16 * 1024;
/// Maximum output waiting for one client: the content of two pipes when the container exits, and one read.
const WAITING_BYTES_MAX: usize = 192 * 1024;
/// Input read at a time: the size of a terminal's line buffer, termios(3).
pub const INPUT_BYTES: usize = 4096;

#[derive(Debug)]
pub struct AttachedClient {
    pub client: u64,
    pub run: RunId,
    pub input: Option<File>,
    outputs: [Option<File>; 2],
    waiting: VecDeque<(Stream, Vec<u8>)>,
    waiting_bytes: usize,
    /// When the client last read something, if output is waiting.
    stalled_since: Option<Instant>,
    /// Detach the client after it has received all output.
    pub is_finishing: bool,
}

impl AttachedClient {
    pub fn new(client: u64, run: RunId, input: Option<File>, outputs: [Option<File>; 2]) -> Self {
        AttachedClient {
            client,
            run,
            input,
            outputs,
            waiting: VecDeque::new(),
            waiting_bytes: 0,
            stalled_since: None,
            is_finishing: false,
        }
    }

    /// Whether output waits for the client; the container's output is not read meanwhile.
    pub fn has_waiting_output(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Sends the container's output to the client, or queues it.
    pub fn send_output(&mut self, stream: Stream, bytes: &[u8], now: Instant) {
        if bytes.is_empty() || stream.of(&mut self.outputs).is_none() {
            return;
        }
        let written = if self.has_waiting_output() {
            0
        } else {
            self.write_stream(stream, bytes)
        };
        let rest = bytes.get(written..).unwrap_or_default();
        if rest.is_empty() || stream.of(&mut self.outputs).is_none() {
            return;
        }
        if self.waiting_bytes + rest.len() > WAITING_BYTES_MAX {
            // This only happens if a process still writes after its container's exit.
            return *stream.of(&mut self.outputs) = None;
        }
        self.stalled_since.get_or_insert(now);
        self.waiting_bytes += rest.len();
        self.waiting.push_back((stream, rest.to_vec()));
    }

    /// Writes to the client and returns the number of bytes written. Closes a stream whose reader is gone.
    fn write_stream(&mut self, stream: Stream, bytes: &[u8]) -> usize {
        let slot = stream.of(&mut self.outputs);
        let Some(file) = slot else {
            return bytes.len();
        };
        let mut written = 0;
        while let Some(rest @ [_, ..]) = bytes.get(written..) {
            match file.write(rest) {
                Ok(count) => written += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(_) => {
                    *slot = None;
                    return bytes.len();
                }
            }
        }
        written
    }

    /// Sends as much waiting output as the client accepts.
    pub fn flush(&mut self, now: Instant) {
        while let Some((stream, bytes)) = self.waiting.pop_front() {
            let written = self.write_stream(stream, &bytes);
            self.waiting_bytes -= written;
            if written > 0 {
                self.stalled_since = Some(now);
            }
            if let Some(rest @ [_, ..]) = bytes.get(written..) {
                self.waiting.push_front((stream, rest.to_vec()));
                return;
            }
        }
        self.waiting_bytes = 0;
        self.stalled_since = None;
    }

    /// The pipe that blocks the waiting output.
    pub fn blocked_pipe(&self) -> Option<RawFd> {
        let (stream, _) = self.waiting.front()?;
        self.outputs
            .get(*stream as usize)?
            .as_ref()
            .map(AsRawFd::as_raw_fd)
    }

    /// When to detach the client if it reads nothing.
    pub fn deadline(&self) -> Option<Instant> {
        self.stalled_since.map(|since| since + STALL_TIMEOUT)
    }

    /// Reads input; empty at its end.
    pub fn read_input(&mut self) -> Option<Vec<u8>> {
        let mut block = vec![0; INPUT_BYTES];
        loop {
            match self.input.as_mut()?.read(&mut block) {
                Ok(count) => {
                    block.truncate(count);
                    return Some(block);
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return None,
                Err(_) => return Some(Vec::new()),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shim::sys::set_non_blocking;

    fn attached() -> (AttachedClient, File) {
        let (read, write) = nix::unistd::pipe2(nix::fcntl::OFlag::O_CLOEXEC).unwrap();
        set_non_blocking(&write).unwrap();
        let run = RunId {
            container: "main".into(),
            attempt: 0,
        };
        let client = AttachedClient::new(1, run, None, [Some(File::from(write)), None]);
        (client, File::from(read))
    }

    #[test]
    fn unread_output_is_queued_in_order() {
        let (mut client, mut reader) = attached();
        let now = Instant::now();
        let block: Vec<u8> = (0..READ_BYTES).map(|n| n as u8).collect();
        let mut sent = 0;
        while !client.has_waiting_output() {
            client.send_output(Stream::Stdout, &block, now);
            sent += 1;
        }
        assert_eq!(client.deadline(), Some(now + STALL_TIMEOUT));
        client.send_output(Stream::Stderr, b"not wanted", now);
        let later = now + Duration::from_secs(3);
        let mut received = vec![0; sent * block.len()];
        let mut at = 0;
        while at < received.len() {
            at += reader.read(&mut received[at..]).unwrap();
            client.flush(later);
        }
        assert_eq!(received, block.repeat(sent));
        assert!(!client.has_waiting_output());
        assert_eq!(client.deadline(), None);
    }

    #[test]
    fn a_closed_reader_does_not_block() {
        let (mut client, reader) = attached();
        drop(reader);
        client.send_output(Stream::Stdout, &[0; READ_BYTES], Instant::now());
        assert!(!client.has_waiting_output());
    }

    #[test]
    fn waiting_output_is_limited() {
        let (mut client, _reader) = attached();
        for _ in 0..100 {
            client.send_output(Stream::Stdout, &[0; READ_BYTES], Instant::now());
        }
        assert!(client.waiting_bytes <= WAITING_BYTES_MAX);
    }
}
