//! The sizes of the claims that running pods use. Each is measured once an hour at most.

use crate::host::usage::measure_exactly;
use crate::inventory::{PodView, Pods};
use crate::volumes::claim_directory::is_claim_directory;
use crate::volumes::csi::Csi;
use coracle_history::usage::Kib;
use coracle_host::ticks;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// How often new claims are looked for. The first look comes after the pods' start, which needs the card.
const CHECK_INTERVAL: Duration = Duration::from_mins(2);
const PAUSE_MIN: Duration = Duration::from_hours(1);
/// The pause after a walk is this many times as long as the walk.
const PAUSE_FACTOR: u32 = 2000;
const DRIVER_TIMEOUT: Duration = Duration::from_secs(10);

struct Size {
    /// `None`: it could not be measured.
    bytes: Option<u64>,
    next: Instant,
}

/// By the claim's directory. Bounded by the claims that pods have used since their last measurement.
#[derive(Default)]
pub struct ClaimSizes(Mutex<HashMap<PathBuf, Size>>);

impl ClaimSizes {
    /// The sum of a pod's claims, if all are known.
    pub fn of(&self, view: &PodView) -> Kib {
        let sizes = self.0.lock();
        let all = view.claims.values().map(|path| sizes.get(path)?.bytes);
        all.sum::<Option<u64>>().map_or_default(Kib::from_bytes)
    }

    pub async fn follow(&self, pods: &Pods, csi: &Csi) {
        loop {
            ticks::sleep(CHECK_INTERVAL).await;
            let mut claims: HashMap<PathBuf, String> = HashMap::new();
            for view in pods.views().iter().filter(|view| !view.is_finished) {
                let paths = view.claims.values().cloned();
                claims.extend(paths.map(|path| (path, super::uid(view).to_owned())));
            }
            // The next run of a CronJob finds its claim's size, and causes no walk.
            let now = Instant::now();
            (self.0.lock()).retain(|path, known| claims.contains_key(path) || now < known.next);

            for (path, pod_uid) in claims {
                let began = Instant::now();
                if (self.0.lock().get(&path)).is_some_and(|known| began < known.next) {
                    continue;
                }
                let bytes = measure(csi, &pod_uid, &path).await;
                let size = Size {
                    bytes,
                    next: Instant::now() + PAUSE_MIN.max(began.elapsed() * PAUSE_FACTOR),
                };
                self.0.lock().insert(path, size);
            }
        }
    }
}

/// A directory of the host or of a file server counts as empty, because others share it.
async fn measure(csi: &Csi, pod_uid: &str, path: &Path) -> Option<u64> {
    if let Some(volume) = csi.volume_at(pod_uid, path) {
        let asked = tokio::time::timeout(DRIVER_TIMEOUT, csi.stats(&volume)).await;
        return Some(asked.ok()?.ok()??.used_bytes);
    }
    if !is_claim_directory(path) {
        return Some(0);
    }

    let path = path.to_owned();
    let walking = coracle_containment::spawn_blocking(move || {
        // Through a read-only mount, or the walk would write each directory's access time.
        let mount = coracle_runtime::clone_read_only(&path).ok()?;
        let root = PathBuf::from(format!("/proc/self/fd/{}/.", mount.as_raw_fd()));
        Some(measure_exactly(&root)?.bytes)
    });
    walking.await.ok()?
}
