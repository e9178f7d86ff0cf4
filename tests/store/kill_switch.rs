//! Kills this process when one of its threads is about to make a chosen sync, rename, unlink or truncation.
//!
//! The kernel reports the calls (seccomp_unotify(2), Linux 5.5), so those of sled and other libraries count too.

#![allow(unsafe_code)]

use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::collections::BTreeMap;
use std::os::fd::RawFd;
use std::time::Duration;
use syscalls::Sysno;

/// Each architecture has only some of them.
const CALLS: &str = "fsync fdatasync sync_file_range sync_file_range2 arm_sync_file_range syncfs msync rename renameat \
    renameat2 unlink unlinkat rmdir ftruncate ftruncate64";

nix::ioctl_readwrite!(receive, b'!', 0, libc::seccomp_notif);
nix::ioctl_readwrite!(respond, b'!', 1, libc::seccomp_notif_resp);

/// Call it before other threads start. Prints `call NAME#N` for the n-th call with a name. The one that is `fatal` is
/// printed as `killed at NAME#N`, and never made: it hangs for `stall` before the kill, while the other threads go on.
pub fn arm(fatal: String, stall: Duration) {
    let listener = install_filter();
    std::thread::spawn(move || {
        let mut counts = BTreeMap::<i32, usize>::new();
        loop {
            let call = next_call(listener);
            let count = counts.entry(call.data.nr).or_default();
            *count += 1;
            let name = format!("{}#{count}", Sysno::from(call.data.nr));
            if name != fatal {
                println!("call {name}");
                allow(listener, call.id);
                continue;
            }
            println!("killed at {name}");
            let die = || kill(Pid::this(), Signal::SIGKILL).unwrap();
            if stall.is_zero() {
                die();
            }
            std::thread::spawn(move || {
                std::thread::sleep(stall);
                die();
            });
        }
    });
}

fn install_filter() -> RawFd {
    let instruction = |code: u32, k: u32, jf: u8| libc::sock_filter {
        code: code as u16,
        jt: 0,
        jf,
        k,
    };
    // Loads the call's number.
    let mut filter = vec![instruction(
        libc::BPF_LD | libc::BPF_W | libc::BPF_ABS,
        0,
        0,
    )];
    for call in CALLS.split_whitespace().flat_map(str::parse::<Sysno>) {
        filter.push(instruction(
            libc::BPF_JMP | libc::BPF_JEQ,
            call.id() as u32,
            1,
        ));
        filter.push(instruction(libc::BPF_RET, libc::SECCOMP_RET_USER_NOTIF, 0));
    }
    filter.push(instruction(libc::BPF_RET, libc::SECCOMP_RET_ALLOW, 0));
    let program = libc::sock_fprog {
        len: filter.len() as u16,
        filter: filter.as_mut_ptr(),
    };
    nix::sys::prctl::set_no_new_privs().unwrap();
    let (mode, flags) = (
        libc::SECCOMP_SET_MODE_FILTER,
        libc::SECCOMP_FILTER_FLAG_NEW_LISTENER,
    );
    // SAFETY: `program` and its filter outlive the call, which copies them.
    let listener = unsafe { libc::syscall(libc::SYS_seccomp, mode, flags, &raw const program) };
    Errno::result(listener).expect("seccomp notifications") as RawFd
}

fn next_call(listener: RawFd) -> libc::seccomp_notif {
    loop {
        // SAFETY: the struct has only integers, and the kernel wants it zeroed.
        let mut call: libc::seccomp_notif = unsafe { std::mem::zeroed() };
        // SAFETY: the request writes one such struct.
        match unsafe { receive(listener, &raw mut call) } {
            Ok(_) => return call,
            // The calling thread was interrupted.
            Err(Errno::ENOENT | Errno::EINTR) => {}
            Err(error) => panic!("{error}"),
        }
    }
}

fn allow(listener: RawFd, id: u64) {
    let mut response = libc::seccomp_notif_resp {
        id,
        val: 0,
        error: 0,
        flags: libc::SECCOMP_USER_NOTIF_FLAG_CONTINUE as u32,
    };
    // SAFETY: the request reads one such struct. It fails only if the process is ending.
    let _ = unsafe { respond(listener, &raw mut response) };
}
