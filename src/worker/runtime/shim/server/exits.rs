//! Exited processes: reaps them, finds their container or exec, and notifies clients.

use super::{Server, now_ms};
use crate::protocol::{FromShim, Response};
use crate::shim::container::read_output;
use crate::shim::{kill_switch, sys};
use crate::types::{ContainerState, Exit, RunId};
use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;

/// Maximum exits not matched yet: a process may exit before its launch is reported.
const UNCLAIMED_MAX: usize = 64;
/// Maximum reads of each stream after a container's exit. The container may have enlarged a pipe (to 1 MiB for a normal
/// user, pipe(7)). Output of processes that outlive the container is not waited for.
const FINAL_ROUNDS_MAX: u32 = 128;

/// Sends SIGHUP and SIGCONT to an exec's process group after its client has disconnected, as a closed terminal does.
/// `nohup` and daemons keep running, as on any machine.
pub(super) fn hang_up(pid: i32) {
    for signal in [Signal::SIGHUP, Signal::SIGCONT] {
        if killpg(Pid::from_raw(pid), signal).is_err() {
            let _ = kill(Pid::from_raw(pid), signal);
        }
    }
}

/// 128 + SIGKILL: the exit code of a process that the OOM killer killed, or of a shell that returns its child's code.
const KILLED_CODE: i32 = 137;

impl Server {
    pub(super) fn reap(&mut self) {
        while let Some(exit) = sys::reap_child() {
            if self.unmatched_exits.len() >= UNCLAIMED_MAX {
                self.unmatched_exits.pop_front();
            }
            self.unmatched_exits.push_back(exit);
        }
        self.match_exits();
    }

    /// Matches exits with their execs and containers.
    pub(super) fn match_exits(&mut self) {
        for (pid, code, signal) in std::mem::take(&mut self.unmatched_exits) {
            if let Some(at) = self.execs.iter().position(|(exec, _)| *exec == pid) {
                let (_, client) = self.execs.swap_remove(at);
                self.send(client, &FromShim::ExecExited { code });
            } else if let Some(at) = self.containers.iter().position(|c| c.pid == Some(pid)) {
                self.container_exited(at, code, signal);
            } else if self.pod_init == Some(pid) {
                // Its ID may soon be that of a process on the host.
                self.pod_init = None;
            } else if !self.launches.is_empty() {
                self.unmatched_exits.push_back((pid, code, signal));
            }
        }
    }

    fn container_exited(&mut self, at: usize, code: i32, signal: Option<i32>) {
        let Some(container) = self.containers.get_mut(at) else {
            return;
        };
        kill_switch::container_exited(&self.directory, &container.status.run.container);

        if self.pod_init.is_some() || self.config.spec.host_pid {
            // Processes of a shared PID namespace may outlive the container's first one, so kill them, as containerd
            // does. In a namespace of its own the kernel does it.
            self.layout.kill_once(&container.cgroup);
        }
        read_output(container, FINAL_ROUNDS_MAX, &mut self.attached);
        if let Some(mut log) = container.log.take() {
            log.finish();
        }
        container.close_streams();
        container.pid = None;
        let started_at_ms = match &container.status.state {
            ContainerState::Running { started_at_ms, .. } => *started_at_ms,
            ContainerState::Exited(exit) => exit.started_at_ms,
        };
        let exit = Exit {
            code,
            signal,
            // Not if only a child was OOM-killed and the container went on, or exited with another code.
            oom_killed: code == KILLED_CODE
                && !container.was_killed
                && self.layout.oom_kills(&container.cgroup) > 0,
            started_at_ms,
            finished_at_ms: now_ms(),
            message: None,
        };
        container.status.state = ContainerState::Exited(exit.clone());
        let run = container.status.run.clone();
        for attached in self.attached.iter_mut().filter(|a| a.run == run) {
            attached.finish();
        }
        self.detach_finished();
        for client in &mut self.clients {
            client.send(&FromShim::ContainerExited {
                run: run.clone(),
                exit: exit.clone(),
            });
        }
    }

    pub(super) fn kill(&mut self, run: &RunId, signal: i32) -> Response {
        let Some(container) = self.containers.iter_mut().find(|c| c.status.run == *run) else {
            return Response::NotRunning;
        };
        container.was_killed |= signal == libc::SIGKILL;
        match container.pid.map(|pid| sys::kill(pid, signal)) {
            None | Some(Ok(()) | Err(nix::Error::ESRCH)) => Response::Done,
            Some(Err(error)) => Response::Failed(format!("sending signal {signal}: {error}")),
        }
    }
}
