//! Lets a thread's disk requests overtake others. The schedulers BFQ and, since Linux 5.14, mq-deadline obey it.
#![allow(unsafe_code)] // nix does not wrap these calls.

use nix::libc::{SYS_ioprio_get, SYS_ioprio_set, c_long, syscall};
use std::marker::PhantomData;

/// linux/ioprio.h: `IOPRIO_WHO_PROCESS`, with the ID 0 for the calling thread.
const WHO_PROCESS: c_long = 1;
const THIS_THREAD: c_long = 0;
/// `IOPRIO_CLASS_RT` at its lowest level.
const REAL_TIME: c_long = (1 << 13) | 7;

/// While it exists, the thread's requests have the real-time class. Without the right to that, nothing changes.
pub struct UrgentIo {
    before: c_long,
    _stays_on_thread: PhantomData<*const ()>,
}

impl UrgentIo {
    pub fn begin() -> UrgentIo {
        let before = priority();
        set_priority(REAL_TIME);
        UrgentIo {
            before,
            _stays_on_thread: PhantomData,
        }
    }
}

impl Drop for UrgentIo {
    fn drop(&mut self) {
        // Older kernels report a default that they do not accept. Zero restores it.
        if !set_priority(self.before) {
            set_priority(0);
        }
    }
}

fn priority() -> c_long {
    // SAFETY: the call takes only numbers.
    unsafe { syscall(SYS_ioprio_get, WHO_PROCESS, THIS_THREAD) }
}

fn set_priority(value: c_long) -> bool {
    // SAFETY: the call takes only numbers.
    unsafe { syscall(SYS_ioprio_set, WHO_PROCESS, THIS_THREAD, value) == 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The real-time class takes `CAP_SYS_ADMIN`, as namespaces do.
    #[test]
    #[ignore = "needs namespaces"]
    fn the_priority_is_raised_and_restored() {
        let before = priority();
        let urgent = UrgentIo::begin();
        assert_eq!(priority(), REAL_TIME);

        drop(urgent);
        assert_eq!(priority(), before);
    }
}
