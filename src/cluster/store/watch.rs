//! Watches: each is a cursor into the shared history, without a copy of its own.

use super::history::History;
use super::subscriptions::{FieldValue, Subscription};
use super::{Change, Revision, StoreError, StoreState};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::watch;

/// A running watch. It ends with `Compacted` when the history drops a change of its objects that it has not seen.
#[derive(Debug)]
pub struct Watch {
    shared: Arc<StoreState>,
    subscription: Arc<Subscription>,
    changes: watch::Receiver<()>,
    prefix: String,
    /// Sequence number of the next change to check. It changes under the history's lock.
    cursor: Arc<AtomicU64>,
    progress: Revision,
}

impl Watch {
    pub(super) fn start(
        shared: &Arc<StoreState>,
        prefix: &str,
        field: Option<FieldValue<'_>>,
        from: Revision,
    ) -> Result<Watch, StoreError> {
        let mut window = shared.window();
        let (cursor, subscription) = (window.seek(from)?, window.subscribe(prefix, field));
        Ok(Watch {
            shared: Arc::clone(shared),
            changes: subscription.receiver(),
            cursor: subscription.add_cursor(cursor),
            subscription,
            prefix: prefix.to_owned(),
            progress: from,
        })
    }

    /// Waits for the next change. `Ok(None)`: the store is shutting down.
    pub async fn next(&mut self) -> Result<Option<Change>, StoreError> {
        loop {
            // Mark as seen before checking, so that a change between checking and waiting still wakes.
            self.changes.mark_unchanged();
            let closed = self.shared.is_closed.load(Ordering::SeqCst);
            if let Some(change) = self.poll()? {
                return Ok(Some(change));
            }
            if closed || self.changes.changed().await.is_err() {
                return Ok(None);
            }
        }
    }

    /// The revision up to which everything was delivered, for bookmarks. Changes of other resources count once the
    /// watch is polled.
    pub fn progress(&self) -> Revision {
        self.progress
    }

    /// Whether the watch has certainly seen all changes of its objects. Rows can be read just before their change is
    /// published, so such changes count too.
    pub fn is_unchanged(&self) -> bool {
        let window = self.shared.window();
        window.skip_others(&self.subscription, self.cursor()) == Some(window.end())
    }

    /// The next change if there is one; never waits.
    pub fn poll(&mut self) -> Result<Option<Change>, StoreError> {
        let mut window = self.shared.window();
        // Releases what only this watch has kept.
        window.trim();
        let Some(mut cursor) = window.skip_others(&self.subscription, self.cursor()) else {
            return Err(self.compacted(&window));
        };
        self.cursor.store(cursor, Ordering::Relaxed);
        let mut changes = window.since(cursor).peekable();
        while let Some(change) = changes.next() {
            cursor += 1;
            self.cursor.store(cursor, Ordering::Relaxed);
            if change.key.0.starts_with(&self.prefix) {
                let rest = changes.peek().map(|next| next.revision);
                // A transaction may have several changes; its revision is complete after the last one.
                let complete = match rest {
                    Some(next) if next == change.revision => {
                        Revision(change.revision.0.saturating_sub(1))
                    }
                    _ => change.revision,
                };
                self.progress = self.progress.max(complete);
                return Ok(Some(change.clone()));
            }
        }
        self.progress = self.progress.max(window.revision());
        Ok(None)
    }

    fn cursor(&self) -> u64 {
        self.cursor.load(Ordering::Relaxed)
    }

    fn compacted(&self, window: &History) -> StoreError {
        StoreError::Compacted {
            asked: self.progress,
            oldest: window.floor(),
        }
    }
}
