//! Takes snapshots according to the cluster's schedule, if something has changed since the last one. One of only two
//! tasks that write to an idle node's disk.

use super::schedule::{BASE, SECRET_KEY, Schedule, ScheduleAction, scheduled_by};
use super::{BackupError, Destination, Source, files, list, to_file};
use coracle_host::back_off::exponential;
use coracle_node_health::HostCode;
use coracle_node_health::duties::Duty;
use coracle_store::{Key, StoreError, Watch};
use jiff::Timestamp;
use std::borrow::Cow;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Longest time between checks while there is a schedule, because the clock may jump.
const CHECK_INTERVAL: Duration = Duration::from_mins(1);
/// Delays after failures: a disk may stay full for long.
const RETRY_MIN: Duration = Duration::from_secs(5);
const RETRY_MAX: Duration = Duration::from_mins(10);

const SNAPSHOTS: Duty = Duty {
    code: HostCode::SnapshotOverdue,
    subject: Cow::Borrowed(""),
    task: Cow::Borrowed("follow its schedule of snapshots"),
    remedy: "correct that, and try it with `coracle snapshot save`; the node keeps trying",
    is_urgent: true,
    timeout: Duration::from_mins(30),
    retry_time: Duration::from_secs(20),
};

/// Follows the schedule until `stop`. `clock` returns the time.
pub async fn run(
    source: Source,
    directory: PathBuf,
    clock: impl Fn() -> Timestamp + Send + Sync + 'static,
    stop: CancellationToken,
) {
    files::remove_unfinished(&directory);
    let mut looked = None;
    let mut since = None;
    let mut failures = 0;
    loop {
        let watch = source.store.watch(SECRET_KEY, source.store.revision());
        let checked = match read(&source) {
            Err(error) => Some(Err(error)),
            Ok(None) => {
                looked = None;
                None
            }
            Ok(Some(schedule)) => {
                SNAPSHOTS.begin();
                // A schedule with another start counts from there.
                if since.replace(schedule.since) != Some(schedule.since) {
                    looked = None;
                }
                Some(run_once(&source, &directory, &schedule, clock(), &mut looked).await)
            }
        };

        let pause = match checked {
            None => {
                SNAPSHOTS.retire();
                None
            }
            Some(Ok(pause)) => {
                failures = 0;
                SNAPSHOTS.succeeded();
                SNAPSHOTS.due_in(pause);
                Some(pause)
            }
            Some(Err(why)) => {
                tracing::warn!("cannot take the scheduled snapshot: {why}");
                SNAPSHOTS.failed(&why);
                let pause = exponential(RETRY_MIN, failures, RETRY_MAX);
                failures = failures.saturating_add(1);
                Some(pause)
            }
        };
        tokio::select! {
            () = stop.cancelled() => return,
            () = sleep(pause) => {}
            open = changed(watch) => if !open { return },
        }
    }
}

async fn sleep(pause: Option<Duration>) {
    match pause {
        Some(pause) => tokio::time::sleep(pause).await,
        None => std::future::pending().await,
    }
}

/// Waits for a possible change of the schedule; `false`: the store is closed.
async fn changed(watch: Result<Watch, StoreError>) -> bool {
    match watch {
        Ok(mut watch) => !matches!(watch.next().await, Ok(None)),
        // The watch fell behind the history: check again.
        Err(_) => true,
    }
}

pub fn read(source: &Source) -> Result<Option<Schedule>, BackupError> {
    let key = Key(SECRET_KEY.to_owned());
    let stored = source.store.get(&key);
    let stored = stored.map_err(|e| BackupError::Store(e.to_string()))?;
    stored
        .map(|secret| Schedule::from_secret(&secret.json))
        .transpose()
}

/// Checks the schedule once; returns the time until the next check.
async fn run_once(
    source: &Source,
    directory: &Path,
    schedule: &Schedule,
    now: Timestamp,
    looked: &mut Option<Timestamp>,
) -> Result<Duration, BackupError> {
    let (source, directory, schedule) = (source.clone(), directory.to_owned(), schedule.clone());
    let last = *looked;
    let schedule_next = schedule.cron.next(now);
    let done = tokio::task::spawn_blocking(move || {
        check_schedule(&source, &directory, &schedule, now, last)
    })
    .await;
    let action = done.map_err(|error| BackupError::Store(error.to_string()))??;
    Ok(match action {
        ScheduleAction::Wait { until } => {
            // After the clock was set back, the schedule counts from now. Without this note it would never become due.
            if schedule_next == Some(until) {
                *looked = Some(now);
            }
            let wait = until.duration_since(now).unsigned_abs();
            wait.min(CHECK_INTERVAL)
        }
        ScheduleAction::Never => CHECK_INTERVAL,
        ScheduleAction::Take | ScheduleAction::Skip => {
            *looked = Some(now);
            Duration::ZERO
        }
    })
}

/// Takes a snapshot if one is due, and removes expired ones.
pub fn check_schedule(
    source: &Source,
    directory: &Path,
    schedule: &Schedule,
    now: Timestamp,
    looked: Option<Timestamp>,
) -> Result<ScheduleAction, BackupError> {
    let found = scheduled_by(list(directory)?, &source.node);
    let revision = source.store.revision().0;
    let step = schedule.step(now, looked, found.last(), revision);
    if step != ScheduleAction::Take {
        return Ok(step);
    }
    files::check_disk(directory, found.last().map_or(0, |newest| newest.bytes))?;
    let destination = Destination::Directory {
        directory: directory.to_owned(),
        base: BASE.to_owned(),
        node: source.node.clone(),
        created: now,
    };
    let (head, path) = to_file(source, &destination, now, schedule.lock.as_ref())?;
    tracing::info!(
        "took snapshot {} at revision {}",
        path.display(),
        head.revision
    );
    let mut found = scheduled_by(list(directory)?, &source.node);
    // Snapshots from the future were taken before the clock was set back, so they are the oldest.
    found.sort_by_key(|snapshot| snapshot.head.created <= now);
    for one in schedule.expired(&found) {
        std::fs::remove_file(&one.path).map_err(BackupError::file(&one.path))?;
        tracing::info!("removed the old snapshot {}", one.path.display());
    }
    Ok(step)
}
