//! Runs a hub's parts on one server, and keeps its cache of Sites.

use super::Hub;
use crate::options::HubSettings;
use crate::{OnDrop, definition, problems, update};
use coracle_client::informer::{Event, Scope, informer};
use coracle_hub_api::hub_keys::HubKeys;
use coracle_hub_api::{Site, Sites};
use futures::StreamExt;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const RETRY_PAUSE: Duration = Duration::from_secs(1);
const QUORUM_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Longer than an election. A server that is cut off may miss a revocation for about this long.
const QUORUM_GRACE: Duration = Duration::from_secs(10);

impl Hub {
    /// Never returns; dropping the future ends all links of this server.
    pub async fn run(&self, settings: &HubSettings, keys: &HubKeys) {
        *self.0.settings.lock() = Some(settings.clone());
        let _running = OnDrop(|| self.deactivate());

        // The cache must not begin with objects from before a revocation.
        while !self.0.servers.has_quorum().await {
            sleep(RETRY_PAUSE).await;
        }
        while let Err(error) = definition::install(&self.0.client).await {
            if !error.is_conflict() {
                problems::show_start_error(Some(format!("cannot define the kind Site: {error}")));
            }
            sleep(RETRY_PAUSE).await;
        }
        update(&self.0.has_quorum, true);

        let serving = async {
            drop(self.active().wait_for(|is_active| *is_active).await);
            tokio::join!(
                self.keep_listening(settings, keys),
                self.follow_quorum(),
                self.follow_servers(),
                self.keep_conditions(Duration::from_secs(settings.silent_after_seconds), keys),
            );
        };
        tokio::join!(self.follow_sites(), serving);
    }

    fn deactivate(&self) {
        update(&self.0.coordinates, false);
        update(&self.0.active, false);
        update(&self.0.has_quorum, false);
        self.0.sites.send_replace(Sites::new());
        *self.0.settings.lock() = None;
        *self.0.address.lock() = None;

        problems::show_start_error(None);
        problems::show_restored(false);
        problems::show_outdated_key(None);
        problems::show_full_token(None);
    }

    async fn keep_listening(&self, settings: &HubSettings, keys: &HubKeys) {
        loop {
            if let Err(error) = self.listen(settings.listen, keys).await {
                problems::show_start_error(Some(format!(
                    "cannot listen on {}: {error}",
                    settings.listen
                )));
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn follow_quorum(&self) {
        let mut failing_since: Option<Instant> = None;
        loop {
            sleep(QUORUM_CHECK_INTERVAL).await;
            let asked_at = Instant::now();
            if self.0.servers.has_quorum().await {
                // Only at the second success has the cache caught up.
                if failing_since.take().is_none() {
                    update(&self.0.has_quorum, true);
                }
            } else if failing_since.get_or_insert(asked_at).elapsed() >= QUORUM_GRACE {
                update(&self.0.has_quorum, false);
            }
        }
    }

    async fn follow_sites(&self) {
        let mut events = informer::<Site>(&self.0.client, Scope::default());
        while let Some(event) = events.next().await {
            let mut affected = Vec::new();
            self.0
                .sites
                .send_modify(|sites| affected = apply(sites, event));

            for site in affected {
                self.0.links.lock().wake(site.uid());
            }
            update(&self.0.active, true);
        }
    }
}

/// Applies a watch event, and returns the Sites whose links have to be checked.
fn apply(sites: &mut Sites, event: Event<Site>) -> Vec<Arc<Site>> {
    let (removed, updated) = event.split(sites.keys(), |site| site.name().to_owned());
    let mut affected: Vec<Arc<Site>> = removed
        .iter()
        .filter_map(|name| sites.remove(name))
        .collect();

    let mut keys = BTreeSet::new();
    for site in updated.into_iter().map(Arc::new) {
        let old = sites.insert(site.name().to_owned(), site.clone());
        if old.as_ref().is_none_or(|old| old.spec != site.spec) {
            keys.insert(site.spec.key.clone());
        }
        affected.extend(old);
    }

    // A revocation also holds for other Sites with the same key.
    if !keys.is_empty() {
        affected.extend(
            sites
                .values()
                .filter(|site| keys.contains(&site.spec.key))
                .cloned(),
        );
    }
    affected
}
