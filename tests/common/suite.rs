//! Runs the tests of a suite with real nodes.

#![allow(unused_macros)] // Benches share this module, and have no tests.

use super::{host, times};
use libtest_mimic::{Arguments, Completion, Trial};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};

/// With this variable, as in CI, a test that cannot run fails.
const STRICT: &str = "CORACLE_TESTS_STRICT";

/// The tests of one file, by name.
pub type TestGroup = (&'static str, &'static [(&'static str, fn())]);

/// Lists a file's tests: functions, or `name = closure`.
macro_rules! tests {
    ($($name:ident $(= $test:expr)?),* $(,)?) => {
        pub const TESTS: &[(&str, fn())] = &[$((stringify!($name), tests!(@function $name $($test)?))),*];
    };
    (@function $name:ident) => { $name };
    (@function $name:ident $test:expr) => { $test };
}

/// Lists the modules that have tests.
macro_rules! groups {
    ($($module:ident),* $(,)?) => { [$((stringify!($module), $module::TESTS)),*] };
}

struct CannotRun(String);

/// False in a bench, where nothing would print a [`CannotRun`].
static IS_SUITE: AtomicBool = AtomicBool::new(false);

/// Ends a test for which this machine lacks something. It counts as ignored, and in CI as failed.
pub fn cannot_run(reason: impl Into<String>) -> ! {
    let reason = reason.into();
    assert!(IS_SUITE.load(Ordering::Relaxed), "cannot run: {reason}");
    resume_unwind(Box::new(CannotRun(reason)))
}

/// The number of parallel tests. They wait about half of their time: for pods, elections, or a CronJob's next minute.
pub fn threads() -> usize {
    /// All nodes share one disk, and the kernel's limit of 128 inotify instances.
    const THREADS_MAX: usize = 6;

    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    (2 * cores).min(THREADS_MAX)
}

/// Runs each test through `around`, `threads` at a time unless `--test-threads` says otherwise.
pub fn run(
    groups: &[TestGroup],
    threads: usize,
    around: impl Fn(fn()) + Copy + Send + 'static,
) -> ExitCode {
    IS_SUITE.store(true, Ordering::Relaxed);
    host::use_disk_for_temporary_files();

    let mut arguments = Arguments::from_args();
    arguments.test_threads = arguments.test_threads.or(Some(threads));
    let mut trials = Vec::new();
    for &(group, tests) in groups {
        for &(name, test) in tests {
            let name = format!("{group}::{name}");
            trials.push(Trial::ignorable_test(name.clone(), move || {
                let outcome = catch_unwind(AssertUnwindSafe(|| {
                    host::require(host::Need::Namespaces);
                    times::timed(&name, || around(test));
                }));
                match outcome.map_err(|panic| panic.downcast::<CannotRun>()) {
                    Ok(()) => Ok(Completion::Completed),
                    Err(Ok(reason)) if std::env::var_os(STRICT).is_some() => {
                        Err(format!("cannot run: {}", reason.0).into())
                    }
                    Err(Ok(reason)) => Ok(Completion::ignored_with(reason.0)),
                    Err(Err(panic)) => resume_unwind(panic),
                }
            }));
        }
    }
    let conclusion = libtest_mimic::run(&arguments, trials);
    times::print_slowest();
    conclusion.exit_code()
}
