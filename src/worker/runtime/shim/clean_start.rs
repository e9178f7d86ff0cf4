//! Gives the shim, and so its containers, the state of a new system service, whatever started the node: a shell with
//! `umask 077`, `nice`, `taskset`, `ulimit`. Each step may lack the right, and then the inherited value stays.
#![allow(unsafe_code)] // Calls that nix does not wrap.

use nix::sched::{CpuSet, sched_setaffinity};
use nix::sys::resource::{RLIM_INFINITY, Resource, getrlimit, rlim_t, setrlimit};
use nix::sys::stat::{Mode, umask};
use nix::unistd::Pid;

/// Limits are raised to these, as in the service's unit. Higher ones are the user's choice and stay.
const LIMITS_MIN: [(Resource, rlim_t); 8] = [
    (Resource::RLIMIT_NOFILE, 1 << 20),
    (Resource::RLIMIT_MEMLOCK, 8 << 20),
    (Resource::RLIMIT_NPROC, RLIM_INFINITY),
    (Resource::RLIMIT_FSIZE, RLIM_INFINITY),
    (Resource::RLIMIT_CPU, RLIM_INFINITY),
    (Resource::RLIMIT_DATA, RLIM_INFINITY),
    (Resource::RLIMIT_AS, RLIM_INFINITY),
    (Resource::RLIMIT_LOCKS, RLIM_INFINITY),
];
/// The kernel's default. It is also the size of each thread's stack, so more is no better.
const STACK_BYTES: rlim_t = 8 << 20;
/// linux/ioprio.h: `IOPRIO_WHO_PROCESS`.
const IOPRIO_OF_PROCESS: libc::c_long = 1;
/// linux/personality.h: flags such as `ADDR_NO_RANDOMIZE` are above this. A 32-bit personality stays.
const PERSONALITY_MASK: libc::c_long = 0xff;

pub fn reset_process() {
    umask(Mode::from_bits_truncate(0o022));
    for (resource, least) in LIMITS_MIN {
        set_limit(resource, |soft| soft.max(least));
    }
    set_limit(Resource::RLIMIT_STACK, |_| STACK_BYTES);
    let mut all = CpuSet::new();
    for cpu in 0..CpuSet::count() {
        let _ = all.set(cpu);
    }
    let _ = sched_setaffinity(Pid::from_raw(0), &all);
    let (own, priority): (libc::c_long, libc::c_int) = (0, 0);
    // SAFETY: the calls take numbers, and one a `sched_param`, whose only field in the kernel is the priority.
    unsafe {
        libc::syscall(
            libc::SYS_sched_setscheduler,
            own,
            libc::c_long::from(libc::SCHED_OTHER),
            &raw const priority,
        );
        libc::setpriority(libc::PRIO_PROCESS, 0, 0);
        libc::syscall(libc::SYS_ioprio_set, IOPRIO_OF_PROCESS, own, own);
        let personality = libc::syscall(libc::SYS_personality, libc::c_ulong::from(u32::MAX));
        libc::syscall(libc::SYS_personality, personality & PERSONALITY_MASK);
    }
    let _ = nix::sys::prctl::set_thp_disable(false);
}

fn set_limit(resource: Resource, wanted: impl Fn(rlim_t) -> rlim_t) {
    let Ok((soft, hard)) = getrlimit(resource) else {
        return;
    };
    let soft = wanted(soft);
    if setrlimit(resource, soft, hard.max(soft)).is_err() {
        let _ = setrlimit(resource, soft.min(hard), hard);
    }
}
