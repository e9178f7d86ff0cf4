//! How far the log's files have come. openraft's metrics also count writes that are still queued.

use coracle_store::engine::EngineError;
use tokio::sync::watch;

#[derive(Debug, Default)]
pub struct Durable {
    /// The index after the newest flushed entry.
    pub end: u64,
    /// The last purged entry.
    pub purged: Option<u64>,
    /// Why the log takes no more writes.
    pub failure: Option<EngineError>,
}

/// Watches the log's files without keeping them open.
#[derive(Debug, Clone)]
pub struct DurableWatch(pub(super) watch::Receiver<Durable>);

impl DurableWatch {
    pub fn purged(&self) -> Option<u64> {
        self.0.borrow().purged
    }

    pub fn failure(&self) -> Option<EngineError> {
        self.0.borrow().failure.clone()
    }

    /// Returns an error if the log fails or closes first.
    pub async fn wait_for(&self, condition: impl Fn(&Durable) -> bool) -> Result<(), EngineError> {
        let mut changes = self.0.clone();
        let durable = changes
            .wait_for(|durable| durable.failure.is_some() || condition(durable))
            .await;
        durable
            .map_err(|_| closed())?
            .failure
            .clone()
            .map_or(Ok(()), Err)
    }
}

pub(super) fn closed() -> EngineError {
    EngineError("the log is closed".to_owned())
}
