//! The controller for Gateway API: follows its objects, publishes the table of their routes, and writes their Services and
//! their status. `coracle_ingress_rules::gateway` decides all of these.
//!
//! Invariants: until the cluster has the definitions, only one watch runs. A table is made only from a complete view, so
//! an object that cannot be listed never counts as absent.

mod definitions;
mod objects;
mod problems;
mod services;
mod sockets;
mod statuses;

pub use problems::Problems;
pub use services::is_own_service;
pub use sockets::{Sockets, serve};

use crate::routes::GatewayTable;
use coracle_client::Client;
use coracle_ingress_rules::gateway::{Cluster, Resolution, resolve};
use objects::Objects;
use services::{Observed, Reconciler, Wanted};
use statuses::Statuses;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// Changes within this time are applied together.
const BATCH_DELAY: Duration = Duration::from_millis(50);

pub struct Controller {
    /// Reads any object, and writes Services, their slices and the status.
    pub client: Client,
    pub node: String,
    /// `None` until the first table is known.
    pub table: watch::Sender<Option<Arc<GatewayTable>>>,
    /// Those of the ingress.
    pub shared_addresses: watch::Receiver<Vec<IpAddr>>,
    pub sockets: Arc<Sockets>,
    pub problems: Arc<Problems>,
}

impl Controller {
    /// Never ends.
    pub async fn run(&self) {
        let serve_nothing = || drop(self.table.send_replace(Some(Arc::default())));
        definitions::wait(&self.client, serve_nothing).await;

        // Boxed, so that a cluster without the definitions needs no memory for it.
        Box::pin(async {
            let (wanted, wanted_changes) = watch::channel(None);
            let (observed, observed_changes) = watch::channel(None);
            let statuses = Statuses::default();
            tokio::join!(
                Reconciler::new(self, observed).run(wanted_changes),
                statuses.write(&self.client, observed_changes.clone(), &self.problems),
                self.follow(&statuses, wanted, observed_changes),
            );
        })
        .await;
    }

    async fn follow(
        &self,
        statuses: &Statuses,
        wanted: watch::Sender<Option<Wanted>>,
        mut observed: watch::Receiver<Option<Observed>>,
    ) {
        let mut objects = Objects::new(&self.client);
        let mut due = None;
        loop {
            let is_changed = tokio::select! {
                is_changed = objects.apply_next(statuses) => is_changed,
                Ok(()) = observed.changed() => true,
                Some(()) = futures::future::OptionFuture::from(due.map(sleep_until)) => {
                    due = None;
                    let network = observed.borrow().as_ref().map(|own| own.network.clone());
                    let snapshot = network.ok_or("Services").and_then(|network| objects.snapshot(network));
                    self.problems.wait_for(snapshot.as_ref().err().copied());
                    if let Ok(cluster) = snapshot {
                        self.publish(cluster, &mut objects, statuses, &wanted).await;
                    }
                    false
                }
            };

            if is_changed {
                due.get_or_insert_with(|| Instant::now() + BATCH_DELAY);
            }
        }
    }

    async fn publish(
        &self,
        cluster: Cluster,
        objects: &mut Objects,
        statuses: &Statuses,
        wanted: &watch::Sender<Option<Wanted>>,
    ) {
        let resolving = coracle_containment::spawn_blocking(move || {
            let mut resolution = resolve(&cluster);
            let table = GatewayTable::new(
                std::mem::take(&mut resolution.listeners),
                std::mem::take(&mut resolution.reservations),
            );
            (resolution, table)
        });
        let Ok((
            Resolution {
                services,
                statuses: all,
                sources,
                ..
            },
            table,
        )) = resolving.await
        else {
            return self.problems.wait_for(Some("routes"));
        };

        // Their arrival starts the next round.
        if !objects.watch_sources(&sources) {
            return self.problems.wait_for(Some("Secrets and ConfigMaps"));
        }
        wanted.send_replace(Some(Wanted {
            services,
            ports: table.ports().cloned().collect(),
            generations: objects.gateway_generations(),
            owner: objects.gateway_definition(),
        }));
        self.table.send_replace(Some(Arc::new(table)));
        self.problems.set_unreadable(objects.unreadable());
        statuses.want(all);
    }
}
