//! Starts a pod's shim.

use super::client::error_while;
use super::mount_api::clone_read_only;
use super::shim::READY;
use super::types::RuntimeError;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::process::Stdio;
use tokio::process::Command;

/// Returns when the shim of the pod in `directory` is ready.
///
/// It runs from a read-only mount, because a container can name its program as `/proc/self/exe` and could then change the
/// host's file (CVE-2019-5736). Unlike a copy, that costs no memory.
pub async fn spawn_shim(executable: &Path, directory: &Path) -> Result<(), RuntimeError> {
    let failed = |error| error_while(format!("starting {}", executable.display()), error);
    let program = clone_read_only(executable).map_err(failed)?;
    let output = Command::new(format!("/proc/self/fd/{}", program.as_raw_fd()))
        .arg0(executable)
        .arg("shim")
        .arg(directory)
        .env_clear()
        .stdin(Stdio::null())
        .stderr(Stdio::null())
        .stdout(Stdio::piped())
        .output()
        .await
        .map_err(failed)?;

    match String::from_utf8_lossy(&output.stdout).trim() {
        READY => Ok(()),
        "" => Err(RuntimeError::Other(
            "the shim exited without an error message".to_owned(),
        )),
        reason => Err(RuntimeError::Other(reason.to_owned())),
    }
}
