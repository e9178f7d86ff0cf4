//! Decides whether a panic ends a work or the process.

use crate::faults::Cause;
use crate::{history, notes};
use parking_lot::Mutex;
use std::cell::Cell;
use std::panic::{AssertUnwindSafe, PanicHookInfo, catch_unwind, resume_unwind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

/// After a panic in these sources the replicated state may be half changed.
const FATAL_SOURCES: [&str; 4] = [
    "src/cluster/store/",
    "src/cluster/raft/",
    SLED,
    "/openraft-",
];
const SLED: &str = "/sled-";

static PANIC_MARK: Mutex<Option<PathBuf>> = Mutex::new(None);
static IS_INSTALLED: AtomicBool = AtomicBool::new(false);

thread_local! {
    static IS_CAUGHT: Cell<bool> = const { Cell::new(false) };
}

/// The work has ended with a panic, which is logged and counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Panicked;

impl Panicked {
    /// Passes it on to the enclosing work or task, without counting it again.
    pub fn resume<T>(self) -> T {
        resume_unwind(Box::new("a bug ended this work; `coracle status` shows it"))
    }
}

/// From now on a panic inside a work ends that work, and any other aborts the process. Otherwise tokio would end the task
/// in silence, and the node would run on without it.
pub fn install_panic_hook() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        print(panic);
        if !IS_CAUGHT.get() || is_fatal(panic) {
            if panic
                .location()
                .is_some_and(|place| place.file().contains(SLED))
            {
                mark_panic();
            }
            notes::mark(Cause::Panic, notes::held_slot());
            std::process::abort();
        }
        // The panic's text may hold a user's data, and only goes to the log.
        let place = panic.location().map_or_default(ToString::to_string);
        history::add(&notes::current(), Cause::CaughtPanic, &place);
    }));
    IS_INSTALLED.store(true, Ordering::Relaxed);
}

fn is_fatal(panic: &PanicHookInfo<'_>) -> bool {
    let file = panic.location().map_or("", |place| place.file());
    FATAL_SOURCES
        .iter()
        .any(|source| match source.strip_prefix('/') {
            Some(_) => file.contains(source),
            None => file.starts_with(source),
        })
}

pub fn catch<T>(code: impl FnOnce() -> T) -> Result<T, Panicked> {
    if !IS_INSTALLED.load(Ordering::Relaxed) {
        return Ok(code());
    }
    let outer = IS_CAUGHT.replace(true);
    let result = catch_unwind(AssertUnwindSafe(code));
    IS_CAUGHT.set(outer);
    result.map_err(|_| Panicked)
}

/// While it exists, a panic that aborts the process creates a file first. sled panics over some damaged files, also on
/// its own threads; the file tells the next process so.
#[derive(Debug)]
pub struct MarkOnPanic(());

impl MarkOnPanic {
    pub fn new(path: &Path) -> MarkOnPanic {
        *PANIC_MARK.lock() = Some(path.to_owned());
        MarkOnPanic(())
    }
}

impl Drop for MarkOnPanic {
    fn drop(&mut self) {
        *PANIC_MARK.lock() = None;
    }
}

fn mark_panic() {
    if let Some(path) = &*PANIC_MARK.lock() {
        // Without the file, the next process panics here again.
        let _ = std::fs::write(path, "");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fatal_sources_name_existing_crates() {
        let checkout = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
        for source in FATAL_SOURCES.iter().filter(|path| !path.starts_with('/')) {
            assert!(checkout.join(source).join("lib.rs").exists(), "{source}");
        }
    }
}
