//! System calls that nix does not wrap safely.
#![allow(unsafe_code)] // fork, kill, waitpid, poll, ioctl and descriptors received by number.

use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::signal::{SigSet, SigmaskHow, Signal, sigprocmask};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::sys::time::TimeValLike;
use std::io;
use std::os::fd::{AsFd, AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::time::Duration;

/// The CPU time of this process, without its children.
pub fn cpu_time() -> Duration {
    // The call fails only for invalid arguments.
    getrusage(UsageWho::RUSAGE_SELF).map_or(Duration::ZERO, |usage| {
        let total = usage.user_time() + usage.system_time();
        Duration::from_micros(total.num_microseconds().unsigned_abs())
    })
}

/// Forks. Returns `Some(pid)` in the parent, `None` in the child.
///
/// # Safety
/// The process must have a single thread, as the shim has.
pub unsafe fn fork() -> io::Result<Option<i32>> {
    // SAFETY: without other threads the child may use everything, including the allocator.
    match unsafe { nix::unistd::fork() }? {
        nix::unistd::ForkResult::Parent { child } => Ok(Some(child.as_raw())),
        nix::unistd::ForkResult::Child => Ok(None),
    }
}

/// Closes all descriptors except the standard streams.
///
/// # Safety
/// No owner of a descriptor may be used or dropped afterwards.
pub unsafe fn close_inherited() -> io::Result<()> {
    // SAFETY: the caller's promise.
    let result = unsafe { libc::syscall(libc::SYS_close_range, 3u32, u32::MAX, 0u32) };
    match result {
        0 => Ok(()),
        _ if io::Error::last_os_error().raw_os_error() == Some(libc::ENOSYS) => Ok(()), // Linux before 5.9
        _ => Err(io::Error::last_os_error()),
    }
}

/// Closes all descriptors but the standard streams and `kept`.
///
/// # Safety
/// No owner of another descriptor may use or drop it afterwards.
pub unsafe fn close_all_but(kept: std::os::fd::RawFd) -> io::Result<()> {
    let kept = kept.unsigned_abs();
    for (first, last) in [(3, kept.saturating_sub(1)), ((kept + 1).max(3), u32::MAX)] {
        // SAFETY: the caller's promise.
        if first <= last && unsafe { libc::syscall(libc::SYS_close_range, first, last, 0u32) } != 0
        {
            return Err(io::Error::last_os_error());
        }
    }
    Ok(())
}

/// Makes glibc return free heap memory to the kernel. By default it keeps up to 128 KiB, and more after freeing a large
/// block. There is one shim per pod, and it is nearly always idle.
#[cfg(target_env = "gnu")]
pub fn limit_free_heap() {
    // Free bytes kept at the heap's end, and the minimum size of a block with its own mapping.
    const KEPT_BYTES: libc::c_int = 16 * 1024;
    // SAFETY: takes numbers only.
    unsafe {
        libc::mallopt(libc::M_TRIM_THRESHOLD, KEPT_BYTES);
        libc::mallopt(libc::M_MMAP_THRESHOLD, KEPT_BYTES);
    }
}
#[cfg(not(target_env = "gnu"))]
pub fn limit_free_heap() {}

/// Blocks SIGCHLD and the signals of a host that shuts down, and returns a descriptor to receive them.
pub fn child_signals() -> io::Result<SignalFd> {
    let mut set = SigSet::empty();
    set.add(Signal::SIGCHLD);
    set.add(Signal::SIGTERM);
    set.add(Signal::SIGHUP);
    sigprocmask(SigmaskHow::SIG_BLOCK, Some(&set), None)?;
    Ok(SignalFd::with_flags(
        &set,
        SfdFlags::SFD_CLOEXEC | SfdFlags::SFD_NONBLOCK,
    )?)
}

/// Sends any signal. nix knows no real-time signals.
pub fn kill(pid: i32, signal: i32) -> nix::Result<()> {
    // SAFETY: takes numbers only.
    nix::Error::result(unsafe { libc::kill(pid, signal) }).map(drop)
}

/// Waits for one of the blocked `signals`, and returns its number. nix knows no real-time signals.
pub fn wait_for_signal(signals: &SigSet) -> nix::Result<i32> {
    loop {
        // SAFETY: the set is valid during the call, and the signal's details are optional.
        let signal = unsafe { libc::sigwaitinfo(signals.as_ref(), std::ptr::null_mut()) };
        match nix::Error::result(signal) {
            // The process was stopped or frozen.
            Err(nix::Error::EINTR) => {}
            result => return result,
        }
    }
}

/// Reaps a child that has exited, if any: its process ID, its exit code, and the signal that ended it. nix's `waitpid`
/// loses the exit of a child that a real-time signal ended.
pub fn reap_child() -> Option<(i32, i32, Option<i32>)> {
    let mut status = 0;
    // SAFETY: `status` is valid during the call.
    let pid = unsafe { libc::waitpid(-1, &raw mut status, libc::WNOHANG) };
    let signal = libc::WIFSIGNALED(status).then(|| libc::WTERMSIG(status));
    let code = signal.map_or(libc::WEXITSTATUS(status), |signal| 128 + signal);
    (pid > 0).then_some((pid, code, signal))
}

/// Resets signal masks and handlers for a new program.
pub fn reset_signals() {
    let _ = sigprocmask(SigmaskHow::SIG_SETMASK, Some(&SigSet::empty()), None);
    // Exec keeps ignored signals: Rust's runtime ignores SIGPIPE, and nohup SIGHUP.
    for signal in 1..=libc::SIGRTMAX() {
        // SAFETY: SIG_DFL installs no handler. For SIGKILL and SIGSTOP the call fails without effect.
        unsafe { libc::signal(signal, libc::SIG_DFL) };
    }
}

/// Makes standard input the controlling terminal of this session.
pub fn set_controlling_terminal() -> io::Result<()> {
    // SAFETY: takes numbers only.
    match unsafe { libc::ioctl(0, libc::TIOCSCTTY, 0) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Takes a link of this network namespace down, which also removes its routes.
pub fn set_link_down(name: &str) -> io::Result<()> {
    let socket = std::os::unix::net::UnixDatagram::unbound()?;
    // SAFETY: all zeros are a valid `ifreq`, with an empty name.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    let name = name.bytes().take(libc::IFNAMSIZ - 1);
    for (letter, byte) in request.ifr_name.iter_mut().zip(name) {
        *letter = libc::c_char::from_ne_bytes([byte]);
    }

    // The request has no flags, so also not IFF_UP.
    // SAFETY: `request` is valid during the call.
    let result = unsafe {
        libc::ioctl(
            socket.as_raw_fd(),
            libc::SIOCSIFFLAGS as libc::Ioctl,
            &raw const request,
        )
    };
    Ok(nix::Error::result(result).map(drop)?)
}

pub fn detach_standard_streams() -> io::Result<()> {
    let null = std::fs::OpenOptions::new()
        .read(true)
        .write(true)
        .open("/dev/null")?;
    nix::unistd::dup2_stdin(&null)?;
    nix::unistd::dup2_stdout(&null)?;
    nix::unistd::dup2_stderr(&null)?;
    Ok(())
}

/// Exits a forked child without running the parent's destructors and exit handlers.
pub fn exit_now(code: i32) -> ! {
    // SAFETY: never returns.
    unsafe { libc::_exit(code) }
}

/// Takes ownership of a descriptor received in a message.
pub fn own_received(fd: RawFd) -> OwnedFd {
    // SAFETY: SCM_RIGHTS created a new descriptor that nothing else in this process owns.
    unsafe { OwnedFd::from_raw_fd(fd) }
}

/// Makes reads and writes return "would block" instead of waiting.
pub fn set_non_blocking(fd: &impl AsFd) -> io::Result<()> {
    use nix::fcntl::{FcntlArg, OFlag, fcntl};
    let flags = OFlag::from_bits_retain(fcntl(fd, FcntlArg::F_GETFL)?);
    fcntl(fd, FcntlArg::F_SETFL(flags | OFlag::O_NONBLOCK))?;
    Ok(())
}

/// Waits at most `timeout_ms` (-1: no limit). Returns for each of `interest` (descriptor, events) whether it is ready.
pub fn poll(interest: &[(RawFd, i16)], timeout_ms: i32) -> io::Result<Vec<bool>> {
    let mut set: Vec<libc::pollfd> = interest
        .iter()
        .map(|(fd, events)| libc::pollfd {
            fd: *fd,
            events: *events,
            revents: 0,
        })
        .collect();
    // SAFETY: pointer and length describe `set`.
    let ready = unsafe { libc::poll(set.as_mut_ptr(), set.len() as libc::nfds_t, timeout_ms) };
    if ready < 0 {
        let error = io::Error::last_os_error();
        if error.kind() != io::ErrorKind::Interrupted {
            return Err(error);
        }
        return Ok(vec![false; interest.len()]);
    }
    Ok(set.iter().map(|entry| entry.revents != 0).collect())
}
