//! The process of the running node, and the file that it was started from.

use super::candidate::copy_program;
use super::error::{UpgradeError, in_file};
use super::record::with_suffix;
use coracle_host::processes;
use nix::sys::signal::Signal;
use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// The process of the node in `data_dir`, if it supports upgrades.
pub fn node_process(data_dir: &Path) -> Result<i32, UpgradeError> {
    let running = processes::without_children(&processes::node_processes(data_dir));
    let [process] = running[..] else {
        return Err(UpgradeError::NotRunning(data_dir.to_owned()));
    };

    let path = PathBuf::from(format!("/proc/{process}/status"));
    let status = fs::read_to_string(&path).map_err(in_file(&path))?;
    if !handles_signal(&status, Signal::SIGUSR2) {
        return Err(UpgradeError::Starting(process));
    }
    Ok(process)
}

/// Whether a process with this `/proc/<pid>/status` handles the signal.
/// <https://man7.org/linux/man-pages/man5/proc_pid_status.5.html>
fn handles_signal(status: &str, signal: Signal) -> bool {
    let caught = status
        .lines()
        .find_map(|line| line.strip_prefix("SigCgt:"))
        .and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    caught.is_some_and(|mask| mask & (1 << (signal as i32 - 1)) != 0)
}

/// Leads to the binary that the process runs, also if its file was removed.
pub fn running_binary(process: i32) -> PathBuf {
    format!("/proc/{process}/exe").into()
}

/// The file that the node's next start uses.
pub struct Installed {
    pub path: PathBuf,
    /// The new binary is there already, as after the installation of a package.
    is_replaced: bool,
    running: PathBuf,
}

impl Installed {
    /// Fails if the file is neither the running binary nor `new`.
    pub fn find(process: i32, new: &Path) -> Result<Installed, UpgradeError> {
        let running = running_binary(process);
        let target = fs::read_link(&running).map_err(in_file(&running))?;
        // proc_pid_exe(5)
        let name = target.as_os_str().as_bytes();
        let name = name.strip_suffix(b" (deleted)").unwrap_or(name);
        let path = PathBuf::from(OsStr::from_bytes(name));

        let is_replaced = !processes::is_same_file(&path, &running);
        if is_replaced && !processes::is_same_file(&path, new) {
            return Err(UpgradeError::Replaced(target));
        }
        Ok(Installed {
            path,
            is_replaced,
            running,
        })
    }

    /// Puts the running binary back if it was replaced, so that the node can return to it.
    pub async fn restore(&self) -> Result<(), UpgradeError> {
        if !self.is_replaced {
            return Ok(());
        }

        let copy = with_suffix(&self.path, "previous.new");
        let restoring = async {
            copy_program(&self.running, &copy).await?;
            fs::rename(&copy, &self.path)?;
            fs::File::open(self.path.parent().unwrap_or(Path::new("/")))?.sync_all()
        };
        restoring
            .await
            .map_err(in_file(&copy))
            .inspect_err(|_| drop(fs::remove_file(&copy)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_signal_handler() {
        let status = |mask: &str| format!("Name:\tcoracle\nSigCgt:\t{mask}\nCapInh:\t0\n");
        for (mask, can) in [
            ("0000000000000800", true),
            ("fffffffe7ffbfeff", true),
            ("0000000000000400", false),
            ("", false),
        ] {
            assert_eq!(
                handles_signal(&status(mask), Signal::SIGUSR2),
                can,
                "{mask}"
            );
        }
        assert!(!handles_signal("", Signal::SIGUSR2));
    }
}
