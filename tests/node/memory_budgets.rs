//! A node whose process may use 256 MiB refuses what it cannot hold, and stays up.

use crate::common::{TestNode, eventually};
use serde_json::json;
use std::fs;
use std::path::{Path, PathBuf};

pub const TESTS: &[(&str, fn())] = &[(
    "a_capped_node_refuses_what_does_not_fit",
    a_capped_node_refuses_what_does_not_fit,
)];

/// A cgroup that limits the memory of a node's process, until it is dropped.
struct MemoryCap(PathBuf);

impl MemoryCap {
    fn on(node: &TestNode) -> MemoryCap {
        let (root, file) = if Path::new("/sys/fs/cgroup/memory").is_dir() {
            ("/sys/fs/cgroup/memory", "memory.limit_in_bytes")
        } else {
            ("/sys/fs/cgroup", "memory.max")
        };
        let cap = MemoryCap(Path::new(root).join(format!("coracle-test-cap-{}", node.pid())));
        fs::create_dir(&cap.0).expect("a cgroup");
        fs::write(cap.0.join(file), (256 << 20).to_string()).expect("a memory limit");
        fs::write(cap.0.join("cgroup.procs"), node.pid().to_string()).expect("the node in it");
        cap
    }
}

impl Drop for MemoryCap {
    fn drop(&mut self) {
        // Only an empty cgroup can be removed.
        let processes = fs::read_to_string(self.0.join("cgroup.procs")).unwrap_or_default();
        for process in processes.lines() {
            let _ = fs::write(self.0.with_file_name("cgroup.procs"), process);
        }
        let _ = fs::remove_dir(&self.0);
    }
}

fn a_capped_node_refuses_what_does_not_fit() {
    let mut node = TestNode::start();
    let _cap = MemoryCap::on(&node);
    let lists = format!(r#"{{"x":[{}0]}}"#, "[[[[[[[[[[0]]]]]]]]]],".repeat(132_000));
    let reviews = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
    node.kubectl_input(&["create", "--raw", reviews, "-f", "-"], &lists)
        .must_fail_with("MiB of memory");

    let labels = json!({"app": "large"});
    let container =
        json!({"name": "c", "image": "coracle.local/hello", "args": ["x".repeat(1_000_000)]});
    let set = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "metadata": {"name": "large"}, "spec": {
        "replicas": 500, "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": {
            "schedulingGates": [{"name": "example.com/wait"}], "containers": [container],
        }},
    }});
    let create = ["create", "--validate=false", "-f", "-"];
    node.kubectl_input(&create, &set.to_string()).must();
    let is_full = |node: &TestNode| {
        let status = node.coracle(&["status"]).stdout;
        status.contains("The cluster is full") && status.contains("pods in namespace default")
    };
    assert!(eventually(|| is_full(&node)));
    node.kubectl(&["get", "pods"]).must_say("large-");
    node.kubectl(&["delete", "replicaset", "large"]).must();
    assert!(eventually(|| !is_full(&node)));
    node.kubectl(&["create", "configmap", "fits"]).must();
    assert!(node.is_up());
}
