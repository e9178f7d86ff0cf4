//! Runs the scripts of `python/` with the official Python client (`kubernetes` on PyPI) against the shared node, one
//! test for each. The client is installed once, among the tools.

use crate::common::network::on_host;
use crate::common::run;
use crate::common::suite::cannot_run;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

tests![
    objects = || script("objects"),
    watches = || script("watches"),
    workloads = || script("workloads"),
    containers = || script("containers"),
    dynamic = || script("dynamic"),
    application = || script("application"),
    access = || script("access"),
];

/// The release that these scripts were written for.
const CLIENT: &str = "kubernetes==37.0.2";

fn script(name: &str) {
    let python =
        python().unwrap_or_else(|why| cannot_run(format!("{CLIENT} cannot be installed: {why}")));
    let namespace = format!("python-{name}");
    let node = crate::namespace(&namespace);
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/api/python");
    // Bytecode files stay out of the source tree.
    run(Command::new(python)
        .env("PYTHONPYCACHEPREFIX", python.with_file_name("bytecode"))
        .arg(directory.join(format!("{name}.py")))
        .env("KUBECONFIG", node.kubeconfig())
        .env("NAMESPACE", &namespace)
        .env("IMAGE", crate::busybox::IMAGE)
        .env("KUBECTL", crate::helm::static_kubectl())
        .env("COLUMNS", "200"))
    .must();
}

/// The Python interpreter of the environment that has the client.
fn python() -> Result<&'static Path, &'static str> {
    static PYTHON: OnceLock<Result<PathBuf, String>> = OnceLock::new();
    let python = PYTHON.get_or_init(|| on_host(install));
    python.as_deref().map_err(String::as_str)
}

/// Creates a virtual environment. A marker file shows that it is complete.
fn install() -> Result<PathBuf, String> {
    let directory = crate::common::host::tools_directory().join("python");
    let python = directory.join("bin/python");
    let mark = directory.join("has");
    if std::fs::read_to_string(&mark).is_ok_and(|has| has == CLIENT) {
        return Ok(python);
    }
    let describe = |error: std::io::Error| format!("{}: {error}", directory.display());
    if directory.exists() {
        coracle_host::remove_dir_all(&directory).map_err(describe)?;
    }
    must(Command::new("python3").args(["-m", "venv"]).arg(&directory))?;
    must(Command::new(&python).args([
        "-m",
        "pip",
        "install",
        "--quiet",
        "--no-input",
        "--disable-pip-version-check",
        // The client has over 100 MB, and the scripts import a small part of it.
        "--no-compile",
        CLIENT,
    ]))?;
    std::fs::write(&mark, CLIENT).map_err(describe)?;
    Ok(python)
}

fn must(command: &mut Command) -> Result<(), String> {
    let output = command
        .output()
        .map_err(|error| format!("{command:?}: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    let errors = String::from_utf8_lossy(&output.stderr);
    let last = errors.lines().last().unwrap_or_default().to_owned();
    Err(format!("{command:?} ended with {}: {last}", output.status))
}
