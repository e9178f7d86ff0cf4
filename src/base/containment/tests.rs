//! Faults in real processes: each test runs this test program again as the node.

use crate::{Cause, Report, Work};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::Command;

const DIRECTORY: &str = "CONTAINMENT_DIRECTORY";
const ACTION: &str = "CONTAINMENT_ACTION";

fn oom_score() -> String {
    std::fs::read_to_string("/proc/self/oom_score_adj").unwrap()
}

fn act(directory: &Path, action: &str) {
    crate::install_panic_hook();
    crate::open(directory).unwrap();
    let work = Work::object("worker", "/object", "1");
    let inside = || match action {
        "abort" => std::process::abort(),
        "kill" => {
            crate::notes::RECORD.get().unwrap().clear();
            nix::sys::signal::raise(nix::sys::signal::SIGKILL).unwrap();
        }
        "growth" => {
            crate::count_allocation(64 << 20);
            assert_eq!(oom_score(), "1000\n");
        }
        "child" => {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .build()
                .unwrap();
            let child = || crate::planted::fault("test", "overflow-in-test");
            runtime
                .block_on(async { crate::spawn_blocking(child).await })
                .unwrap();
        }
        planted => crate::planted::fault("test", planted),
    };
    let usual = oom_score();
    if !work.is_set_aside() {
        assert_eq!(work.run(inside).is_err(), action == "panic-in-test");
    }
    assert_eq!(oom_score(), usual);
    assert!(action != "outside", "a panic outside of any work");
    let report = serde_json::to_vec(&crate::report()).unwrap();
    std::fs::write(directory.join("report"), report).unwrap();
}

#[test]
fn the_third_process_skips_what_two_have_failed_over() {
    if let Ok(directory) = std::env::var(DIRECTORY) {
        return act(Path::new(&directory), &std::env::var(ACTION).unwrap());
    }
    for (action, is_fatal, expected) in [
        (
            "panic-in-test",
            false,
            Some((Cause::CaughtPanic, "/object")),
        ),
        (
            "overflow-in-test",
            true,
            Some((Cause::StackOverflow, "/object")),
        ),
        ("child", true, Some((Cause::StackOverflow, "/object"))),
        ("abort", true, Some((Cause::Abort, "/object"))),
        ("outside", true, Some((Cause::Panic, ""))),
        ("kill", true, None),
        ("growth", false, None),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let start = |action| {
            let mut node = Command::new(std::env::current_exe().unwrap());
            node.arg("the_third_process")
                .env("CORACLE_PLANTED_FAULTS", "1");
            node.env(DIRECTORY, directory.path())
                .env(ACTION, action)
                .output()
                .unwrap()
        };
        for _ in 0..2 {
            let ended = start(action);
            assert_eq!(
                ended.status.signal().is_some(),
                is_fatal,
                "{action}: {ended:?}"
            );
        }
        let is_skipped = expected.is_some_and(|(_, subject)| !subject.is_empty());
        let third = start(if is_skipped { action } else { "nothing" });
        assert!(third.status.success(), "{action}: {third:?}");
        let report = std::fs::read(directory.path().join("report")).unwrap();
        let report: Report = serde_json::from_slice(&report).unwrap();
        let found = report
            .faults
            .iter()
            .map(|fault| (fault.cause, &*fault.subject, fault.count, fault.set_aside));
        let expected = expected.map(|(cause, subject)| (cause, subject, 2, is_skipped));
        assert_eq!(
            found.collect::<Vec<_>>(),
            Vec::from_iter(expected),
            "{action}"
        );
        crate::remove(directory.path()).unwrap();
    }
}
