//! The Kubernetes API as unmodified kubectl, the `kube` crate and the Python client use it. Needs root: it runs a whole
//! node.

#![allow(clippy::indexing_slicing, clippy::string_slice, clippy::unwrap_used)]

#[macro_use]
#[path = "../common/mod.rs"]
mod common;

mod access;
mod applications;
mod health;
mod helm;
mod kubectl;
mod library;
mod manual;
mod node_writes;
mod policies;
mod python;
mod workloads;

use common::TestNode;
use common::busybox;
use common::shared::SharedNode;
use std::process::ExitCode;
use std::sync::Arc;

/// The node that most tests share. It uses the smallest profile, so that history is soon compacted, and has the busybox
/// image.
static SHARED: SharedNode = SharedNode::new(|| {
    let mut node = TestNode::prepare();
    node.profile = "pi-zero-2-w";
    node.up();
    import_busybox(&node, busybox::IMAGE);
    node
});

pub fn shared() -> Arc<TestNode> {
    SHARED.node()
}

pub fn namespace(name: &str) -> Arc<TestNode> {
    SHARED.namespace(name)
}

/// Imports the image that the tests' containers run, with its tag written into it.
pub fn import_busybox(node: &TestNode, name: &str) {
    let directory = tempfile::tempdir().expect("temporary directory");
    let archive = directory.path().join("busybox.tar");
    busybox::write_archive_named(&archive, name, name, 0);
    node.coracle(&["image", "import", &archive.to_string_lossy()])
        .must();
}

fn main() -> ExitCode {
    let groups = groups![
        applications,
        python,
        access,
        health,
        helm,
        kubectl,
        library,
        manual,
        node_writes,
        policies,
        workloads,
    ];
    // The node's profile has no room for the pods of more tests.
    SHARED.run(3, &groups)
}
