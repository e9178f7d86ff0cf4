//! Non-blocking connections from node processes, which read and write complete messages.

use super::sys;
use crate::protocol::{FromShim, MESSAGE_BYTES_MAX, ToShim, decode, encode};
use nix::sys::socket::{ControlMessageOwned, MsgFlags, recvmsg};
use std::io::{self, IoSliceMut, Write};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::net::UnixStream;

/// Streams sent with an exec or attach request.
pub const STREAMS: usize = 3;
/// Maximum responses waiting for a client that does not read. Above it the client is disconnected and must reconnect.
const WAITING_BYTES_MAX: usize = MESSAGE_BYTES_MAX;

/// Bytes read from a client at a time.
const READ_BYTES: usize = 16 * 1024;

#[derive(Debug)]
pub struct Client {
    pub number: u64,
    pub stream: UnixStream,
    incoming: Vec<u8>,
    outgoing: Vec<u8>,
    take_descriptors: Vec<OwnedFd>,
    pub is_closed: bool,
}

impl Client {
    pub fn new(number: u64, stream: UnixStream) -> io::Result<Client> {
        stream.set_nonblocking(true)?;
        Ok(Client {
            number,
            stream,
            incoming: Vec::new(),
            outgoing: Vec::new(),
            take_descriptors: Vec::new(),
            is_closed: false,
        })
    }

    pub fn poll_events(&self) -> i16 {
        if self.outgoing.is_empty() {
            libc::POLLIN
        } else {
            libc::POLLIN | libc::POLLOUT
        }
    }

    /// Reads available data and returns the complete messages. After an error the client counts as disconnected.
    pub fn receive(&mut self) -> Vec<ToShim> {
        if let Err(error) = self.read_available() {
            tracing::debug!(%error, "client gone");
            self.is_closed = true;
        }
        let mut messages = Vec::new();
        loop {
            match decode(&mut self.incoming) {
                Ok(Some(message)) => messages.push(message),
                Ok(None) => return messages,
                Err(_) => {
                    self.is_closed = true;
                    return messages;
                }
            }
        }
    }

    fn read_available(&mut self) -> io::Result<()> {
        let mut block = vec![0u8; READ_BYTES];
        let mut space = nix::cmsg_space!([std::os::fd::RawFd; STREAMS]);
        let mut parts = [IoSliceMut::new(&mut block)];
        let message = match recvmsg::<()>(
            self.stream.as_raw_fd(),
            &mut parts,
            Some(&mut space),
            MsgFlags::MSG_CMSG_CLOEXEC | MsgFlags::MSG_DONTWAIT,
        ) {
            Ok(message) => message,
            Err(nix::Error::EAGAIN | nix::Error::EINTR) => return Ok(()),
            Err(error) => return Err(error.into()),
        };
        let count = message.bytes;
        for control in message.cmsgs()? {
            if let ControlMessageOwned::ScmRights(numbers) = control {
                self.take_descriptors
                    .extend(numbers.into_iter().map(sys::own_received));
            }
        }
        if count == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if self.take_descriptors.len() > STREAMS {
            return Err(io::Error::other("too many descriptors in a request"));
        }
        block.truncate(count);
        self.incoming.extend_from_slice(&block);
        Ok(())
    }

    pub fn descriptors(&mut self) -> Vec<OwnedFd> {
        std::mem::take(&mut self.take_descriptors)
    }

    pub fn send(&mut self, message: &FromShim) {
        match encode(message) {
            Ok(bytes) if self.outgoing.len() + bytes.len() <= WAITING_BYTES_MAX + 8 => {
                self.outgoing.extend_from_slice(&bytes);
                self.flush();
            }
            _ => self.is_closed = true,
        }
    }

    pub fn flush(&mut self) {
        while !self.outgoing.is_empty() {
            match self.stream.write(&self.outgoing) {
                Ok(count) => {
                    self.outgoing.drain(..count);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => {
                    self.is_closed = true;
                    return;
                }
            }
        }
        self.outgoing.shrink_to_fit();
    }
}
