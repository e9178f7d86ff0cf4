//! Puts a new binary next to the installed one, and checks that it runs on this machine.

use super::error::{UpgradeError, in_file};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

/// Time for a binary to print its version, even from a slow SD card.
const VERSION_TIMEOUT: Duration = Duration::from_secs(30);
/// The output of `coracle version --client` before the version.
const VERSION_PREFIX: &str = "Client Version: ";

#[derive(Debug, thiserror::Error)]
pub enum CheckError {
    #[error("it does not print its version")]
    TimedOut,
    #[error("it is not a program for this machine: {0}")]
    Execute(io::Error),
    #[error(
        "it is not a coracle binary: `version --client` ended with {status} and printed {output:?}"
    )]
    NotCoracle { status: ExitStatus, output: String },
}

/// Copies the new binary next to the old one and returns its version.
pub async fn prepare(binary: &Path, candidate: &Path) -> Result<String, UpgradeError> {
    if !fs::metadata(binary).map_err(in_file(binary))?.is_file() {
        return Err(UpgradeError::NotAFile(binary.to_owned()));
    }

    copy_program(binary, candidate)
        .await
        .map_err(in_file(candidate))?;
    printed_version(candidate)
        .await
        .map_err(|cause| UpgradeError::Refused {
            binary: binary.to_owned(),
            cause,
        })
}

/// Makes a durable, executable copy.
pub async fn copy_program(from: &Path, to: &Path) -> io::Result<()> {
    let (from, to) = (from.to_owned(), to.to_owned());
    tokio::task::spawn_blocking(move || {
        let _ = fs::remove_file(&to);
        fs::copy(&from, &to)?;
        fs::set_permissions(&to, fs::Permissions::from_mode(0o755))?;
        File::open(&to)?.sync_all()
    })
    .await?
}

/// The version that the binary prints; fails if it is not a coracle for this machine.
pub async fn printed_version(binary: &Path) -> Result<String, CheckError> {
    let output = tokio::process::Command::new(binary)
        .args(["version", "--client"])
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();
    let output = tokio::time::timeout(VERSION_TIMEOUT, output)
        .await
        .map_err(|_| CheckError::TimedOut)?
        .map_err(CheckError::Execute)?;

    let text = String::from_utf8_lossy(&output.stdout);
    match text.trim().strip_prefix(VERSION_PREFIX) {
        Some(version) if output.status.success() && !version.contains(char::is_whitespace) => {
            Ok(version.to_owned())
        }
        _ => Err(CheckError::NotCoracle {
            status: output.status,
            output: text.chars().take(80).collect(),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn rejects_other_binaries() {
        let dir = tempfile::tempdir().unwrap();
        let (from, to) = (dir.path().join("from"), dir.path().join("to"));
        for (content, expected) in [
            ("no program", "not a program for this machine"),
            ("#!/bin/sh\necho hello\n", "not a coracle"),
            (
                "#!/bin/sh\necho Client Version: v9\nexit 1\n",
                "not a coracle",
            ),
        ] {
            std::fs::write(&from, content).unwrap();
            let error = prepare(&from, &to).await.unwrap_err();
            assert!(format!("{error:#}").contains(expected), "{error:#}");
        }
        std::fs::write(&from, "#!/bin/sh\necho Client Version: v9\n").unwrap();
        assert_eq!(prepare(&from, &to).await.unwrap(), "v9");
        assert!(prepare(dir.path(), &to).await.is_err());
    }
}
