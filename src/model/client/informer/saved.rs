//! Lets informers begin with the objects that they had in the previous process, before any server answers.
//!
//! An informer records each change before its reader gets it, so a saved list is never older than what was acted on.

use super::{Event, Scope};
use crate::Client;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// Keeps lists of objects for the next process.
pub trait ListSaver: Send + Sync {
    /// Readers of the same objects use the same key, and share one list.
    fn open(&self, key: String) -> Box<dyn SavedList>;

    /// Whether the previous process's list is on offer.
    fn has_inherited(&self, key: &str) -> bool;

    /// Cancelled once the server is at least as new as the inherited lists. Until then a read could go back in time.
    fn caught_up(&self) -> &CancellationToken;
}

/// A reader's handle to a list. The list is dropped with its last handle, because nobody would update it.
pub trait SavedList: Send + Sync {
    /// The JSON of the previous process's objects, at most once.
    fn take_inherited(&mut self) -> Option<Vec<Vec<u8>>>;

    /// Whether [`SavedList::record`] still keeps anything.
    fn is_saving(&self) -> bool;

    /// `version` is the resourceVersion after the event, or empty. A list that cannot be updated is dropped.
    fn record(&mut self, version: &str, event: Event<Vec<u8>>);
}

impl Client {
    /// Makes its informers save their objects, or ends that.
    #[must_use]
    pub fn with_saver(self, saver: Option<Arc<dyn ListSaver>>) -> Client {
        Client { saver, ..self }
    }

    /// For a reader that is no informer. It must wait for [`Client::catch_up`] before it asks the server.
    pub fn saved_list(&self, key: String) -> Option<Box<dyn SavedList>> {
        Some(self.saver.as_ref()?.open(key))
    }

    /// Whether an informer for all objects of the collection would begin without a server.
    pub fn has_inherited(&self, collection: &str) -> bool {
        let key = self.list_key(collection, &Scope::default());
        let saver = self.saver.as_ref();
        saver.is_some_and(|saver| saver.has_inherited(&key))
    }

    /// Waits until the server is at least as new as the inherited lists.
    pub async fn catch_up(&self) {
        if let Some(saver) = &self.saver {
            saver.caught_up().cancelled().await;
        }
    }

    pub fn has_caught_up(&self) -> bool {
        let saver = self.saver.as_ref();
        saver.is_none_or(|saver| saver.caught_up().is_cancelled())
    }

    /// The next release finds the list by this key too.
    pub(super) fn list_key(&self, collection: &str, scope: &Scope) -> String {
        let labels = scope.label_selector.as_deref().unwrap_or_default();
        let fields = scope.field_selector.as_deref().unwrap_or_default();
        format!("{collection}?{labels}&{fields}&{}", self.accept)
    }
}
