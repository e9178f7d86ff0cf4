//! The first process of a PID namespace that a pod's containers share. It reaps orphans, and all containers end with
//! it. It has an empty root directory and no capabilities.

use super::sys;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::prctl;
use nix::sys::signal::{SigSet, Signal};
use nix::unistd::{Gid, Uid, chdir, pivot_root, setgroups, setresgid, setresuid};
use std::fs::File;
use std::path::Path;

/// The pause container's user.
const PAUSE_USER: u32 = 65535;

/// Starts the process, with its root in `directory`, the pod's run directory. Returns its process ID in the shim's
/// namespace. It is killed when the shim dies.
pub fn start(directory: &Path) -> Result<i32, String> {
    let failed = |operation: &str, e: &dyn std::fmt::Display| {
        format!("creating the pod's PID namespace: {operation}: {e}")
    };
    let root = directory.join("init");
    std::fs::create_dir_all(&root).map_err(|e| failed("its root", &e))?;
    let own = File::open("/proc/self/ns/pid").map_err(|e| failed("/proc/self/ns/pid", &e))?;
    unshare(CloneFlags::CLONE_NEWPID).map_err(|e| failed("unshare", &e))?;
    // SAFETY: the shim has a single thread.
    #[expect(unsafe_code)]
    let forked = unsafe { sys::fork() };
    let started = match forked {
        Ok(Some(pid)) => Ok(pid),
        Ok(None) => sys::exit_now(i32::from(run_init(&root).is_err())),
        Err(e) => Err(failed("fork", &e)),
    };
    // Later children of the shim get its own namespace again, also after a failure.
    setns(own, CloneFlags::CLONE_NEWPID).map_err(|e| failed("setns", &e))?;
    started
}

fn run_init(root: &Path) -> nix::Result<()> {
    prctl::set_pdeathsig(nix::sys::signal::Signal::SIGKILL)?;
    let _ = prctl::set_name(c"pod-init");
    // SAFETY: this process never returns to code that owns one.
    #[expect(unsafe_code)]
    let _ = unsafe { sys::close_inherited() };
    unshare(CloneFlags::CLONE_NEWNS)?;
    let (none, quiet) = (None::<&str>, MsFlags::MS_REC | MsFlags::MS_PRIVATE);
    mount(none, "/", none, quiet, none)?;
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC | MsFlags::MS_RDONLY;
    mount(Some("none"), root, Some("tmpfs"), flags, none)?;
    chdir(root)?;
    // Stack the old root on the new one and unmount it: pivot_root(2).
    pivot_root(".", ".")?;
    umount2(".", MntFlags::MNT_DETACH)?;
    chdir("/")?;
    setgroups(&[])?;
    let (group, user) = (Gid::from_raw(PAUSE_USER), Uid::from_raw(PAUSE_USER));
    setresgid(group, group, group)?;
    setresuid(user, user, user)?;
    // Changing the user cleared the parent-death signal, prctl(2).
    prctl::set_pdeathsig(nix::sys::signal::Signal::SIGKILL)?;
    let mut children = SigSet::empty();
    children.add(Signal::SIGCHLD);
    children.thread_block()?;
    loop {
        while sys::reap_child().is_some() {}
        children.wait()?;
    }
}
