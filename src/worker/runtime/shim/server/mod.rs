//! The shim's event loop: polls the listener, clients, SIGCHLD, container output and running launches.

mod attached_clients;
mod exits;
mod launches;
mod output;
mod pause_limit;
mod removal;
mod tether;

use super::attach::AttachedClient;
use super::clients::Client;
use super::container::Container;
use super::launch::LaunchContext;
use super::sys;
use crate::cgroups::Layout;
use crate::protocol::{FromShim, Request, Response, ShimConfig};
use crate::types::{ContainerState, ExecOverrides, RunId};
use launches::Launch;
use nix::sys::signalfd::SignalFd;
use pause_limit::PauseLimit;
use std::collections::VecDeque;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::os::unix::net::UnixListener;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Instant;

/// Maximum connections of node processes, execs and attached clients.
const CLIENTS_MAX: usize = 128;
/// `poll` waits for ever.
const NO_TIMEOUT: i32 = -1;

#[derive(Debug)]
pub struct Server {
    config: ShimConfig,
    directory: PathBuf,
    layout: Layout,
    listener: UnixListener,
    signals: SignalFd,
    /// The mount namespace that the shim was started in.
    host_mounts: OwnedFd,
    clients: Vec<Client>,
    next_client: u64,
    containers: Vec<Container>,
    launches: Vec<Launch>,
    /// Process IDs of execs, with the client that waits for each.
    execs: Vec<(i32, u64)>,
    unmatched_exits: VecDeque<(i32, i32, Option<i32>)>,
    /// First process of the PID namespace that the pod's containers share, while it runs.
    pod_init: Option<i32>,
    attached: Vec<AttachedClient>,
    /// Clients whose execs are killed when they disconnect.
    tethered: Vec<u64>,
    /// SIGTERM has come. The shim stays while its containers run, because they would die of SIGPIPE without it.
    is_terminating: bool,
    pause_limit: Option<PauseLimit>,
}

enum ReadySource {
    Listener,
    Signals,
    Client(u64),
    Output(RunId),
    Launch(RawFd),
    /// An attached client accepts output again.
    AttachOutput(u64),
    /// Input from an attached client.
    AttachInput(u64),
    /// A container accepts input again.
    Input(RunId),
}

fn now_ms() -> i64 {
    jiff::Timestamp::now().as_millisecond()
}

impl Server {
    pub fn new(
        config: ShimConfig,
        directory: PathBuf,
        layout: Layout,
        listener: UnixListener,
        signals: SignalFd,
        host_mounts: OwnedFd,
    ) -> Server {
        Server {
            config,
            directory,
            layout,
            listener,
            signals,
            host_mounts,
            clients: Vec::new(),
            next_client: 0,
            containers: Vec::new(),
            launches: Vec::new(),
            execs: Vec::new(),
            unmatched_exits: VecDeque::new(),
            pod_init: None,
            attached: Vec::new(),
            tethered: Vec::new(),
            is_terminating: false,
            pause_limit: None,
        }
    }

    /// Takes the file descriptors that a client sent along.
    fn take_descriptors(&mut self, client: u64) -> Vec<OwnedFd> {
        self.clients
            .iter_mut()
            .find(|c| c.number == client)
            .map_or_default(Client::descriptors)
    }

    fn running_container(&self, name: &str) -> Option<&Container> {
        self.containers
            .iter()
            .rev()
            .find(|c| c.status.run.container == name && c.pid.is_some())
    }

    pub fn run(mut self) -> ExitCode {
        loop {
            let (now, mut cpu_time) = (Instant::now(), sys::cpu_time());
            let (interest, what) = self.poll_set(now);
            let Ok(ready) = sys::poll(&interest, self.poll_timeout_ms(now)) else {
                return ExitCode::FAILURE;
            };
            for (what, _) in what.into_iter().zip(ready).filter(|(_, ready)| *ready) {
                match what {
                    ReadySource::Listener => self.accept(),
                    ReadySource::Signals => {
                        while let Ok(Some(signal)) = self.signals.read_signal() {
                            self.is_terminating |= signal.ssi_signo == libc::SIGTERM.unsigned_abs();
                        }
                        self.reap();
                    }
                    ReadySource::Client(number) => {
                        if self.handle_client(number) {
                            return ExitCode::SUCCESS;
                        }
                    }
                    ReadySource::Output(run) => self.read_container_output(&run, &mut cpu_time),
                    ReadySource::Launch(fd) => self.launch_ready(fd),
                    ReadySource::AttachOutput(client) => self.attach_output_ready(client),
                    ReadySource::AttachInput(client) => self.attach_input_ready(client),
                    ReadySource::Input(run) => self.write_input(&run),
                }
            }
            self.remove_closed_clients();
            self.kill_tethered_execs();
            self.abort_overdue_pause();
            let is_idle = self.clients.is_empty() && self.launches.is_empty();
            if self.is_terminating
                && is_idle
                && self
                    .containers
                    .iter()
                    .all(|container| container.pid.is_none())
            {
                // This also ends the first process of a shared PID namespace, which the host would wait for.
                return if self.shutdown().is_ok() {
                    ExitCode::SUCCESS
                } else {
                    ExitCode::FAILURE
                };
            }
        }
    }

    fn poll_timeout_ms(&self, now: Instant) -> i32 {
        let pause = self.pause_limit.as_ref().map(PauseLimit::remaining);
        let throttles = self
            .containers
            .iter()
            .filter_map(|container| container.throttle.remaining_pause(now));
        throttles.chain(pause).min().map_or(NO_TIMEOUT, |time| {
            i32::try_from(time.as_millis() + 1).unwrap_or(i32::MAX)
        })
    }

    fn poll_set(&self, now: Instant) -> (Vec<(RawFd, i16)>, Vec<ReadySource>) {
        let mut set = vec![
            (self.listener.as_raw_fd(), libc::POLLIN),
            (self.signals.as_raw_fd(), libc::POLLIN),
        ];
        let mut sources = vec![ReadySource::Listener, ReadySource::Signals];
        for client in &self.clients {
            set.push((client.stream.as_raw_fd(), client.poll_events()));
            sources.push(ReadySource::Client(client.number));
        }
        for launch in &self.launches {
            set.push((launch.report.as_raw_fd(), libc::POLLIN));
            sources.push(ReadySource::Launch(launch.report.as_raw_fd()));
        }
        self.add_attached_to_poll_set(&mut set, &mut sources);
        for container in &self.containers {
            // Stop reading the container's output while it is throttled, or a client has not received the previous chunk.
            if self.is_output_blocked(&container.status.run)
                || container.throttle.remaining_pause(now).is_some()
            {
                continue;
            }
            for (_, file) in &container.outputs {
                set.push((file.as_raw_fd(), libc::POLLIN));
                sources.push(ReadySource::Output(container.status.run.clone()));
            }
        }
        (set, sources)
    }

    fn accept(&mut self) {
        while let Ok((stream, _)) = self.listener.accept() {
            if self.clients.len() < CLIENTS_MAX {
                self.next_client += 1;
                self.clients.extend(Client::new(self.next_client, stream));
            }
        }
    }

    /// Handles a client's messages. Returns true if the shim must exit.
    fn handle_client(&mut self, number: u64) -> bool {
        let Some(client) = self.clients.iter_mut().find(|c| c.number == number) else {
            return false;
        };
        client.flush();
        for message in client.receive() {
            match message.request {
                Request::Shutdown => {
                    let result = self.shutdown();
                    let ended = result.is_ok();
                    self.reply(number, message.id, to_response(result));
                    return ended;
                }
                Request::Start { id, spec } => self.start(number, message.id, id, *spec),
                Request::Exec { container, spec } => {
                    self.exec(
                        number,
                        message.id,
                        &container,
                        &spec,
                        &ExecOverrides::default(),
                    );
                }
                Request::ExecAs {
                    container,
                    spec,
                    user,
                } => {
                    let overrides = ExecOverrides::of_user(Some(user));
                    self.exec(number, message.id, &container, &spec, &overrides);
                }
                Request::ExecWith {
                    container,
                    spec,
                    overrides,
                } => self.exec(number, message.id, &container, &spec, &overrides),
                Request::Attach { container, streams } => {
                    self.attach(number, message.id, &container, streams);
                }
                Request::Resize { columns, rows } => self.resize(number, columns, rows),
                Request::Tether => self.tether(number),
                Request::LimitPause { file, limit } => {
                    self.pause_limit = Some(PauseLimit::new(file, limit));
                    self.reply(number, message.id, Response::Done);
                }
                Request::State => {
                    let response = Response::State {
                        spec: self.config.spec.clone(),
                        pid: std::process::id() as i32,
                        containers: self
                            .containers
                            .iter()
                            .map(|c| c.status.clone())
                            .filter(|status| {
                                !matches!(status.state, ContainerState::Running { pid: 0, .. })
                            })
                            .collect(),
                    };
                    self.reply(number, message.id, response);
                }
                Request::Kill { run, signal } => {
                    let response = self.kill(&run, signal);
                    self.reply(number, message.id, response);
                }
                Request::Remove { run } => {
                    let result = self.remove(&run);
                    self.reply(number, message.id, to_response(result));
                }
            }
        }
        false
    }

    fn reply(&mut self, number: u64, id: u64, response: Response) {
        self.send(number, &FromShim::Reply { id, response });
    }

    fn send(&mut self, number: u64, message: &FromShim) {
        if let Some(client) = self.clients.iter_mut().find(|c| c.number == number) {
            client.send(message);
        }
    }

    fn launch_context(&self) -> LaunchContext<'_> {
        LaunchContext::new(
            &self.directory,
            &self.config.spec,
            &self.layout,
            self.pod_init,
            &self.host_mounts,
        )
    }
}

fn to_response(result: Result<(), String>) -> Response {
    result.map_or_else(Response::Failed, |()| Response::Done)
}
