//! Finds the host's programs. `./dev` puts those that it has unpacked first on the `PATH`.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

pub fn find_program(name: &str) -> Option<PathBuf> {
    let is_executable =
        |file: fs::Metadata| file.is_file() && file.permissions().mode() & 0o111 != 0;
    std::env::split_paths(&std::env::var_os("PATH")?)
        .map(|directory| directory.join(name))
        .find(|path| path.metadata().is_ok_and(is_executable))
}

pub fn busybox_program() -> PathBuf {
    find_program("busybox").expect("busybox is on the PATH")
}
