//! Takes snapshots according to the cluster's schedule, if something has changed since the last one. One of only two
//! tasks that write to an idle node's disk.

use super::schedule::{BASE, SECRET_KEY, Schedule, ScheduleAction, scheduled_by};
use super::{BackupError, Destination, Source, files, list, to_file};
use coracle_store::{Key, StoreError, Watch};
use jiff::Timestamp;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Longest time between checks while there is a schedule, because the clock may jump.
const CHECK_INTERVAL: Duration = Duration::from_mins(1);
/// Delay after a failure: a disk may stay full for long.
const RETRY_DELAY: Duration = Duration::from_mins(10);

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
    loop {
        let watch = source.store.watch(SECRET_KEY, source.store.revision());
        let schedule = match read(&source) {
            Ok(schedule) => schedule,
            Err(why) => {
                tracing::warn!("cannot take scheduled snapshots: {why}");
                None
            }
        };
        let pause = match schedule {
            None => {
                looked = None;
                None
            }
            Some(schedule) => {
                // A schedule with another start counts from there.
                if since.replace(schedule.since) != Some(schedule.since) {
                    looked = None;
                }
                Some(run_once(&source, &directory, &schedule, clock(), &mut looked).await)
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

fn read(source: &Source) -> Result<Option<Schedule>, BackupError> {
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
) -> Duration {
    let (source, directory, schedule) = (source.clone(), directory.to_owned(), schedule.clone());
    let last = *looked;
    let schedule_next = schedule.cron.next(now);
    let done = tokio::task::spawn_blocking(move || {
        check_schedule(&source, &directory, &schedule, now, last)
    })
    .await;
    match done {
        Ok(Ok(ScheduleAction::Wait { until })) => {
            // After the clock was set back, the schedule counts from now. Without this note it would never become due.
            if schedule_next == Some(until) {
                *looked = Some(now);
            }
            let wait = until.duration_since(now).unsigned_abs();
            wait.min(CHECK_INTERVAL)
        }
        Ok(Ok(ScheduleAction::Never)) => CHECK_INTERVAL,
        Ok(Ok(ScheduleAction::Take | ScheduleAction::Skip)) => {
            *looked = Some(now);
            Duration::ZERO
        }
        Ok(Err(why)) => {
            tracing::warn!("cannot take the scheduled snapshot: {why}");
            RETRY_DELAY
        }
        Err(why) => {
            tracing::error!("the scheduled snapshot task failed: {why}");
            RETRY_DELAY
        }
    }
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
    files::check_space(directory, found.last().map_or(0, |newest| newest.bytes))?;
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
