//! Each server's task that carries out the order of `coracle backup` for snapshots and images. Without an order, it waits for
//! one key of the store.

mod decide;
mod election;
mod orders;
mod problems;
mod upload;

use crate::ConfigPaths;
use crate::snapshots::remove_spool;
use coracle_client::Client;
use coracle_object::cron::Cron;
use coracle_records::cluster_backup::{Access, NAME, Order};
use coracle_records::generation::{self, ServingMode};
use coracle_records::{cluster_restore, imported_images};
use coracle_repository::error::blocking;
use coracle_repository::{Error, FileId};
use decide::{CHECK_INTERVAL, Facts, PAUSE_MAX, Step, Trigger};
use election::Standby;
use jiff::Timestamp;
pub(crate) use orders::read_access;
use orders::{Contents, Orders, changed, config_map_key};
use problems::UPLOADS;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use upload::Upload;

/// Between two steps, however often the store changes.
const STEP_PAUSE: Duration = Duration::from_millis(500);
/// Each backup changes its CronJob several times, and all of them are read after a change.
const CLAIMS_PAUSE: Duration = Duration::from_secs(10);
/// After an error that has kept the task from an attempt.
const ERROR_PAUSE: Duration = Duration::from_secs(10);

pub struct Server {
    pub source: coracle_snapshots::Source,
    pub data_dir: PathBuf,
    pub config_paths: ConfigPaths,
    /// It needs the rights of an administrator.
    pub client: Client,
    /// The ID of this node's generation.
    pub generation: u64,
    pub leads: watch::Receiver<bool>,
    pub mode: watch::Receiver<ServingMode>,
}

enum Role {
    Idle,
    Standby(Standby),
    Uploader(Box<Uploader>),
}

impl Server {
    /// Runs until it is dropped.
    pub async fn run(mut self) {
        if let Err(error) = remove_spool(self.data_dir.clone()).await {
            tracing::warn!("cannot remove the temporary copy of a snapshot: {error}");
        }

        let mut role = Role::Idle;
        loop {
            let from = self.source.store.revision();
            self.leads.mark_unchanged();
            let is_authoritative = self.mode.borrow_and_update().is_authoritative();
            let found = if is_authoritative {
                Orders::read(&self.source.store)
            } else {
                Ok(None)
            };

            let mut keys = vec![config_map_key(NAME)];
            if !matches!(found, Ok(None)) {
                keys.extend([orders::secret_key(), config_map_key(cluster_restore::NAME)]);
            }
            let pause = match found {
                Ok(Some(orders)) if !orders.is_restoring => {
                    Some(Box::pin(self.follow(&orders, &mut role, &mut keys)).await)
                }
                Err(error) if *self.leads.borrow() => {
                    role = Role::Idle;
                    UPLOADS.failed(&error);
                    Some(CHECK_INTERVAL)
                }
                other => {
                    role = Role::Idle;
                    problems::retire();
                    other.is_err().then_some(CHECK_INTERVAL)
                }
            };

            let least = sleep(STEP_PAUSE);
            let mut has_claims_changed = false;
            let claims_changed = async {
                let keys = [orders::CRON_JOBS, orders::CLAIMS].map(str::to_owned);
                changed(&self.source.store, &keys, from).await;
                has_claims_changed = true;
                sleep(CLAIMS_PAUSE).await;
            };
            let has_changed = tokio::select! {
                biased;
                () = claims_changed, if matches!(role, Role::Uploader(_)) => true,
                () = changed(&self.source.store, &keys, from) => true,
                Ok(()) = self.leads.changed() => true,
                Ok(()) = self.mode.changed() => true,
                () = sleep(pause.unwrap_or_default()), if pause.is_some() => false,
            };
            if let Role::Uploader(uploader) = &mut role
                && (has_changed || has_claims_changed)
            {
                uploader.contents = None;
            }
            least.await;
        }
    }

    /// Takes one step, adds the keys that the next one depends on, and returns the time until that.
    async fn follow(&self, orders: &Orders, role: &mut Role, keys: &mut Vec<String>) -> Duration {
        let step = async {
            let is_uploader = orders.report.node.as_ref() == Some(&self.source.node);
            loop {
                match role {
                    Role::Uploader(uploader) if is_uploader => {
                        keys.extend([imported_images::NAME, generation::NAME].map(config_map_key));
                        return uploader.step(self, orders).await;
                    }
                    Role::Standby(standby) if !is_uploader => {
                        keys.extend(orders.report.node.as_deref().map(orders::node_key));
                        return standby.step(self, orders).await;
                    }
                    _ if is_uploader => *role = Role::Uploader(Box::default()),
                    _ => *role = Role::Standby(Standby::default()),
                }
            }
        };

        let result = tokio::select! {
            biased;
            result = step => result,
            () = self.withdrawn(orders) => Err(Error::Replaced),
        };
        match result {
            Ok(pause) => pause,
            Err(Error::Replaced) => STEP_PAUSE,
            Err(error) => {
                UPLOADS.failed(&error);
                ERROR_PAUSE
            }
        }
    }

    /// Waits until a running step must end, because its order, its credentials or this server's part have changed.
    async fn withdrawn(&self, began_with: &Orders) {
        let store = &self.source.store;
        let keys = [NAME, cluster_restore::NAME].map(config_map_key);
        let keys = [keys.as_slice(), &[orders::secret_key()]].concat();
        let mut mode = self.mode.clone();

        loop {
            let from = store.revision();
            let stands = Orders::read(store).ok().flatten().is_some_and(|now| {
                let uploader = now.report.node.as_ref();
                now.access == began_with.access
                    && now.order.place == began_with.order.place
                    && now.order.settings.keep == began_with.order.settings.keep
                    && !now.is_restoring
                    && uploader.is_none_or(|node| {
                        *node == self.source.node || uploader == began_with.report.node.as_ref()
                    })
            });
            if !stands || !mode.borrow_and_update().is_authoritative() {
                return;
            }

            tokio::select! {
                () = changed(store, &keys, from) => {}
                Ok(()) = mode.changed() => {}
            }
            sleep(STEP_PAUSE).await;
        }
    }
}

fn parse_schedule(orders: &Orders) -> Result<Cron, Error> {
    let settings = &orders.order.settings;
    let parsed = Cron::parse(&settings.schedule, settings.time_zone.as_deref());
    parsed
        .map(Cron::despite_daylight_saving)
        .map_err(|_| Error::Setting("schedule or time zone"))
}

/// What the uploading server remembers between its steps.
#[derive(Default)]
struct Uploader {
    /// `None`: they may have changed.
    contents: Option<Contents>,
    changed_since: Option<Instant>,
    /// The latest digest of the contents, and when it was first seen.
    steady: Option<(String, Instant)>,
    /// The schedule counts from here, if no snapshot is later.
    schedule_start: Option<Timestamp>,
    attempt: Option<Attempt>,
    failures: u32,
    burst: u32,
    is_snapshot_owed: bool,
    damaged_chunks: BTreeSet<FileId>,
}

struct Attempt {
    ended: Instant,
    order: Order,
    access: Option<Access>,
    contents: String,
}

impl Uploader {
    async fn step(&mut self, server: &Server, orders: &Orders) -> Result<Duration, Error> {
        let contents = if let Some(contents) = self.contents.take() {
            contents
        } else {
            let store = server.source.store.clone();
            blocking(move || Contents::read(&store)).await?
        };
        if contents.identity.generation != server.generation {
            return Err(Error::UnknownGeneration);
        }

        match decide::next_step(self.facts(orders, &contents)) {
            Step::Upload(trigger) => {
                self.upload(server, orders, &contents, trigger).await?;
                Ok(Duration::ZERO)
            }
            Step::Wait(pause) => {
                self.contents = Some(contents);
                if orders.report.failure.is_none() && self.failures == 0 {
                    parse_schedule(orders)?;
                    orders.access()?;
                    UPLOADS.succeeded();
                }
                UPLOADS.due_in(pause);
                Ok(pause)
            }
        }
    }

    fn facts(&mut self, orders: &Orders, contents: &Contents) -> Facts {
        let attempt = self.attempt.as_ref();
        let since_attempt = attempt.map(|attempt| attempt.ended.elapsed());
        if attempt.is_some_and(|old| old.order != orders.order || old.access != orders.access) {
            self.failures = 0;
        }

        let is_tried =
            self.failures > 0 && attempt.is_some_and(|old| old.contents == contents.digest);
        let is_changed = orders.report.contents != contents.digest && !is_tried;
        self.changed_since = is_changed.then(|| self.changed_since.unwrap_or_else(Instant::now));
        self.steady
            .take_if(|(digest, _)| *digest != contents.digest);
        let (_, steady_since) = self
            .steady
            .get_or_insert_with(|| (contents.digest.clone(), Instant::now()));
        let steady_for = steady_since.elapsed();

        // The pause between uploads never gets this long, so the changes have stopped.
        if since_attempt.is_some_and(|time| time > PAUSE_MAX + CHECK_INTERVAL) {
            self.burst = 0;
        }

        let now = coracle_object::clock::now();
        let times = [
            Some(orders.order.since),
            orders.report.last_snapshot,
            self.schedule_start,
        ];
        let start = *self
            .schedule_start
            .insert(decide::schedule_start(times, now));
        let cron = parse_schedule(orders).ok();

        Facts {
            is_requested: orders.is_requested(),
            until_scheduled: cron.and_then(|cron| decide::until_scheduled(&cron, start, now)),
            changed_for: self.changed_since.map(|since| since.elapsed()),
            steady_for,
            has_failed: orders.report.failure.is_some() || self.is_snapshot_owed,
            failures: self.failures,
            since_attempt,
            burst: self.burst,
        }
    }

    async fn upload(
        &mut self,
        server: &Server,
        orders: &Orders,
        contents: &Contents,
        trigger: Trigger,
    ) -> Result<(), Error> {
        match trigger {
            Trigger::Request | Trigger::Schedule => self.is_snapshot_owed = true,
            // What an earlier process has left undone is unknown.
            Trigger::Retry => self.is_snapshot_owed |= self.attempt.is_none(),
            Trigger::Change => self.burst = self.burst.saturating_add(1),
        }
        if self.is_snapshot_owed {
            self.schedule_start = Some(coracle_object::clock::now());
        }

        UPLOADS.begin();
        let mut report = orders.report.clone();
        let upload = Upload {
            server,
            orders,
            contents,
            is_snapshot_owed: &mut self.is_snapshot_owed,
            damaged_chunks: &mut self.damaged_chunks,
            report: &mut report,
        };
        let result = Box::pin(upload.run()).await;
        let result = result.and_then(|()| parse_schedule(orders).map(drop));

        report.run = orders.order.run;
        report.failure = result.as_ref().err().map(Error::to_string);
        if orders.order.directory().is_some() && result.as_ref().is_err_and(election::is_absent) {
            // Another server may have it now, and carry out the request.
            report.node = None;
            report.run = orders.report.run;
        }
        let reported = server.replace_report(&orders.report, &report).await;

        self.changed_since = None;
        self.attempt = Some(Attempt {
            ended: Instant::now(),
            order: orders.order.clone(),
            access: orders.access.clone(),
            contents: contents.digest.clone(),
        });
        let result = result.and(reported);
        if let Err(error) = &result {
            tracing::warn!("cannot upload the cluster's snapshot and images: {error}");
            self.failures = self.failures.saturating_add(1);
        } else {
            self.failures = 0;
            UPLOADS.succeeded();
        }
        result
    }
}
