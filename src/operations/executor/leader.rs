//! Gives each open record a driver. Without one, the leader only watches for records.

use crate::record::{self, Record};
use crate::{Clients, driver};
use coracle_client::informer::{Event, informer};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use k8s_openapi::api::core::v1::Secret;
use std::collections::BTreeMap;
use tokio::sync::{Mutex, watch};

/// The operations that have not ended, each with the reason of its cancellation.
pub type Open = BTreeMap<String, Option<String>>;

/// Carries out each operation until this is dropped.
pub async fn run(clients: Clients) {
    let mut events = informer::<Secret>(&clients.own, record::scope());
    let open = watch::Sender::new(Open::new());
    let beginning = Mutex::new(());
    let mut drivers = FuturesUnordered::new();

    loop {
        let event = tokio::select! {
            Some(event) = events.next() => event,
            Some(()) = drivers.next() => continue,
            else => return,
        };

        let mut new_ids = Vec::new();
        open.send_modify(|open| new_ids = apply(open, event));
        for id in new_ids {
            drivers.push(Box::pin(driver::drive(
                &clients,
                id,
                open.subscribe(),
                &beginning,
            )));
        }
    }
}

/// Returns the IDs that need a driver.
fn apply(open: &mut Open, event: Event<Secret>) -> Vec<String> {
    let before = open.clone();
    let secrets = match event {
        Event::Restarted(all) => {
            open.clear();
            all
        }
        Event::Applied(secret) => vec![secret],
        Event::Deleted(secret) => {
            open.remove(record::id_of(&secret).unwrap_or_default());
            Vec::new()
        }
    };

    for secret in &secrets {
        let Some(id) = record::id_of(secret) else {
            continue;
        };
        // `status` reports a damaged record.
        match Record::parse(id, secret) {
            Ok(record) if !record.has_ended() => open.insert(record.id, record.cancellation),
            _ => open.remove(id),
        };
    }
    let new_ids = open.keys().filter(|id| !before.contains_key(*id));
    new_ids.cloned().collect()
}
