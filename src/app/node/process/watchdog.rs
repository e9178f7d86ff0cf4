//! Keeps watchdogs from resetting the board or restarting the node as long as the node works.
//!
//! There may be two: the board's device (`--watchdog /dev/watchdog`,
//! <https://docs.kernel.org/watchdog/watchdog-api.html>) and the service manager's (`WatchdogSec=`,
//! sd_watchdog_enabled(3)). Both get keepalives while this process works and its disk and store do: a new process
//! repairs a store, and a reboot may repair a file system. A full disk is no reason for either.
//! A clean shutdown
//! disarms the board's watchdog. After a crash it stays armed, and resets the board unless the node is restarted in
//! time.

use super::notify;
use anyhow::Context;
use coracle_node_health::storage::{self, Fault, Reason};
use nix::sys::statvfs::{FsFlags, statvfs};
use std::fs::File;
use std::io::Write;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// Timeout of the board's watchdog; a crashed node is restarted long before.
const TIMEOUT_SECONDS: libc::c_int = 60;
/// Keepalives per timeout.
const KEEPALIVES_PER_TIMEOUT: u32 = 4;
/// A check of the disk that takes longer means that the disk hangs.
const STALL_TIME_MAX: Duration = Duration::from_mins(2);
/// Written before closing the device to disarm it ("Magic Close"); otherwise the watchdog keeps running.
const MAGIC_CLOSE: &[u8] = b"V";
/// Environment variables of the service manager: the timeout in microseconds, and the process it applies to.
const MANAGER_MICROS: &str = "WATCHDOG_USEC";
const MANAGER_PID: &str = "WATCHDOG_PID";
/// Explains a busy device.
const DEVICE_BUSY: &str = "another program uses this device, such as systemd (RuntimeWatchdogSec=), which resets the board when \
     the whole system hangs. The node runs without it; to let systemd watch the node, set WatchdogSec= in the node's \
     service";
/// The keepalive message for the service manager.
const KEEPALIVE: &str = "WATCHDOG=1";

#[allow(unsafe_code)] // nix generates the functions.
mod calls {
    nix::ioctl_readwrite!(set_timeout, b'W', 6, libc::c_int);
    nix::ioctl_read!(get_timeout, b'W', 7, libc::c_int);
}

/// The board's watchdog device, which is armed.
#[derive(Debug)]
pub struct BoardWatchdog {
    path: PathBuf,
    device: File,
    timeout: Duration,
}

impl BoardWatchdog {
    /// Arms the watchdog: from now on it resets the board unless it gets keepalives. `None`: another program uses the
    /// device, such as systemd on Raspberry Pi OS; the node runs without it.
    ///
    /// # Errors
    /// The device does not exist or is not a watchdog.
    pub fn open(path: &Path) -> Result<Option<BoardWatchdog>, anyhow::Error> {
        let opened = File::options().write(true).open(path);
        if let Err(error) = &opened
            && error.kind() == std::io::ErrorKind::ResourceBusy
        {
            tracing::warn!("--watchdog {}: {DEVICE_BUSY}", path.display());
            return Ok(None);
        }
        let device = opened.map_err(|error| {
            let advice = match error.kind() {
                std::io::ErrorKind::NotFound => {
                    "this board has no watchdog, or its kernel module is not loaded (softdog works without hardware)"
                }
                _ => "give a watchdog device such as /dev/watchdog",
            };
            anyhow::anyhow!("--watchdog {}: {error}; {advice}", path.display())
        })?;
        let timeout = timeout(&device).with_context(|| {
            format!(
                "--watchdog {}: this is not a watchdog device",
                path.display()
            )
        })?;
        Ok(Some(BoardWatchdog {
            path: path.to_owned(),
            device,
            timeout,
        }))
    }

    fn keepalive(&mut self) {
        if let Err(error) = self.device.write_all(b"\0") {
            tracing::error!("{}: cannot send a keepalive: {error}", self.path.display());
        }
    }
}

impl Drop for BoardWatchdog {
    /// Disarms the watchdog on a clean shutdown, so that the board keeps running without a node.
    fn drop(&mut self) {
        if let Err(error) = self.device.write_all(MAGIC_CLOSE) {
            tracing::error!(
                "{}: cannot disarm the watchdog, so it will reset this board: {error}",
                self.path.display()
            );
        }
    }
}

/// Requests our timeout; returns the device's own if it cannot be changed.
#[allow(unsafe_code)]
fn timeout(device: &File) -> Result<Duration, nix::Error> {
    let mut seconds = TIMEOUT_SECONDS;
    // SAFETY: both calls read and write one int, which outlives them.
    let result = unsafe { calls::set_timeout(device.as_raw_fd(), &raw mut seconds) };
    if result.is_err() {
        // SAFETY: as above.
        unsafe { calls::get_timeout(device.as_raw_fd(), &raw mut seconds) }?;
    }
    Ok(Duration::from_secs(
        u64::try_from(seconds).unwrap_or(1).max(1),
    ))
}

/// The service manager's timeout for this process, if it has one.
fn manager_timeout() -> Option<Duration> {
    let variable = |name: &str| std::env::var(name).ok();
    parse_manager_timeout(
        variable(MANAGER_MICROS).as_deref(),
        variable(MANAGER_PID).as_deref(),
        std::process::id(),
    )
}

fn parse_manager_timeout(micros: Option<&str>, pid: Option<&str>, own: u32) -> Option<Duration> {
    let micros: u64 = micros?.parse().ok().filter(|micros| *micros > 0)?;
    let is_own = pid.is_none_or(|pid| pid.parse() == Ok(own));
    is_own.then(|| Duration::from_micros(micros))
}

/// Runs `work` and sends keepalives meanwhile; only while `data_dir` can be used.
pub async fn run_with_watchdogs<T>(
    board: Option<BoardWatchdog>,
    data_dir: &Path,
    work: impl Future<Output = T>,
) -> T {
    let manager = manager_timeout();
    let waits = [board.as_ref().map(|board| board.timeout), manager];
    let Some(shortest) = waits.into_iter().flatten().min() else {
        return work.await;
    };
    let feeding = coracle_containment::spawn(send_keepalives(
        board,
        manager.is_some(),
        shortest / KEEPALIVES_PER_TIMEOUT,
        data_dir.to_owned(),
    ));
    let done = work.await;
    feeding.abort();
    // Wait until the board's watchdog is disarmed.
    let _ = feeding.await;
    done
}

/// Sends keepalives until the task is aborted.
async fn send_keepalives(
    mut board: Option<BoardWatchdog>,
    manager: bool,
    pause: Duration,
    data_dir: PathBuf,
) {
    let mut was_well = true;
    let mut disk = DiskCheck::new(&data_dir);
    loop {
        let next = Instant::now() + pause;
        let is_half_dead =
            |fault: Fault| !matches!(fault.reason, Reason::DiskFull | Reason::DiskOutOfInodes);
        let is_well = disk.is_well(pause / 2).await && !storage::fault().is_some_and(is_half_dead);
        if is_well {
            board.iter_mut().for_each(BoardWatchdog::keepalive);
            if manager && let Err(error) = notify::notify(KEEPALIVE) {
                tracing::warn!("cannot send a keepalive to the service manager: {error}");
            }
        } else if was_well {
            tracing::error!(
                "{} is read-only, hangs or has failed: the watchdogs get no more keepalives, and will restart this node or reset this board",
                data_dir.display()
            );
        }
        was_well = is_well;
        tokio::time::sleep_until(next).await;
    }
}

/// Checks the data directory on another thread. On a slow SD card that can take longer than a watchdog's timeout,
/// which is 15 s on some kernels, so a keepalive does not wait for the result.
struct DiskCheck<'a> {
    data_dir: &'a Path,
    pending: Option<(Instant, JoinHandle<bool>)>,
    was_writable: bool,
}

impl DiskCheck<'_> {
    fn new(data_dir: &Path) -> DiskCheck<'_> {
        DiskCheck {
            data_dir,
            pending: None,
            was_writable: true,
        }
    }

    /// Uses the previous result after `timeout`, for up to [`STALL_TIME_MAX`].
    async fn is_well(&mut self, timeout: Duration) -> bool {
        let (began, check) = self.pending.get_or_insert_with(|| {
            let path = self.data_dir.to_owned();
            (
                Instant::now(),
                coracle_containment::spawn_reserved(move || is_writable(&path)),
            )
        });
        let Ok(result) = tokio::time::timeout(timeout, check).await else {
            return self.was_writable && began.elapsed() < STALL_TIME_MAX;
        };

        self.pending = None;
        self.was_writable = result.unwrap_or(false);
        self.was_writable
    }
}

/// The kernel makes a file system on a broken card read-only. A directory that does not exist yet counts as writable.
fn is_writable(data_dir: &Path) -> bool {
    statvfs(data_dir).map_or(true, |found| !found.flags().contains(FsFlags::ST_RDONLY))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manager_timeout_applies_to_named_process() {
        for (micros, pid, expected) in [
            (None, None, None),
            (Some("30000000"), None, Some(30)),
            (Some("30000000"), Some("7"), Some(30)),
            (Some("30000000"), Some("8"), None),
            (Some("0"), Some("7"), None),
            (Some("soon"), Some("7"), None),
        ] {
            let found = parse_manager_timeout(micros, pid, 7);
            assert_eq!(
                found,
                expected.map(Duration::from_secs),
                "{micros:?} {pid:?}"
            );
        }
    }

    #[test]
    fn rejects_other_files() {
        let told = |path: &Path| format!("{:#}", BoardWatchdog::open(path).map(drop).unwrap_err());
        let file = tempfile::NamedTempFile::new().unwrap();
        assert!(told(Path::new("/dev/no-watchdog")).contains("softdog"));
        assert!(told(file.path()).contains("this is not a watchdog"));
    }

    #[tokio::test]
    async fn runs_without_watchdogs() {
        assert_eq!(
            run_with_watchdogs(None, Path::new("/"), async { 7 }).await,
            7
        );
        assert!(is_writable(Path::new("/nowhere")));
    }

    #[test]
    fn a_late_check_stops_keepalives_only_when_it_hangs() {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .max_blocking_threads(1)
            .build()
            .unwrap();
        runtime.block_on(async {
            let (release, stalled) = std::sync::mpsc::channel::<()>();
            tokio::task::spawn_blocking(move || stalled.recv());
            let mut disk = DiskCheck::new(Path::new("/nowhere"));
            assert!(disk.is_well(Duration::ZERO).await);

            disk.pending.as_mut().unwrap().0 -= STALL_TIME_MAX;
            assert!(!disk.is_well(Duration::ZERO).await);

            drop(release);
            assert!(disk.is_well(STALL_TIME_MAX).await);
        });
    }
}
