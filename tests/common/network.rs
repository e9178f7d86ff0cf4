//! Network namespaces, which keep the bridges and firewall rules of tests out of the host's network.

use super::host::{Need, has, require};
use super::{CommandResult, run};
use nix::sched::{CloneFlags, setns, unshare};
use std::fmt::Display;
use std::fs::File;
use std::panic::resume_unwind;
use std::path::PathBuf;
use std::process::Command;
use std::sync::OnceLock;
use std::thread::JoinHandle;

static HOST: OnceLock<File> = OnceLock::new();

/// A network namespace, named by its file.
pub struct NetworkNamespace(pub PathBuf);

impl NetworkNamespace {
    pub fn of_process(pid: impl Display) -> NetworkNamespace {
        NetworkNamespace(format!("/proc/{pid}/ns/net").into())
    }

    /// A command that runs a program of the host in this namespace.
    pub fn command(&self, program: &str) -> Command {
        if !program.contains('/') {
            require(Need::Program(program));
        }

        let mut command = Command::new("nsenter");
        command
            .arg(format!("--net={}", self.0.display()))
            .arg(program);
        command
    }

    /// Runs a script in this namespace, up to its first failure.
    pub fn shell(&self, script: &str) -> CommandResult {
        run(self.command("sh").args(["-ec", script]))
    }

    /// Runs `work` in this namespace, and waits for it.
    pub fn inside<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        run_inside(&File::open(&self.0).unwrap(), work)
    }

    /// Runs `work` on a thread in this namespace.
    pub fn spawn<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> JoinHandle<T> {
        let net = File::open(&self.0).unwrap();
        std::thread::spawn(move || {
            setns(net, CloneFlags::CLONE_NEWNET).unwrap();
            work()
        })
    }
}

/// Moves this thread, and those that it starts later, into a new network namespace with only a loopback device.
/// On a host without namespaces it does nothing, and the suite starts no test.
pub fn isolate() {
    if !has(Need::Namespaces) {
        return;
    }

    HOST.get_or_init(|| File::open("/proc/thread-self/ns/net").unwrap());
    unshare(CloneFlags::CLONE_NEWNET).unwrap();
    run(Command::new("ip").args(["link", "set", "lo", "up"])).must();
}

/// Runs `download` in the host's network.
pub fn on_host<T: Send>(download: impl FnOnce() -> T + Send) -> T {
    match HOST.get() {
        Some(host) => run_inside(host, download),
        None => download(),
    }
}

fn run_inside<T: Send>(namespace: &File, work: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| {
        let thread = scope.spawn(|| {
            setns(namespace, CloneFlags::CLONE_NEWNET).unwrap();
            work()
        });
        thread.join().unwrap_or_else(|panic| resume_unwind(panic))
    })
}
