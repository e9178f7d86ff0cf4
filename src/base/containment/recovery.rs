//! What a process learns at its start about the end of the one before.

use crate::faults::{Cause, Faults};
use crate::history::{History, lock, uptime};
use crate::notes::{RECORD, Record};
use crate::record_file::RecordFile;
use crate::work::Fields;
use crate::{runaway, signals};
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;

fn oom_kills() -> u64 {
    let counters = procfs::vmstat().unwrap_or_default();
    counters.get("oom_kill").map_or(0, |count| *count as u64)
}

/// Blames the work over which the last process died, and begins to take notes. Call it once, before any work.
pub fn open(run_dir: &Path) -> io::Result<()> {
    let opened = recover(run_dir);
    // Without the file, panics are still blamed on their work.
    RECORD.get_or_init(Record::private);
    opened
}

fn recover(run_dir: &Path) -> io::Result<()> {
    let (mut file, record) = RecordFile::open(run_dir)?;
    let binary = fs::metadata("/proc/self/exe").map(|exe| (exe.ino(), exe.mtime()))?;
    let before = serde_json::from_slice::<History>(&file.read_history()?).ok();
    let (oom_kills, mut faults) = (oom_kills(), Faults::default());
    if let Some(before) = before.filter(|before| before.binary == binary) {
        faults = before.faults;
        if let Some((cause, notes)) = last_death(record, oom_kills > before.oom_kills) {
            let work = Fields::parse_all(&notes).last();
            let (worker, subject) = work.map(|work| (work.worker, work.subject)).unzip();
            tracing::error!(
                worker,
                subject,
                "the last process ended by {}",
                cause.describe()
            );
            faults.add(&notes, cause, "", uptime());
        }
    }
    record.clear();
    let mut history = lock();
    *history = History {
        binary,
        oom_kills,
        faults,
        writer: Some(Box::new(move |text| file.write_history(text))),
    };
    history.save();
    let _ = RECORD.set(record);
    signals::install()?;
    runaway::prepare()
}

/// SIGKILL leaves no mark. It counts only if the kernel has killed something for memory since the last start, so that an
/// administrator's kills set nothing aside.
fn last_death(record: &Record, has_oom_kill: bool) -> Option<(Cause, String)> {
    let suspect = || record.culprit_notes().or_else(|| record.oldest_notes());
    match Cause::from_record(record.cause.load(Relaxed)) {
        Some(Cause::Hang) => Some((Cause::Hang, suspect().unwrap_or_default())),
        Some(cause) => Some((cause, record.culprit_notes().unwrap_or_default())),
        None if has_oom_kill => Some((Cause::OutOfMemory, suspect()?)),
        None => None,
    }
}
