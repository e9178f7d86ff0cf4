//! This process's faults, and those that it has taken over from the one before.

use crate::faults::{Cause, Faults, Report};
use crate::work::Fields;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// Keeps the history for the next process.
type Writer = Box<dyn Fn(&[u8]) -> io::Result<()> + Send>;

#[derive(Default, Serialize, Deserialize)]
pub struct History {
    /// Another binary may be free of the bug, and tries everything again.
    pub binary: (u64, i64),
    /// The kernel's count at the last start.
    pub oom_kills: u64,
    pub faults: Faults,
    #[serde(skip)]
    pub writer: Option<Writer>,
}

static HISTORY: LazyLock<Mutex<History>> = LazyLock::new(Mutex::default);
/// Spares the lock on a healthy node.
static HAS_FAULTS: AtomicBool = AtomicBool::new(false);

pub fn lock() -> MutexGuard<'static, History> {
    HISTORY.lock()
}

/// Seconds since the boot; a board's clock may jump.
#[cfg(target_os = "linux")]
pub fn uptime() -> u64 {
    nix::sys::sysinfo::sysinfo().map_or(0, |info| info.uptime().as_secs())
}

/// Seconds since the first call, because here the history ends with the process.
#[cfg(not(target_os = "linux"))]
fn uptime() -> u64 {
    static FIRST_CALL: LazyLock<std::time::Instant> = LazyLock::new(std::time::Instant::now);
    FIRST_CALL.elapsed().as_secs()
}

impl History {
    pub fn save(&self) {
        HAS_FAULTS.store(!self.faults.is_empty(), Relaxed);
        let Some(write) = &self.writer else { return };
        let text = serde_json::to_vec(self).map_err(io::Error::from);
        if let Err(error) = text.and_then(|text| write(&text)) {
            tracing::warn!(%error, "cannot save the faults of this node; the next start does not know them");
        }
    }
}

pub fn has_faults() -> bool {
    HAS_FAULTS.load(Relaxed)
}

pub fn add(notes: &str, cause: Cause, message: &str) {
    let mut history = lock();
    history.faults.add(notes, cause, message, uptime());
    history.save();
}

pub fn forget(work: Fields<'_>) {
    if has_faults() {
        let mut history = lock();
        history.faults.forget(work);
        history.save();
    }
}

pub fn set_aside_version(work: Fields<'_>) -> Option<String> {
    let history = lock();
    history
        .faults
        .set_aside_version(work, uptime())
        .map(str::to_owned)
}

/// The work that is set aside, and the failures of the last hour.
pub fn report() -> Report {
    lock().faults.report(uptime())
}
