//! Runs the tests of a test binary on one shared node.

#![allow(dead_code, clippy::unwrap_used)]

use super::TestNode;
use super::suite::{self, TestGroup};
use std::cell::RefCell;
use std::process::ExitCode;
use std::sync::{Arc, Mutex};

thread_local! {
    /// Namespaces that the test on this thread has created.
    static SPACES: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

/// The node that all tests share. Each test works in its own namespace.
pub struct SharedNode {
    slot: Mutex<Option<Arc<TestNode>>>,
    start: fn() -> TestNode,
}

impl SharedNode {
    pub const fn new(start: fn() -> TestNode) -> SharedNode {
        SharedNode {
            slot: Mutex::new(None),
            start,
        }
    }

    /// The node. The first call starts it.
    pub fn node(&self) -> Arc<TestNode> {
        let mut slot = self
            .slot
            .lock()
            .unwrap_or_else(|poison| poison.into_inner());
        slot.get_or_insert_with(|| Arc::new((self.start)())).clone()
    }

    /// Creates a namespace and returns the node.
    pub fn namespace(&self, name: &str) -> Arc<TestNode> {
        let node = self.node();
        node.apply(&format!(
            "apiVersion: v1\nkind: Namespace\nmetadata: {{name: {name}}}\n"
        ));
        SPACES.with_borrow_mut(|spaces| spaces.push(name.to_owned()));
        node
    }

    /// Deletes the test's namespaces, to free resources for other tests. A failed test keeps its own for inspection.
    fn delete_namespaces(&self) {
        let spaces = SPACES.take();
        if spaces.is_empty() {
            return;
        }
        let mut arguments = vec!["delete", "namespace", "--wait=false", "--ignore-not-found"];
        arguments.extend(spaces.iter().map(String::as_str));
        self.node().kubectl(&arguments).must();
    }

    /// Runs all tests, then removes the node from the host.
    pub fn run(&'static self, threads: usize, groups: &[TestGroup]) -> ExitCode {
        if super::is_root() {
            super::network::isolate();
        }
        let code = suite::run(groups, threads, move |test| {
            SPACES.take();
            test();
            self.delete_namespaces();
        });
        // Dropping the last reference resets the host.
        self.slot
            .lock()
            .unwrap_or_else(|poison| poison.into_inner())
            .take();
        code
    }
}
