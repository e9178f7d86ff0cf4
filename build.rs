//! Gives a plain `cargo build --release` or `cargo install` its commit, for `/version`: that of the checkout when the
//! sources last changed. A commit alone links nothing again. Our own builds use `cross/stamp.py` instead.

use std::path::Path;
use std::process::Command;

/// `None` without git, or outside a checkout.
fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git")
        .arg("--git-dir=.git")
        .args(arguments)
        .output()
        .ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-env-changed=CORACLE_STAMP_LATER");
    if std::env::var("PROFILE").is_ok_and(|profile| profile == "release")
        && std::env::var_os("CORACLE_STAMP_LATER").is_none()
        && let Some(commit) = git(&["rev-parse", "HEAD"])
        && let Some(sources) = git(&["ls-files", "-z", "src", "Cargo.*", ":!*.md"])
        && let Some(changes) = git(&[
            "--no-optional-locks",
            "status",
            "--porcelain",
            "--untracked-files=no",
        ])
    {
        let state = if changes.is_empty() { "clean" } else { "dirty" };
        println!("cargo::rustc-env=CORACLE_COMMIT={commit}");
        println!("cargo::rustc-env=CORACLE_TREE_STATE={state}");
        for path in sources
            .split_terminator('\0')
            .filter(|path| Path::new(path).exists())
        {
            println!("cargo::rerun-if-changed={path}");
        }
    }
}
