//! Watches the kinds of Gateway API for as long as the cluster has their definitions.

use crate::gateways::KINDS;
use coracle_client::Client;
use coracle_client::informer::{Event, Scope, informer_at};
use coracle_ingress_rules::gateway::GROUP;
use coracle_object::json_fields::text;
use futures::StreamExt;
use futures::stream::BoxStream;
use serde::de::IgnoredAny;
use serde_json::Value;
use std::collections::BTreeMap;
use std::task::Poll;

/// By the name of the definition.
#[derive(Default)]
pub struct GatewayWatches(BTreeMap<String, BoxStream<'static, Event<IgnoredAny>>>);

impl GatewayWatches {
    pub fn follow(&mut self, client: &Client, definitions: Event<Value>) {
        let name = |definition: &Value| text(definition, "/metadata/name").to_owned();
        let (gone, existing) = definitions.split(self.0.keys(), name);
        self.0.retain(|name, _| !gone.contains(name));

        for kind in KINDS {
            let definition = format!("{}.{GROUP}", kind.plural());
            if existing.iter().any(|one| name(one) == definition) {
                let watch = || informer_at(client, kind.collection(), Scope::default());
                self.0.entry(definition).or_insert_with(watch);
            }
        }
    }

    /// Without a watch it never returns.
    pub async fn changed(&mut self) {
        std::future::poll_fn(|context| {
            let mut watches = self.0.values_mut();
            if watches.any(|watch| watch.poll_next_unpin(context).is_ready()) {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
    }
}
