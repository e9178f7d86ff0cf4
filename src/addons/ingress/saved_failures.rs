//! Keeps the failures of a check in a file, so that a restart of the server does not pass for a recovery.
//!
//! The file only says what to try again. It does not exist while everything works.

use coracle_node_health::HostCode;
use coracle_node_health::duties::Duty;
use coracle_node_health::path_checks::{Check, Observation};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Ended failures are removed from the file at most this often, so that a flapping route does not wear the card.
const PRUNE_DELAY: Duration = Duration::from_mins(15);
/// Inherited failures start with this age, so that they get no second grace period.
const INHERITED_AGE: Duration = Duration::from_mins(1);
/// After an unreadable file, clients get this long to find the failures again before the routes count as working.
const LOAD_ERROR_LIFETIME: Duration = Duration::from_mins(5);

/// By a key that stays the same when a failure returns.
pub type Records<R> = BTreeMap<String, R>;

pub trait Resumable: Check + 'static {
    const FILE_NAME: &'static str;
    type Record: Clone + Serialize + DeserializeOwned + Send + 'static;

    fn records(&self) -> Records<Self::Record>;

    /// Schedules a trial, unless the record's route is gone.
    fn resume(&self, record: Self::Record, since: Instant);
}

pub struct SavedFailures<C: Resumable> {
    check: Arc<C>,
    has_routes: CancellationToken,
    /// They wait for the first routes.
    inherited: Mutex<Records<C::Record>>,
    /// Why the file was unreadable, and until when that is reported.
    load_error: Option<(String, Instant)>,
    /// Locked during a write.
    file: Arc<tokio::sync::Mutex<File<C::Record>>>,
}

struct File<R> {
    path: PathBuf,
    records: Records<R>,
    prune_at: Instant,
    /// The last read or write has failed.
    needs_rewrite: bool,
}

impl<C: Resumable> SavedFailures<C> {
    const SAVING: Duty = Duty {
        code: HostCode::DutyOverdue,
        subject: Cow::Borrowed(C::FILE_NAME),
        task: Cow::Borrowed("save which routes of the ingress fail"),
        remedy: "check its disk",
        is_urgent: false,
        timeout: Duration::from_mins(5),
        retry_time: Duration::from_mins(1),
    };

    pub fn load(check: Arc<C>, data_dir: &Path, has_routes: CancellationToken) -> Self {
        let path = data_dir.join(C::FILE_NAME);
        let loaded: io::Result<Records<C::Record>> = match std::fs::read(&path) {
            Ok(json) => serde_json::from_slice(&json).map_err(Into::into),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Records::new()),
            Err(error) => Err(error),
        };
        let load_error = loaded.as_ref().err().map(|error| {
            let text = format!(
                "cannot read {}: {error}; failing routes are reported again after their next request",
                path.display()
            );
            tracing::warn!("{text}");
            (text, Instant::now() + LOAD_ERROR_LIFETIME)
        });

        let file = File {
            path,
            needs_rewrite: loaded.is_err(),
            records: loaded.unwrap_or_default(),
            prune_at: Instant::now(),
        };
        SavedFailures {
            check,
            has_routes,
            inherited: Mutex::new(file.records.clone()),
            load_error,
            file: Arc::new(tokio::sync::Mutex::new(file)),
        }
    }

    /// Returns whether the check has all inherited failures now.
    fn resume(&self) -> bool {
        let mut inherited = self.inherited.lock();
        if self.has_routes.is_cancelled() {
            let now = Instant::now();
            for record in std::mem::take(&mut *inherited).into_values() {
                self.check
                    .resume(record, now.checked_sub(INHERITED_AGE).unwrap_or(now));
            }
        }
        inherited.is_empty()
    }

    /// Does not wait for the disk. During a write, changes are left to the next call.
    fn save(&self) {
        if let Ok(mut file) = self.file.clone().try_lock_owned()
            && file.update(self.check.records(), Instant::now())
        {
            Self::SAVING.begin();
            drop(coracle_containment::spawn_blocking(move || {
                let written = file.write();
                file.needs_rewrite = written.is_err();
                Self::SAVING.record(&written);
            }));
        }
    }

    #[cfg(test)]
    pub async fn wait_for_write(&self) {
        drop(self.file.lock().await);
    }
}

impl<R: Serialize> File<R> {
    /// Returns whether a write is needed.
    fn update(&mut self, current: Records<R>, now: Instant) -> bool {
        let has_new = current.keys().any(|key| !self.records.contains_key(key));
        if now >= self.prune_at && !current.keys().eq(self.records.keys()) {
            self.records = current;
            self.prune_at = now + PRUNE_DELAY;
            return true;
        }

        self.records.extend(current);
        has_new || self.needs_rewrite
    }

    fn write(&self) -> io::Result<()> {
        if self.records.is_empty() {
            return coracle_host::remove_if_present(&self.path);
        }
        // A client's path may hold a token.
        coracle_host::replace_private(&self.path, &serde_json::to_vec(&self.records)?)
    }
}

impl<C: Resumable> Check for SavedFailures<C> {
    fn subject(&self) -> &'static str {
        self.check.subject()
    }

    fn observe(&self) -> BoxFuture<'_, Vec<Observation>> {
        Box::pin(async {
            if !self.resume() {
                return vec![Observation::unchecked(
                    self.subject(),
                    "the ingress has not loaded its routes yet",
                )];
            }

            let mut observations = self.check.observe().await;
            self.save();
            if let Some((error, until)) = &self.load_error
                && Instant::now() < *until
            {
                observations.push(Observation::unchecked(self.subject(), error));
            }
            observations
        })
    }
}
