//! Watches single Secrets that Ingresses refer to, and no others.

use crate::untyped::Untyped;
use coracle_client::Client;
use coracle_client::informer::{Event, Scope, informer_with_unreadable};
use futures::StreamExt;
use futures::stream::{AbortHandle, BoxStream, SelectAll, abortable};
use k8s_openapi::api::core::v1::Secret;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// Names a Secret, and knows how to read it.
pub trait SecretReference: Clone + Ord + Send + 'static {
    type Content: Send + 'static;

    fn namespace(&self) -> &str;
    fn name(&self) -> &str;
    /// `None`: the Secret is unusable.
    fn parse(&self, secret: Value) -> Option<Self::Content>;
}

struct Update<R: SecretReference> {
    secret: R,
    content: Option<R::Content>,
}

struct Watch {
    handle: AbortHandle,
    is_synced: bool,
}

pub struct NamedSecrets<R: SecretReference> {
    watches: BTreeMap<R, Watch>,
    updates: SelectAll<BoxStream<'static, Update<R>>>,
    pub contents: BTreeMap<R, R::Content>,
}

impl<R: SecretReference> NamedSecrets<R> {
    pub fn new() -> Self {
        NamedSecrets {
            watches: BTreeMap::new(),
            updates: SelectAll::new(),
            contents: BTreeMap::new(),
        }
    }

    pub fn watch_only(&mut self, client: &Client, secrets: &BTreeSet<&R>) {
        self.contents.retain(|secret, _| secrets.contains(secret));
        self.watches.retain(|secret, watch| {
            if !secrets.contains(secret) {
                watch.handle.abort();
            }
            !watch.handle.is_aborted()
        });

        for &secret in secrets {
            self.watches.entry(secret.clone()).or_insert_with(|| {
                let (updates, handle) = abortable(watch(client, secret.clone()));
                self.updates.push(updates.boxed());
                Watch {
                    handle,
                    is_synced: false,
                }
            });
        }
    }

    pub fn is_synced(&self) -> bool {
        self.watches.values().all(|watch| watch.is_synced)
    }

    /// Waits for one change. Returns `None` at once if nothing is watched. Safe to cancel.
    pub async fn changed(&mut self) -> Option<()> {
        let Update { secret, content } = self.updates.next().await?;
        if let Some(watch) = self.watches.get_mut(&secret) {
            watch.is_synced = true;
        }
        match content {
            Some(content) => self.contents.insert(secret, content),
            None => self.contents.remove(&secret),
        };
        Some(())
    }
}

fn watch<R: SecretReference>(client: &Client, secret: R) -> BoxStream<'static, Update<R>> {
    let scope = Scope::named_in(secret.namespace(), secret.name());
    let updates = informer_with_unreadable::<Untyped<Secret>>(client, scope).map(move |event| {
        let object = match event {
            Event::Restarted(mut list) => list.pop().and_then(Result::ok),
            Event::Applied(object) => object.ok(),
            Event::Deleted(_) => None,
        };
        Update {
            content: object.and_then(|object| secret.parse(object.json)),
            secret: secret.clone(),
        }
    });
    updates.boxed()
}
