//! Watches single Secrets or ConfigMaps that routes refer to, and no others.

use crate::untyped::Untyped;
use coracle_client::Client;
use coracle_client::informer::{Event, Scope, informer_with_unreadable};
use futures::StreamExt;
use futures::stream::{AbortHandle, BoxStream, SelectAll, abortable};
use k8s_openapi::Resource;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// Names an object, and knows how to read it.
pub trait ObjectReference: Clone + Ord + Send + 'static {
    type Kind: Resource + Send + 'static;
    type Content: Send + 'static;

    fn scope(&self) -> Scope;
    /// `None`: the object is unusable.
    fn parse(&self, object: Value) -> Option<Self::Content>;
}

struct Update<R: ObjectReference> {
    reference: R,
    content: Option<R::Content>,
}

struct Watch {
    handle: AbortHandle,
    is_synced: bool,
}

pub struct NamedObjects<R: ObjectReference> {
    watches: BTreeMap<R, Watch>,
    updates: SelectAll<BoxStream<'static, Update<R>>>,
    pub contents: BTreeMap<R, R::Content>,
}

impl<R: ObjectReference> NamedObjects<R> {
    pub fn new() -> Self {
        NamedObjects {
            watches: BTreeMap::new(),
            updates: SelectAll::new(),
            contents: BTreeMap::new(),
        }
    }

    pub fn watch_only(&mut self, client: &Client, references: &BTreeSet<&R>) {
        self.contents
            .retain(|reference, _| references.contains(reference));
        self.watches.retain(|reference, watch| {
            if !references.contains(reference) {
                watch.handle.abort();
            }
            !watch.handle.is_aborted()
        });

        for &reference in references {
            self.watches.entry(reference.clone()).or_insert_with(|| {
                let (updates, handle) = abortable(watch(client, reference.clone()));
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
        let Update { reference, content } = self.updates.next().await?;
        if let Some(watch) = self.watches.get_mut(&reference) {
            watch.is_synced = true;
        }
        match content {
            Some(content) => self.contents.insert(reference, content),
            None => self.contents.remove(&reference),
        };
        Some(())
    }
}

fn watch<R: ObjectReference>(client: &Client, reference: R) -> BoxStream<'static, Update<R>> {
    let scope = reference.scope();
    let updates = informer_with_unreadable::<Untyped<R::Kind>>(client, scope).map(move |event| {
        let object = match event {
            Event::Restarted(mut list) => list.pop().and_then(Result::ok),
            Event::Applied(object) => object.ok(),
            Event::Deleted(_) => None,
        };
        Update {
            content: object.and_then(|object| reference.parse(object.json)),
            reference: reference.clone(),
        }
    });
    updates.boxed()
}
