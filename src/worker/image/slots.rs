//! Limits the layers that are transferred at once. A transfer whose link is away gives its slot to others, and waits.

use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

#[derive(Debug)]
pub struct TransferSlots {
    active: Arc<Semaphore>,
    /// As many again: each keeps its buffers and a thread.
    parked: Arc<Semaphore>,
    waiting: watch::Sender<usize>,
}

#[derive(Debug)]
pub struct Slot {
    slots: Arc<TransferSlots>,
    /// `None` only if the semaphore were closed.
    _permit: Option<OwnedSemaphorePermit>,
    is_parked: bool,
    is_waiting: bool,
}

impl TransferSlots {
    pub fn new(count: usize) -> Arc<TransferSlots> {
        let semaphore = || Arc::new(Semaphore::new(count.max(1)));
        Arc::new(TransferSlots {
            active: semaphore(),
            parked: semaphore(),
            waiting: watch::Sender::new(0),
        })
    }

    pub async fn acquire(self: &Arc<Self>) -> Slot {
        let permit = self.active.clone().acquire_owned().await.ok();
        Slot {
            slots: self.clone(),
            _permit: permit,
            is_parked: false,
            is_waiting: false,
        }
    }

    /// Resolves while a transfer waits for its link.
    pub async fn outage(&self) {
        let _ = self.waiting.subscribe().wait_for(|count| *count > 0).await;
    }
}

impl Slot {
    /// Returns whether the transfer may wait for its link.
    pub fn park(&mut self) -> bool {
        if !self.is_parked {
            let Ok(permit) = self.slots.parked.clone().try_acquire_owned() else {
                return false;
            };
            *self = Slot {
                slots: self.slots.clone(),
                _permit: Some(permit),
                is_parked: true,
                is_waiting: false,
            };
        }
        if !std::mem::replace(&mut self.is_waiting, true) {
            self.slots.waiting.send_modify(|count| *count += 1);
        }
        true
    }

    /// Data arrives again.
    pub fn resume(&mut self) {
        if std::mem::take(&mut self.is_waiting) {
            self.slots.waiting.send_modify(|count| *count -= 1);
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.resume();
    }
}
