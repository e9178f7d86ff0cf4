//! Writes into the record which thread's fault ends the process.
#![allow(unsafe_code)] // Signal handlers have no safe interface.

use crate::faults::Cause;
use crate::notes::{self, mark};
use nix::sys::signal::{SaFlags, SigAction, SigHandler, SigSet, Signal, raise, sigaction};
use std::ffi::{c_int, c_void};
use std::sync::OnceLock;

/// `si_code` of a signal that a thread has sent to itself, as `abort` does.
const SI_TKILL: c_int = -6;

/// Rust's handler, which reports a stack overflow.
static OVERFLOW_HANDLER: OnceLock<SigAction> = OnceLock::new();

pub fn install() -> nix::Result<()> {
    let flags = SaFlags::SA_ONSTACK | SaFlags::SA_RESETHAND;
    let action = |handler| SigAction::new(SigHandler::SigAction(handler), flags, SigSet::empty());
    // SAFETY: the handlers only use atomics, a thread-local without a destructor, `sigaction` and `raise`.
    unsafe {
        sigaction(Signal::SIGABRT, &action(on_abort))?;
        let before = sigaction(Signal::SIGSEGV, &action(on_fault))?;
        OVERFLOW_HANDLER.get_or_init(|| before);
    }
    Ok(())
}

extern "C" fn on_abort(_: c_int, info: *mut libc::siginfo_t, _: *mut c_void) {
    // SAFETY: the kernel passes a valid pointer.
    match unsafe { (*info).si_code } {
        SI_TKILL => mark(Cause::Abort, notes::held_slot()),
        // From systemd's watchdog, and to any thread.
        _ => mark(Cause::Hang, 0),
    }
    let _ = raise(Signal::SIGABRT);
}

/// When it returns, the instruction faults again and meets Rust's handler.
extern "C" fn on_fault(_: c_int, _: *mut libc::siginfo_t, _: *mut c_void) {
    mark(Cause::StackOverflow, notes::held_slot());
    let default = SigAction::new(SigHandler::SigDfl, SaFlags::empty(), SigSet::empty());
    // SAFETY: restores the handlers from before `install`. The signal stack may be too small for a second handler.
    unsafe {
        let _ = sigaction(Signal::SIGABRT, &default);
        let _ = sigaction(Signal::SIGSEGV, OVERFLOW_HANDLER.get().unwrap_or(&default));
    }
}
