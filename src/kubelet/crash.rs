//! Crash points for tests: kills the process when it reaches the point named in `CORACLE_CRASH_AT`.
//!
//! Optimised builds have no crash points, so an environment variable cannot stop a node in production.
//! `tests/node/crashes.rs` lists the crash points that it tests; add new ones there.

/// The crash point from the environment, read once.
#[cfg(debug_assertions)]
static WANTED: std::sync::LazyLock<Option<String>> =
    std::sync::LazyLock::new(|| std::env::var("CORACLE_CRASH_AT").ok());

/// Whether a crash point is set.
#[cfg(debug_assertions)]
pub fn armed() -> bool {
    WANTED.is_some()
}

/// Always false in optimised builds.
#[cfg(not(debug_assertions))]
pub fn armed() -> bool {
    false
}

/// Kills the process if this crash point is set: no destructors, no flush.
#[cfg(debug_assertions)]
pub fn point(name: impl FnOnce() -> String) {
    if let Some(point) = WANTED.as_deref()
        && name() == point
    {
        coracle_containment::planted::clear_notes();
        let _ = nix::sys::signal::kill(nix::unistd::getpid(), nix::sys::signal::Signal::SIGKILL);
    }
}

/// Does nothing in optimised builds.
#[cfg(not(debug_assertions))]
pub fn point(_name: impl FnOnce() -> String) {}
