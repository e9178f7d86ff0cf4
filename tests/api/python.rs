//! Runs the scripts of `python/` with the official Python client (`kubernetes` on PyPI) against the shared node, one
//! test for each. The client is installed once, among the tools.

use crate::common::downloads::python_client;
use crate::common::run;
use std::path::Path;

tests![
    objects = || script("objects"),
    watches = || script("watches"),
    workloads = || script("workloads"),
    containers = || script("containers"),
    dynamic = || script("dynamic"),
    application = || script("application"),
    access = || script("access"),
];

fn script(name: &str) {
    let mut python = python_client();
    let namespace = format!("python-{name}");
    let node = crate::namespace(&namespace);
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/api/python");
    run(python
        .arg(directory.join(format!("{name}.py")))
        .env("KUBECONFIG", node.kubeconfig())
        .env("NAMESPACE", &namespace)
        .env("IMAGE", crate::busybox::IMAGE)
        .env("KUBECTL", crate::helm::static_kubectl())
        .env("COLUMNS", "200"))
    .must();
}
