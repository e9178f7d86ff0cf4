//! Keeps a Service of type `LoadBalancer` for each Gateway with ports of its own, and the sockets behind it.

mod plan;
#[cfg(test)]
mod tests;

pub use plan::is_own_service;

use super::objects::Watched;
use super::problems::Duty;
use super::{BATCH_DELAY, Controller};
use crate::service::write::{SERVICES, SLICES};
use coracle_client::back_off::BackOff;
use coracle_client::informer::Scope;
use coracle_client::{Client, ClientError, optional};
use coracle_ingress_rules::gateway::objects::Name;
use coracle_ingress_rules::gateway::rule::GatewayPort;
use coracle_ingress_rules::gateway::{GROUP, Network, WantedService, service_name};
use coracle_object::address_pool::{POOL, POOL_KEY};
use coracle_object::json_fields::{Fields, integer};
use futures::future::OptionFuture;
use http::Method;
use plan::{Change, Stored, is_own_slice};
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

/// A write that was sent to a dead leader is planned again after this time.
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(10);

#[derive(Clone, Default)]
pub struct Wanted {
    /// By Gateway. `None` leaves its Service as it is.
    pub services: BTreeMap<Name, Option<WantedService>>,
    /// Those that have a table.
    pub ports: Vec<GatewayPort>,
    /// Of the Gateways from which this was made.
    pub generations: BTreeMap<Name, i64>,
    pub owner: Option<Value>,
}

#[derive(PartialEq)]
pub struct Observed {
    pub network: Network,
    /// This server writes for all.
    pub is_writer: bool,
}

pub struct Reconciler<'a> {
    controller: &'a Controller,
    observed: watch::Sender<Option<Observed>>,
    services: Watched<Value>,
    slices: Watched<Value>,
    pool: Watched<String>,
    retries: BackOff,
}

impl<'a> Reconciler<'a> {
    pub fn new(
        controller: &'a Controller,
        observed: watch::Sender<Option<Observed>>,
    ) -> Reconciler<'a> {
        let client = &controller.client;
        let config_maps = format!("/api/v1/namespaces/{}/configmaps", POOL.0);
        Reconciler {
            controller,
            observed,
            services: Watched::new(client, SERVICES, Scope::default()),
            slices: Watched::new(client, SLICES, Scope::default()),
            pool: Watched::new(client, &config_maps, Scope::named(POOL.1)),
            retries: BackOff::default(),
        }
    }

    /// Never ends.
    pub async fn run(mut self, mut wanted: watch::Receiver<Option<Wanted>>) {
        let mut shared_addresses = self.controller.shared_addresses.clone();
        let pool = |map: Value| Some(map.field(["data", POOL_KEY]).as_str()?.to_owned());
        let mut due = None;
        loop {
            let is_changed = tokio::select! {
                is_changed = self.services.apply_next(|own| Some(own).filter(is_own_service)) => is_changed,
                is_changed = self.slices.apply_next(|own| Some(own).filter(is_own_slice)) => is_changed,
                is_changed = self.pool.apply_next(pool) => is_changed,
                Ok(()) = shared_addresses.changed() => true,
                Ok(()) = wanted.changed() => true,
                Some(()) = OptionFuture::from(due.map(sleep_until)) => {
                    let wanted = wanted.borrow().clone();
                    due = self.reconcile(wanted.as_ref()).await.map(|pause| Instant::now() + pause);
                    false
                }
            };

            if is_changed {
                let soon = Instant::now() + BATCH_DELAY;
                due = Some(due.map_or(soon, |due: Instant| due.min(soon)));
            }
        }
    }

    /// Returns the pause until the next round. `None`: only a change makes one necessary.
    async fn reconcile(&mut self, wanted: Option<&Wanted>) -> Option<Duration> {
        if !(self.services.cache.is_synced()
            && self.slices.cache.is_synced()
            && self.pool.cache.is_synced())
        {
            return None;
        }
        let Controller {
            client,
            node,
            sockets,
            problems,
            ..
        } = self.controller;
        let stored = Stored::new(self.services.cache.objects(), self.slices.cache.objects());
        let is_writer = stored.is_writer(node);
        let observed = Some(Observed {
            is_writer,
            network: Network {
                pool: self.pool.cache.objects().values().next().cloned(),
                shared_addresses: self.controller.shared_addresses.borrow().clone(),
                assignments: stored.assignments(),
            },
        });
        self.observed
            .send_if_modified(|old| std::mem::replace(old, observed) != *old);

        let wanted = wanted?;
        let listening = sockets.open_only(&stored.sockets(wanted));
        let mut changes = stored.slice_changes(node, &listening);
        if is_writer {
            changes.extend(stored.service_changes(wanted));
        }

        let mut failure = None;
        for change in &changes {
            match timeout(WRITE_TIMEOUT, change.send(client, wanted)).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => failure = Some(error.to_string()),
                Err(elapsed) => {
                    failure = Some(elapsed.to_string());
                    break;
                }
            }
        }
        let why = |why| format!("it cannot write a Gateway's Service: {why}");
        problems.set(Duty::Services, failure.map(why));

        if changes.is_empty() && !sockets.has_errors() {
            self.retries.reset();
            return None;
        }
        Some(self.retries.next_between(BATCH_DELAY * 4, RETRY_DELAY_MAX))
    }
}

impl Change {
    async fn send(&self, client: &Client, wanted: &Wanted) -> Result<(), ClientError> {
        let delete = async |path: String| {
            optional(client.send_value(Method::DELETE, &path, None).await).map(drop)
        };
        match self {
            Change::Slice(write) => write.send(client).await,
            Change::DeleteSlice(name) => delete(format!("{SLICES}/{name}")).await,
            Change::Service { gateway, .. } if !is_current(client, gateway, wanted).await? => {
                Ok(())
            }
            Change::Service {
                gateway,
                body: None,
            } => delete(format!("{SERVICES}/{}", service_name(gateway))).await,
            Change::Service {
                gateway,
                body: Some(body),
            } => {
                let path = format!(
                    "{SERVICES}/{}?fieldManager=coracle-gateway&force=true",
                    service_name(gateway)
                );
                let content = Some(("application/apply-patch+yaml", body));
                client
                    .send_value(Method::PATCH, &path, content)
                    .await
                    .map(drop)
            }
        }
    }
}

/// Asks a quorum. A server that was cut off must not undo a newer Gateway's Service, whose address another could take.
async fn is_current(client: &Client, gateway: &Name, wanted: &Wanted) -> Result<bool, ClientError> {
    let Name { namespace, name } = gateway;
    let path = format!("/apis/{GROUP}/v1/namespaces/{namespace}/gateways/{name}");
    let stored = optional(client.send_value(Method::GET, &path, None).await)?;
    let generation = stored.map(|gateway| integer(&gateway, "/metadata/generation"));
    Ok(generation == wanted.generations.get(gateway).copied())
}
