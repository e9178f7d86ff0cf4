//! Remembers that a file of the channel has arrived damaged, so that a site does not pay for it at every try.

use coracle_host::back_off::exponential;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::Path;
use std::time::Duration;

/// A smaller file is simply fetched again.
pub const MARKED_BYTES_MIN: u64 = 64 << 10;
const PAUSE_MIN: Duration = Duration::from_hours(1);
const PAUSE_MAX: Duration = Duration::from_hours(7 * 24);

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DamageMark {
    /// Changes when the file is replaced at its source.
    pub validator: String,
    pub failures: u32,
    /// In seconds since the Unix epoch.
    pub failed_at: i64,
}

impl DamageMark {
    /// A mark that a power cut has torn is dropped, which costs one download.
    pub fn read(path: &Path) -> io::Result<Option<DamageMark>> {
        match std::fs::read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            bytes => Ok(serde_json::from_slice(&bytes?).ok()),
        }
    }

    pub fn write(&self, path: &Path) -> io::Result<()> {
        coracle_host::replace(path, &serde_json::to_vec(self)?)
    }

    /// The first failure may be the link's or the SD card's, so it causes no pause. A clock that went back ends a pause.
    pub fn is_paused(&self, now: i64) -> bool {
        let elapsed = u64::try_from(now.saturating_sub(self.failed_at));
        self.failures.checked_sub(2).is_some_and(|doublings| {
            elapsed.is_ok_and(|seconds| {
                seconds < exponential(PAUSE_MIN, doublings, PAUSE_MAX).as_secs()
            })
        })
    }
}
