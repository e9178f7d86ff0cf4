//! Starts containers and execs in child processes, and handles their results.

use super::exits::hang_up;
use super::{Server, now_ms};
use crate::cgroup_usage::CgroupReader;
use crate::logs::LogWriter;
use crate::protocol::Response;
use crate::shim::clients::STREAMS;
use crate::shim::container::{Container, create_streams};
use crate::shim::launch::{self, LaunchProcess, LaunchResult, StartedProcess};
use crate::shim::log_throttle::LogThrottle;
use crate::shim::pod_init;
use crate::spec::PidNamespace;
use crate::types::{
    ContainerSpec, ContainerState, ContainerStatus, ExecOverrides, ExecSpec, Exit, RunId,
};
use nix::mount::{MntFlags, umount2};
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::time::Instant;

/// Maximum runs kept per pod until they are removed.
const RUNS_MAX: usize = 1024;
/// Kubernetes' exit code of a container that never ran (`StartError`).
const START_ERROR_CODE: i32 = 128;
/// A launch has a helper in the container's cgroup, which forks the new process.
const LAUNCH_PIDS: u64 = 2;

#[derive(Debug)]
pub(super) enum Purpose {
    Start { run: RunId, message: u64 },
    Exec { message: u64 },
}

/// A child process that starts a container or exec for a client.
#[derive(Debug)]
pub(super) struct Launch {
    pub(super) client: u64,
    pub(super) purpose: Purpose,
    pub(super) pid: i32,
    pub(super) report: File,
    bytes: Vec<u8>,
    started_at_ms: i64,
}

impl Server {
    pub(super) fn start(&mut self, client: u64, message: u64, id: String, spec: ContainerSpec) {
        let run = RunId {
            container: spec.name.clone(),
            attempt: spec.attempt,
        };
        if self.containers.len() >= RUNS_MAX || self.containers.iter().any(|c| c.status.run == run)
        {
            let text = format!(
                "container {} run {} already exists",
                run.container, run.attempt
            );
            return self.reply(client, message, Response::Failed(text));
        }
        let cgroup = format!("{}/{id}", self.config.pod_cgroup());
        let started_at_ms = now_ms();
        let mut container = Container {
            status: ContainerStatus {
                run: run.clone(),
                id,
                state: ContainerState::Running {
                    pid: 0,
                    started_at_ms,
                },
                user: None,
            },
            cgroup,
            merged: spec.root_fs.merged.clone(),
            pid: None,
            log: None,
            throttle: LogThrottle::new(Instant::now()),
            outputs: Vec::new(),
            was_killed: false,
            input: None,
            input_waiting: Vec::new(),
            input_ending: false,
            terminal: None,
            stdin_once: spec.stdin_once,
            oci_runtime: spec.oci_runtime.clone(),
            console: None,
        };
        let child = self
            .ensure_pod_init()
            .and_then(|()| self.fork_container(&mut container, &spec));
        self.containers.push(container);
        match child {
            Ok(child) => {
                self.add_launch(
                    child,
                    client,
                    Purpose::Start { run, message },
                    started_at_ms,
                );
            }
            Err(text) => {
                self.record_start_error(&run, started_at_ms, &text);
                self.reply(client, message, Response::Failed(text));
            }
        }
    }

    /// A shared PID namespace ends with its first process, so the next container needs a new one.
    fn ensure_pod_init(&mut self) -> Result<(), String> {
        let pod = &self.config.spec;
        if pod.share_process_namespace && !pod.host_pid && self.pod_init.is_none() {
            self.pod_init = Some(pod_init::start(&self.directory)?);
        }
        Ok(())
    }

    fn add_launch(
        &mut self,
        child: LaunchProcess,
        client: u64,
        purpose: Purpose,
        started_at_ms: i64,
    ) {
        self.launches.push(Launch {
            client,
            purpose,
            pid: child.pid,
            report: File::from(child.report),
            bytes: Vec::new(),
            started_at_ms,
        });
    }

    fn fork_container(
        &self,
        container: &mut Container,
        spec: &ContainerSpec,
    ) -> Result<LaunchProcess, String> {
        // On v1, creating a cgroup creates its parents; on v2 their controllers must be enabled first.
        let parent = self.config.pod_cgroup();
        self.layout
            .create(&parent)
            .and_then(|()| self.layout.create(&container.cgroup))
            .map_err(|e| {
                // The kernel charges its data for a cgroup to the parents.
                let why = match e.raw_os_error() {
                    Some(libc::ENOMEM) => ": the pod's memory limit is too low",
                    _ => "",
                };
                format!("creating cgroup {}: {e}{why}", container.cgroup)
            })?;
        let log = LogWriter::open(&spec.log_path, spec.log_file_bytes_max, spec.log_files_max)
            .map_err(|e| format!("opening log {}: {e}", spec.log_path.display()))?;
        container.log = Some(log);
        let streams = create_streams(container, spec, &self.directory)
            .map_err(|e| format!("creating its streams: {e}"))?;
        let cgroup = format!("/{}", container.cgroup);
        let shim_pid = std::process::id() as i32;
        let mut context = self.launch_context();
        if let Some(target) = &spec.processes_of {
            let pid = self
                .containers
                .iter()
                .rev()
                .find(|c| c.status.run.container == *target)
                .and_then(|c| c.pid)
                .ok_or_else(|| format!("target container {target} is not running"))?;
            if context.pids != PidNamespace::Host {
                context.pids = PidNamespace::Shared { with: pid };
            }
        }
        launch::fork_launch(|| {
            launch::start_container(
                &context,
                shim_pid,
                &container.status.id,
                &cgroup,
                spec,
                streams,
            )
            .map_err(|cause| self.with_pid_limit(&container.status.id, cause))
        })
        .map_err(|e| format!("fork: {e}"))
    }

    pub(super) fn exec(
        &mut self,
        client: u64,
        message: u64,
        name: &str,
        spec: &ExecSpec,
        overrides: &ExecOverrides,
    ) {
        let descriptors = self.take_descriptors(client);
        let running = self.running_container(name);
        let running = running.map(|c| (c.status.id.clone(), c.oci_runtime.clone(), c.pid));
        let Some((id, oci_runtime, pid)) = running else {
            return self.reply(client, message, Response::NotRunning);
        };
        let Ok(streams): Result<[OwnedFd; STREAMS], _> = descriptors.try_into() else {
            let text = "an exec request needs three streams".to_owned();
            return self.reply(client, message, Response::Failed(text));
        };
        let context = self.launch_context();
        let program = oci_runtime.as_deref();
        let launching = || {
            let user = overrides.user.as_deref();
            let user = user.map(|user| launch::find_user(user, pid)).transpose()?;
            launch::start_exec(&context, &id, program, (spec, overrides, user), streams)
                .map_err(|cause| self.with_pid_limit(&id, cause))
        };
        match launch::fork_launch(launching) {
            Ok(child) => self.add_launch(child, client, Purpose::Exec { message }, now_ms()),
            Err(error) => self.reply(client, message, Response::Failed(format!("fork: {error}"))),
        }
    }

    /// Names a limit of processes that left no room for a launch. The runtimes report only a failed fork.
    fn with_pid_limit(&self, container_id: &str, cause: String) -> String {
        let pod = self.config.pod_cgroup();
        let cgroups = [
            (
                "the container has reached its",
                format!("{pod}/{container_id}"),
            ),
            ("the pod has reached its", pod),
            (
                "the node's pods have reached their",
                self.config.cgroup_root.clone(),
            ),
        ];

        let mut reader = CgroupReader::new(self.layout.clone());
        for (subject, cgroup) in cgroups {
            if let Some(usage) = reader.read(&cgroup)
                && let Some(limit) = usage.pids_limit
                && usage.pids + LAUNCH_PIDS > limit
            {
                return format!("{subject} limit of {limit} processes and threads ({cause})");
            }
        }
        cause
    }

    pub(super) fn launch_ready(&mut self, fd: RawFd) {
        let mut launches = self.launches.iter_mut().enumerate();
        let Some((at, launch)) = launches.find(|(_, l)| l.report.as_raw_fd() == fd) else {
            return;
        };
        let mut block = [0u8; 4096];
        match launch.report.read(&mut block) {
            Ok(count @ 1..) => return launch.bytes.extend(block.iter().take(count)),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => return,
            _ => {}
        }
        let launch = self.launches.swap_remove(at);
        let outcome = postcard::from_bytes::<LaunchResult>(&launch.bytes).map_or_else(
            |_| Err("the process that starts the container died".to_owned()),
            |outcome| outcome.0,
        );
        match (launch.purpose, outcome) {
            (Purpose::Start { run, message }, Ok(StartedProcess { pid, user })) => {
                let Some(container) = self.containers.iter_mut().find(|c| c.status.run == run)
                else {
                    return;
                };
                if let Some(console) = container.console.take()
                    && let Err(error) = console.receive(container)
                {
                    tracing::warn!(%error, "the OCI runtime sent no terminal");
                }
                container.pid = Some(pid);
                container.status.user = user;
                container.status.state = ContainerState::Running {
                    pid,
                    started_at_ms: launch.started_at_ms,
                };
                let response = Response::Started(container.status.clone());
                self.reply(launch.client, message, response);
            }
            (Purpose::Start { run, message }, Err(text)) => {
                self.record_start_error(&run, launch.started_at_ms, &text);
                self.reply(launch.client, message, Response::Failed(text));
            }
            (Purpose::Exec { message }, Ok(StartedProcess { pid, .. })) => {
                self.execs.push((pid, launch.client));
                self.reply(launch.client, message, Response::Done);
                // The client disconnected while its process was being started.
                if !self.clients.iter().any(|c| c.number == launch.client) {
                    hang_up(pid);
                }
            }
            (Purpose::Exec { message }, Err(text)) => {
                self.reply(launch.client, message, Response::Failed(text));
            }
        }
        self.match_exits();
    }

    /// Records a container that could not be started as exited, with the reason.
    fn record_start_error(&mut self, run: &RunId, started_at_ms: i64, text: &str) {
        if let Some(container) = self.containers.iter_mut().find(|c| c.status.run == *run) {
            container.close_streams();
            container.log = None;
            let _ = umount2(&container.merged, MntFlags::MNT_DETACH);
            container.status.state = ContainerState::Exited(Exit {
                code: START_ERROR_CODE,
                signal: None,
                oom_killed: false,
                started_at_ms,
                finished_at_ms: now_ms(),
                message: Some(text.to_owned()),
            });
        }
    }
}
