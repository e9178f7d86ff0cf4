//! Clients attached to containers, in the shim's event loop.

use super::exits::hang_up;
use super::{ReadySource, Server};
use crate::protocol::{FromShim, Response};
use crate::shim::attach::{ATTACHED_MAX, AttachedClient};
use crate::shim::clients::STREAMS;
use crate::shim::sys;
use crate::types::{AttachSpec, RunId};
use std::fs::File;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};

impl Server {
    pub(super) fn attach(&mut self, client: u64, message: u64, name: &str, requested: AttachSpec) {
        let descriptors = self.take_descriptors(client);
        let running = self.running_container(name);
        let Some(container) = running else {
            return self.reply(client, message, Response::NotRunning);
        };
        let refused = if self.attached.len() >= ATTACHED_MAX {
            Some(format!(
                "{ATTACHED_MAX} clients are already attached to this pod; detach one first"
            ))
        } else if descriptors
            .iter()
            .any(|fd| sys::set_non_blocking(fd).is_err())
        {
            Some("the streams to attach cannot be made non-blocking".to_owned())
        } else {
            None
        };
        if let Some(text) = refused {
            return self.reply(client, message, Response::Failed(text));
        }
        let Ok([input, stdout, stderr]): Result<[OwnedFd; STREAMS], _> = descriptors.try_into()
        else {
            let text = "an attach request needs three streams".to_owned();
            return self.reply(client, message, Response::Failed(text));
        };
        let file = |fd: OwnedFd, wanted: bool| wanted.then(|| File::from(fd));
        // If the container accepts no input, close the pipe at once, so that its writer gets an error.
        let takes_input = container.input.is_some() && !container.input_ending;
        let attached = AttachedClient::new(
            client,
            container.status.run.clone(),
            file(input, requested.stdin && takes_input),
            [
                file(stdout, requested.stdout),
                file(stderr, requested.stderr),
            ],
        );
        self.attached.push(attached);
        self.reply(client, message, Response::Done);
    }

    pub(super) fn resize(&mut self, client: u64, columns: u16, rows: u16) {
        let Some(attached) = self.attached.iter().find(|a| a.client == client) else {
            return;
        };
        let container = self
            .containers
            .iter()
            .find(|c| c.status.run == attached.run);
        if let Some(terminal) = container.and_then(|c| c.terminal.as_ref())
            && let Err(error) = crate::terminal::resize(terminal, columns, rows)
        {
            tracing::debug!(%error, "cannot resize the terminal");
        }
    }

    pub(super) fn add_attached_to_poll_set(
        &self,
        set: &mut Vec<(RawFd, i16)>,
        sources: &mut Vec<ReadySource>,
    ) {
        for container in &self.containers {
            if let Some(input) = &container.input
                && !container.input_waiting.is_empty()
            {
                set.push((input.as_raw_fd(), libc::POLLOUT));
                sources.push(ReadySource::Input(container.status.run.clone()));
            }
        }
        for attached in &self.attached {
            if let Some(fd) = attached.blocked_pipe() {
                set.push((fd, libc::POLLOUT));
                sources.push(ReadySource::AttachOutput(attached.client));
            }
            let idle = self
                .containers
                .iter()
                .any(|c| c.status.run == attached.run && c.input_waiting.is_empty());
            if let Some(input) = &attached.input
                && idle
            {
                set.push((input.as_raw_fd(), libc::POLLIN));
                sources.push(ReadySource::AttachInput(attached.client));
            }
        }
    }

    pub(super) fn is_output_blocked(&self, run: &RunId) -> bool {
        self.attached
            .iter()
            .any(|attached| attached.run == *run && attached.has_waiting_output())
    }

    pub(super) fn attach_output_ready(&mut self, client: u64) {
        for attached in self.attached.iter_mut().filter(|a| a.client == client) {
            attached.flush();
        }
        self.detach_finished();
    }

    /// Reads input from a client for its container.
    pub(super) fn attach_input_ready(&mut self, client: u64) {
        let Some(attached) = self.attached.iter_mut().find(|a| a.client == client) else {
            return;
        };
        let run = attached.run.clone();
        let Some(container) = self.containers.iter_mut().find(|c| c.status.run == run) else {
            return attached.input = None;
        };
        if !container.input_waiting.is_empty() {
            return;
        }
        match attached.read_input() {
            None => {}
            Some(bytes) if bytes.is_empty() => {
                attached.input = None;
                // As containerd: with stdinOnce, the container gets the end of input, and the client stays for the
                // output. Otherwise the end of input means that the client wants to detach.
                if container.stdin_once && container.terminal.is_none() {
                    container.input_ending = true;
                } else {
                    attached.is_finishing = true;
                }
            }
            Some(bytes) => container.input_waiting = bytes,
        }
        self.write_input(&run);
        self.detach_finished();
    }

    /// Writes waiting input to a container, and closes its input if this was the last.
    pub(super) fn write_input(&mut self, run: &RunId) {
        let Some(container) = self.containers.iter_mut().find(|c| c.status.run == *run) else {
            return;
        };
        container.write_input();
        if container.input.is_none() {
            for attached in self.attached.iter_mut().filter(|a| a.run == *run) {
                attached.input = None;
            }
        }
    }

    /// Detaches clients that have received all output.
    pub(super) fn detach_finished(&mut self) {
        let done: Vec<u64> = self
            .attached
            .extract_if(.., |a| a.is_finishing && !a.has_waiting_output())
            .map(|a| a.client)
            .collect();
        for client in done {
            self.send(client, &FromShim::Detached { reason: None });
        }
    }

    /// Cleans up after clients that have disconnected.
    pub(super) fn remove_closed_clients(&mut self) {
        if self.clients.iter().all(|client| !client.is_closed) {
            return;
        }
        let closed: Vec<u64> = self
            .clients
            .extract_if(.., |client| client.is_closed)
            .map(|client| client.number)
            .collect();
        for (pid, _) in self.execs.iter().filter(|(_, c)| closed.contains(c)) {
            hang_up(*pid);
        }
        let left: Vec<AttachedClient> = self
            .attached
            .extract_if(.., |a| closed.contains(&a.client))
            .collect();
        for mut attached in left {
            let Some(container) = self
                .containers
                .iter_mut()
                .find(|c| c.status.run == attached.run)
            else {
                continue;
            };
            // Pass on the input that it sent before it disconnected.
            if let Some(bytes) = attached.read_input().filter(|b| !b.is_empty())
                && container.input_waiting.is_empty()
            {
                container.input_waiting = bytes;
            }
            let had_input = attached.input.is_some();
            container.input_ending |=
                had_input && container.stdin_once && container.terminal.is_none();
            let run = container.status.run.clone();
            self.write_input(&run);
        }
    }
}
