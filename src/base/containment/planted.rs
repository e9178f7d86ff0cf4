//! Faults for tests. With `CORACLE_PLANTED_FAULTS` set, an object named `panic-in-PLACE`, `overflow-in-PLACE` or
//! `allocation-in-PLACE` causes that fault at that place. `CORACLE_CRASH_AT` names a crash point at which the
//! process kills itself; `tests/node/crashes.rs` lists them. Optimised builds have neither.

use std::sync::LazyLock;

static CRASH_POINT: LazyLock<Option<String>> =
    LazyLock::new(|| std::env::var("CORACLE_CRASH_AT").ok());

#[cfg(debug_assertions)]
pub fn fault(place: &str, name: &str) {
    use std::hint::black_box;
    static IS_ARMED: LazyLock<bool> =
        LazyLock::new(|| std::env::var_os("CORACLE_PLANTED_FAULTS").is_some());

    fn recurse(depth: u64) -> u64 {
        let frame = black_box([depth; 64]);
        if black_box(true) {
            recurse(depth + 1) + black_box(frame)[0]
        } else {
            0
        }
    }

    match name.strip_suffix(place).filter(|_| *IS_ARMED) {
        Some("panic-in-") => panic!("planted in {place}"),
        Some("overflow-in-") => drop(black_box(recurse(0).to_string())),
        Some("allocation-in-") => loop {
            std::mem::forget(black_box(vec![1_u8; 1 << 20]));
        },
        _ => {}
    }
}

#[cfg(not(debug_assertions))]
pub fn fault(_place: &str, _name: &str) {}

pub fn has_crash_point() -> bool {
    cfg!(debug_assertions) && CRASH_POINT.is_some()
}

/// Kills the process if this crash point is set: no destructors, no flush.
pub fn crash_point(name: impl FnOnce() -> String) {
    if !has_crash_point() || *CRASH_POINT != Some(name()) {
        return;
    }

    // The kill stands for a power cut, so no work is to blame for it.
    if let Some(record) = crate::notes::RECORD.get() {
        record.clear();
    }
    let _ = nix::sys::signal::kill(nix::unistd::getpid(), nix::sys::signal::Signal::SIGKILL);
}
