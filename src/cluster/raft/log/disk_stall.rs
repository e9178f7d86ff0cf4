//! Measures how long the log's flushes take, and adapts timeouts to that.
//!
//! A flush may take seconds on a worn SD card, and on a full one until someone frees space. The log reports when a
//! flush starts and ends and when the disk is full; other parts query this.

use parking_lot::{Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// A member whose flush takes longer lets the leader answer its clients. Well above a healthy SD card's time for a burst
/// (200 to 500 ms), and well below what clients notice as an outage.
pub const STALL_AFTER: Duration = Duration::from_secs(1);
/// A disk whose flush takes longer has failed. A busy or worn card pauses for some seconds.
pub const FLUSH_TIME_MAX: Duration = Duration::from_secs(20);
/// The fixed timeouts already allow for flushes of this length.
const ORDINARY_FLUSH: Duration = Duration::from_millis(50);
/// A request may wait for the current flush and for its own, on the leader and on a follower.
const FLUSHES_PER_REQUEST: u32 = 4;
/// Older flushes say nothing about the load on the disk.
pub const HISTORY_AGE_MAX: Duration = Duration::from_mins(1);

#[derive(Debug, Clone, Copy)]
struct History {
    /// Exponentially weighted: the last flush counts a quarter.
    average: Duration,
    last: Duration,
    ended: Instant,
}

#[derive(Debug, Default)]
pub struct DiskStall {
    since: Mutex<Option<Instant>>,
    flush_ended: Notify,
    history: Mutex<Option<History>>,
    /// Whether the disk is full and the flush waits for space.
    full: watch::Sender<bool>,
    over: CancellationToken,
}

impl DiskStall {
    fn since(&self) -> MutexGuard<'_, Option<Instant>> {
        self.since.lock()
    }

    /// Marks the start of a flush; it ends when the guard is dropped.
    pub fn begin(&self) -> FlushGuard<'_> {
        *self.since() = Some(Instant::now());
        FlushGuard(self)
    }

    /// How long the current flush has taken; zero if there is none.
    pub fn current_flush(&self) -> Duration {
        self.since().map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Waits for the end of the current flush, if there is one.
    pub async fn await_current_flush(&self) {
        let ended = self.flush_ended.notified();
        if self.since().is_some() {
            ended.await;
        }
    }

    /// Whether the current flush cannot be expected to end. A leader then falls silent, so that it is replaced.
    pub fn is_stuck(&self) -> bool {
        self.current_flush() >= FLUSH_TIME_MAX || *self.full.borrow()
    }

    fn history(&self) -> Option<History> {
        self.history
            .lock()
            .filter(|history| history.ended.elapsed() < HISTORY_AGE_MAX)
    }

    /// The recent average, or the time of the current flush if that is longer.
    pub fn flush_time(&self) -> Duration {
        let average = self
            .history()
            .map_or(Duration::ZERO, |history| history.average);
        average.max(self.current_flush())
    }

    /// What to add to a timeout for the recent flushes; zero on a quick disk. This member's disk stands in for the
    /// others', because a site's boards mostly have the same cards and pull the same images.
    pub fn allowance(&self) -> Duration {
        let slowest = self
            .history()
            .map_or(Duration::ZERO, |history| history.average.max(history.last));
        (slowest.saturating_sub(ORDINARY_FLUSH) * FLUSHES_PER_REQUEST).min(FLUSH_TIME_MAX)
    }

    /// Stops waiting for a full disk: the member is closing, or a user waits for the result.
    pub fn stop_waiting(&self) {
        self.over.cancel();
    }

    pub fn has_stopped_waiting(&self) -> bool {
        self.over.is_cancelled()
    }

    /// Resolves once [`DiskStall::stop_waiting`] was called.
    pub async fn waiting_stopped(&self) {
        self.over.cancelled().await;
    }

    pub fn set_full(&self, full: bool) {
        self.full.send_replace(full);
    }

    /// Whether the disk is full for log entries, and changes of that.
    pub fn full(&self) -> watch::Receiver<bool> {
        self.full.subscribe()
    }

    /// Whether this member currently cannot store others' writes.
    pub fn is_lagging(&self) -> bool {
        *self.full.borrow() || self.is_stalled()
    }

    pub fn is_stalled(&self) -> bool {
        self.current_flush() > STALL_AFTER
    }
}

/// A flush in progress.
#[derive(Debug)]
pub struct FlushGuard<'a>(&'a DiskStall);

impl Drop for FlushGuard<'_> {
    fn drop(&mut self) {
        let last = self.0.current_flush().min(FLUSH_TIME_MAX);
        let before = self.0.history().map_or(last, |history| history.average);

        *self.0.history.lock() = Some(History {
            average: (before * 3 + last) / 4,
            last,
            ended: Instant::now(),
        });
        *self.0.since() = None;
        self.0.flush_ended.notify_waiters();
    }
}
