//! Runs the tests of a test binary on one shared node.

#![allow(dead_code, clippy::unwrap_used)]

use super::TestNode;
use super::object_reader::ObjectReader;
use super::suite::{self, TestGroup};
use http::Method;
use serde_json::json;
use std::cell::RefCell;
use std::process::ExitCode;
use std::sync::{Arc, Mutex};

const NAMESPACES: &str = "/api/v1/namespaces";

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
        let object = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
        let uri = format!("{NAMESPACES}/{name}?fieldManager=tests");
        let content = Some(("application/apply-patch+yaml", &object));
        ObjectReader::new(&node)
            .unwrap()
            .send(Method::PATCH, &uri, content)
            .unwrap();

        SPACES.with_borrow_mut(|spaces| spaces.push(name.to_owned()));
        node
    }

    /// Deletes the test's namespaces, to free resources for other tests. A failed test keeps its own for inspection.
    fn delete_namespaces(&self) {
        let spaces = SPACES.take();
        if spaces.is_empty() {
            return;
        }

        let api = ObjectReader::new(&self.node()).unwrap();
        for name in spaces {
            if let Err(error) = api.send(Method::DELETE, &format!("{NAMESPACES}/{name}"), None) {
                assert!(error.is_not_found(), "{error}");
            }
        }
    }

    /// Runs all tests, then removes the node from the host.
    pub fn run(&'static self, threads: usize, groups: &[TestGroup]) -> ExitCode {
        super::network::isolate();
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
