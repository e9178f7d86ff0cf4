//! A pod's own user namespace (`hostUsers: false`), whose root is an unprivileged user on the host.
//!
//! It owns the pod's network, UTS and IPC namespaces, so the container's root can use its capabilities there. The mount
//! and PID namespaces belong to the host's user namespace: libcontainer prepares the container with full privileges,
//! and the process enters the user namespace as the last step before the program. So a container cannot mount anything,
//! even with CAP_SYS_ADMIN.

use super::sys;
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::wait::waitpid;
use nix::unistd::Pid;
use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::OwnedFd;
use std::path::Path;

/// The number of user and group IDs of one pod; portable images use none above 65535.
pub const IDS_PER_POD: u32 = 65536;
/// File in the pod's run directory that the namespace is bind-mounted on.
pub const FILE: &str = "user-namespace";

/// Creates the user namespace, with `first` as the host's ID of the pod's root, and enters those of the namespaces
/// `others` that it owns.
pub fn enter(first: u32, others: CloneFlags, directory: &Path) -> Result<(), String> {
    let failed = |operation: &str, e: &dyn std::fmt::Display| {
        format!("creating the pod's user namespace: {operation}: {e}")
    };
    let pipe = || nix::unistd::pipe2(nix::fcntl::OFlag::O_CLOEXEC).map_err(|e| failed("pipe", &e));
    let ((answers, answer), (orders, order)) = (pipe()?, pipe()?);
    // SAFETY: the shim has a single thread.
    #[expect(unsafe_code)]
    let forked = unsafe { sys::fork() };
    let forked = forked.map_err(|e| failed("fork", &e))?;
    let Some(pid) = forked else {
        drop((answers, order));
        let ended = hold_namespaces(others, &mut File::from(answer), &mut File::from(orders));
        sys::exit_now(i32::from(ended.is_err()));
    };
    drop((answer, orders));
    let result = enter_namespaces(pid, first, others, directory, answers, order);
    // The child exits, because its end of the pipe is closed.
    let _ = waitpid(Pid::from_raw(pid), None);
    result.map_err(|(what, e)| failed(what, &e))
}

/// Runs in the child: creates the namespaces step by step, and holds them until the parent has entered them.
fn hold_namespaces(
    others: CloneFlags,
    answer: &mut File,
    orders: &mut File,
) -> std::io::Result<()> {
    unshare(CloneFlags::CLONE_NEWUSER)?;
    answer.write_all(&[1])?;
    // The process has no valid user there until the parent has written the ID mappings.
    orders.read_exact(&mut [0])?;
    unshare(others)?;
    answer.write_all(&[2])?;
    let _ = orders.read(&mut [0]);
    Ok(())
}

type Step = (&'static str, std::io::Error);

fn enter_namespaces(
    pid: i32,
    first: u32,
    others: CloneFlags,
    directory: &Path,
    answers: OwnedFd,
    order: OwnedFd,
) -> Result<(), Step> {
    let at = |operation: &'static str| move |e: std::io::Error| (operation, e);
    let (mut answers, mut order) = (File::from(answers), File::from(order));
    let of = |name: &str| format!("/proc/{pid}/{name}");
    let unshared = "unshare (is user.max_user_namespaces too low?)";
    answers.read_exact(&mut [0]).map_err(at(unshared))?;
    let map = format!("0 {first} {IDS_PER_POD}\n");
    std::fs::write(of("uid_map"), &map).map_err(at("uid_map"))?;
    std::fs::write(of("gid_map"), &map).map_err(at("gid_map"))?;
    order
        .write_all(&[1])
        .map_err(at("the namespace's process"))?;
    answers
        .read_exact(&mut [0])
        .map_err(at("unshare of the others"))?;
    for (flag, name) in [
        (CloneFlags::CLONE_NEWNET, "ns/net"),
        (CloneFlags::CLONE_NEWUTS, "ns/uts"),
        (CloneFlags::CLONE_NEWIPC, "ns/ipc"),
    ] {
        if others.contains(flag) {
            let namespace = File::open(of(name)).map_err(at(name))?;
            setns(namespace, flag).map_err(|e| (name, e.into()))?;
        }
    }
    let file = directory.join(FILE);
    File::create(&file).map_err(at("its file"))?;
    let (none, bind) = (None::<&str>, MsFlags::MS_BIND);
    mount(Some(of("ns/user").as_str()), &file, none, bind, none).map_err(|e| ("ns/user", e.into()))
}
