//! Keeps the bridges and firewall rules of a suite's nodes out of the host's network.

use super::host::{Need, has};
use super::run;
use nix::sched::{CloneFlags, setns, unshare};
use std::fs::File;
use std::panic::resume_unwind;
use std::process::Command;
use std::sync::OnceLock;

static HOST: OnceLock<File> = OnceLock::new();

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
    std::thread::scope(|scope| {
        let thread = scope.spawn(|| {
            if let Some(host) = HOST.get() {
                setns(host, CloneFlags::CLONE_NEWNET).unwrap();
            }
            download()
        });
        thread.join().unwrap_or_else(|panic| resume_unwind(panic))
    })
}
