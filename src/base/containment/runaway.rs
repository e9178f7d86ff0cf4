//! Offers this process to the OOM killer while one work allocates without end.
//!
//! The service asks the kernel to kill pods before the node. For a node that runs away, that would end every pod in vain.

use crate::notes::{self, RECORD};
use std::cell::Cell;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::OnceLock;
use std::sync::atomic::Ordering::Relaxed;

/// Growth without a yield. It is below the memory that eviction keeps free on the smallest board. Honest work that grows
/// more is only at risk if memory runs out at that moment.
const GROWTH_BYTES_MAX: isize = 32 << 20;

/// `oom_score_adj`, and its usual content.
static SCORE: OnceLock<(File, Vec<u8>)> = OnceLock::new();

thread_local! {
    static GROWTH: Cell<isize> = const { Cell::new(0) };
}

pub fn prepare() -> std::io::Result<()> {
    const PATH: &str = "/proc/self/oom_score_adj";
    let _ = SCORE.set((
        File::options().write(true).open(PATH)?,
        std::fs::read(PATH)?,
    ));
    Ok(())
}

/// For the allocator: this thread has taken `bytes` from the system, or returned them if negative.
#[inline]
pub fn count_allocation(bytes: isize) {
    let growth = GROWTH.get().wrapping_add(bytes);
    GROWTH.set(growth);
    if growth > GROWTH_BYTES_MAX {
        volunteer();
    }
}

/// Does not allocate.
#[cold]
fn volunteer() {
    GROWTH.set(0);
    let slot = notes::held_slot();
    if let (Some(record), Some((file, _))) = (RECORD.get(), SCORE.get())
        && slot != 0
        && record.culprit.swap(slot, Relaxed) == 0
    {
        let _ = file.write_at(b"1000", 0);
    }
}

pub fn begin() {
    GROWTH.set(0);
}

pub fn end() {
    let slot = notes::held_slot();
    if let (Some(record), Some((file, usual))) = (RECORD.get(), SCORE.get())
        && record.culprit.load(Relaxed) == slot
    {
        let _ = file.write_at(usual, 0);
        record.culprit.store(0, Relaxed);
    }
}
