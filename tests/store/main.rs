//! The store through its public interface: open, write, read, close, kill.
//!
//! It has its own `main`, because the crash tests start this binary again as their victim
//! ([`crash::VICTIM`], [`crash_points::CHILD`]).

#![allow(clippy::indexing_slicing, clippy::string_slice, clippy::unwrap_used)]

mod crash;
mod crash_points;
mod kill_switch;
mod semantics;

use libtest_mimic::{Arguments, Completion, Trial};
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use std::process::ExitCode;

/// Name and function of a test.
type Test = (&'static str, fn());

const TESTS: &[Test] = &[
    ("reopen_keeps_state", semantics::reopen_keeps_state),
    ("compare_and_swap", semantics::compare_and_swap),
    ("malformed_is_refused", semantics::malformed_is_refused),
    ("gone_after_compaction", semantics::gone_after_compaction),
    ("scan_reads_all_pages", semantics::scan_reads_all_pages),
    ("watch_in_order", semantics::watch_in_order),
    ("list_is_one_revision", semantics::list_is_one_revision),
    (
        "second_opener_is_refused",
        semantics::second_opener_is_refused,
    ),
    ("idle_writes_nothing", semantics::idle_writes_nothing),
    ("purged_log_reopens", semantics::purged_log_reopens),
    ("closed_refuses_writes", semantics::closed_refuses_writes),
    ("large_objects_reopen", semantics::large_objects_reopen),
    ("full_disk_as_root", semantics::full_disk_as_root),
    ("kill_200_times", crash::kill_200_times),
    ("kill_at_every_sync", crash_points::kill_at_every_sync),
];

fn can_mount() -> bool {
    let probe = std::thread::spawn(|| {
        unshare(CloneFlags::CLONE_NEWNS)?;
        let none = None::<&str>;
        mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_PRIVATE, none)
    });
    probe.join().unwrap().is_ok()
}

fn main() -> ExitCode {
    if let Some(dir) = std::env::var_os(crash::VICTIM) {
        crash::victim(dir.as_ref());
        return ExitCode::SUCCESS;
    }
    if let Ok(task) = std::env::var(crash_points::CHILD) {
        crash_points::child(&task);
    }
    let mut arguments = Arguments::from_args();
    // Some tests count what the whole process writes.
    arguments.test_threads = Some(1);
    let trials = TESTS.iter().map(|&(name, test)| {
        Trial::ignorable_test(name, move || {
            if name.ends_with("_as_root")
                && std::env::var_os("CORACLE_TESTS_STRICT").is_none()
                && !can_mount()
            {
                return Ok(Completion::ignored_with("needs namespaces"));
            }
            test();
            Ok(Completion::Completed)
        })
    });
    libtest_mimic::run(&arguments, trials.collect()).exit_code()
}
