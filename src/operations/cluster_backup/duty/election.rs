//! Chooses the server that uploads, and writes the report that names it.
//!
//! It need not be the leader, because a directory may be on one server's USB stick. It stays the uploader across elections, so
//! that these interrupt no upload.

use super::decide::{CHECK_INTERVAL, until_scheduled};
use super::orders::{Orders, is_ready_server, report_for};
use super::problems::{self, UPLOADS};
use super::{Server, parse_schedule};
use coracle_client::{ClientError, PatchType};
use coracle_records::cluster_backup::{NAME, NAMESPACE, ORDER, Order, REPORT, Report};
use coracle_repository::{Error, Repository};
use k8s_openapi::api::core::v1::ConfigMap;
use serde_json::json;
use std::time::Duration;
use tokio::time::Instant;

/// Each rank waits this much longer before it takes over.
const RANK_DELAY: Duration = Duration::from_secs(2);
/// Then the leader reports that nobody has the directory.
const VACANCY_MAX: Duration = Duration::from_secs(10);
const CONFLICTS_MAX: usize = 5;

impl Server {
    /// Reads through the leader, so a server that is cut off gets an error.
    async fn current_report(&self) -> Result<(Report, Option<String>), Error> {
        let config_map: ConfigMap = self.client.get(Some(NAMESPACE), NAME).await?;
        let data = config_map.data.unwrap_or_default();
        let order = data
            .get(ORDER)
            .and_then(|text| serde_json::from_str(text).ok());
        let order: Order = order.ok_or(Error::Setting("JSON"))?;
        let report = report_for(&order, data.get(REPORT));
        Ok((report, config_map.metadata.resource_version))
    }

    pub(super) async fn confirm_uploader(&self) -> Result<(), Error> {
        let (report, _) = self.current_report().await?;
        let is_uploader = report.node.as_ref() == Some(&self.source.node);
        is_uploader.then_some(()).ok_or(Error::Replaced)
    }

    /// Writes a changed report, unless the place or the uploader is no longer that of `old`.
    pub(super) async fn replace_report(&self, old: &Report, new: &Report) -> Result<(), Error> {
        if old == new {
            return Ok(());
        }

        let mut conflicts = 0;
        loop {
            let (current, version) = self.current_report().await?;
            if current.node != old.node || current.place != old.place {
                return Err(Error::Replaced);
            }

            let patch = json!({
                "metadata": {"resourceVersion": version},
                "data": {REPORT: json!(new).to_string()},
            });
            let client = &self.client;
            let patched: Result<ConfigMap, ClientError> = client
                .patch(Some(NAMESPACE), NAME, None, PatchType::Merge, &patch)
                .await;
            match patched {
                Err(error) if error.is_conflict() && conflicts < CONFLICTS_MAX => conflicts += 1,
                result => return Ok(result.map(drop)?),
            }
        }
    }
}

/// A server that does not upload.
#[derive(Default)]
pub struct Standby {
    vacant_since: Option<Instant>,
    run: u64,
    /// The revision of the report for which the uploader's next one is awaited.
    awaited: Option<u64>,
}

impl Standby {
    /// Returns the time until the next step.
    pub async fn step(&mut self, server: &Server, orders: &Orders) -> Result<Duration, Error> {
        let (store, own) = (&server.source.store, &server.source.node);
        let leads = *server.leads.borrow();
        if let Some(uploader) = &orders.report.node
            && is_ready_server(store, uploader)?
        {
            self.vacant_since = None;
            self.await_report(server, orders, leads);
            return Ok(CHECK_INTERVAL);
        }

        // Each request gives all servers their time to look for the directory.
        if std::mem::replace(&mut self.run, orders.order.run) != orders.order.run {
            self.vacant_since = None;
        }
        let vacant_for = self.vacant_since.get_or_insert_with(Instant::now).elapsed();
        let mut report = orders.report.clone();
        let next_look = RANK_DELAY.max(vacant_for / 4).min(CHECK_INTERVAL);
        self.awaited = None;

        match rank(orders, leads).await {
            Ok(rank) if vacant_for >= RANK_DELAY * rank && is_ready_server(store, own)? => {
                report.node = Some(own.clone());
            }
            Err(cause) if leads && vacant_for >= VACANCY_MAX => {
                let error = Error::NoServer(cause.into());
                UPLOADS.failed(&error);
                report.run = orders.order.run;
                report.failure = Some(error.to_string());
            }
            _ if leads => UPLOADS.begin(),
            _ => problems::retire(),
        }
        server.replace_report(&orders.report, &report).await?;
        Ok(next_look)
    }

    /// The leader expects a new report at the first scheduled time after a change, in case the uploader does not know its duty.
    fn await_report(&mut self, server: &Server, orders: &Orders, leads: bool) {
        let has_changed = server.source.store.revision().0 > orders.revision;
        let is_awaited = leads && has_changed && orders.report.failure.is_none();
        let awaited = is_awaited.then_some(orders.revision);
        if awaited.is_some() && awaited == self.awaited {
            return;
        }
        self.awaited = awaited;
        problems::retire();

        let now = coracle_object::clock::now();
        let cron = parse_schedule(orders).ok().filter(|_| is_awaited);
        if let Some(wait) = cron.and_then(|cron| until_scheduled(&cron, now, now)) {
            UPLOADS.due_in(wait);
        }
    }
}

/// A server whose directory has the repository comes first, then the leader. The error says why this one cannot upload.
async fn rank(orders: &Orders, leads: bool) -> Result<u32, Error> {
    let follows = u32::from(!leads);
    let (Some(access), Some(_)) = (&orders.access, orders.order.directory()) else {
        return Ok(follows);
    };

    match Repository::open(access).await {
        Err(Error::NoRepository) if orders.may_create() => Ok(2 + follows),
        Err(error) if is_absent(&error) => Err(error),
        // The upload reports all other errors.
        _ => Ok(follows),
    }
}

/// Whether another server may have the directory that has caused this error.
pub fn is_absent(error: &Error) -> bool {
    matches!(
        error,
        Error::NoDirectory(_) | Error::NotMounted(_) | Error::NoRepository
    )
}
