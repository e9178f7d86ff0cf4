//! How far this member may take part, given that its disk may have lost something.

use super::set_aside::{DISCARD, JOIN, Marker, REJOIN, RETIRED};
use crate::NodeId;
use crate::types::LogId;
use coracle_store::disk::{Disk, blocking};
use coracle_store::engine::EngineError;
use parking_lot::Mutex;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::sync::watch;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Limits {
    /// It accepts no entries and gives no votes.
    pub is_mute: bool,
    /// It may have acknowledged entries up to this one. It elects nobody who lacks them, also not itself.
    pub log_floor: Option<LogId>,
    /// It has lost something for certain, and has not caught up since.
    pub is_rejoining: bool,
}

const REJOINING: Limits = Limits {
    is_mute: true,
    log_floor: None,
    is_rejoining: true,
};

#[derive(Debug)]
pub struct Standing {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    limits: watch::Sender<Limits>,
    failure: OnceLock<String>,
    is_retired: AtomicBool,
    /// The last member that called this one while it was mute, mostly the leader. No record may name it.
    caller: Mutex<Option<NodeId>>,
}

impl Standing {
    pub fn new(disk: Arc<dyn Disk>, dir: PathBuf, is_retired: bool) -> Standing {
        Standing {
            disk,
            dir,
            limits: watch::Sender::default(),
            failure: OnceLock::new(),
            is_retired: AtomicBool::new(is_retired),
            caller: Mutex::new(None),
        }
    }

    pub fn limits(&self) -> Limits {
        let mut limits = *self.limits.borrow();
        limits.is_mute |= self.is_retired();
        limits
    }

    pub fn is_retired(&self) -> bool {
        self.is_retired.load(Ordering::SeqCst)
    }

    /// Ends this member's part, also after a restart.
    pub async fn retire(&self) -> Result<(), EngineError> {
        if self.is_retired.swap(true, Ordering::SeqCst) {
            return Ok(());
        }
        self.store(RETIRED, true).await
    }

    /// From now on, an empty store is damage again.
    pub async fn store_joined(&self) -> Result<(), EngineError> {
        if !JOIN.is_set(&*self.disk, &self.dir)? {
            return Ok(());
        }
        self.store(JOIN, false).await
    }

    pub fn changes(&self) -> watch::Receiver<Limits> {
        self.limits.subscribe()
    }

    /// Does nothing during a rejoin, which has stricter limits.
    pub fn set_unless_rejoining(&self, limits: Limits) {
        self.limits
            .send_if_modified(|now| !now.is_rejoining && std::mem::replace(now, limits) != limits);
    }

    /// Does nothing after a failure.
    pub fn set(&self, limits: Limits) {
        self.limits.send_if_modified(|now| {
            self.failure.get().is_none() && std::mem::replace(now, limits) != limits
        });
    }

    /// Returns whether this is news.
    pub fn begin_rejoin(&self) -> bool {
        self.limits.send_if_modified(|now| {
            !now.is_rejoining && std::mem::replace(now, REJOINING) != REJOINING
        })
    }

    /// Makes the next start continue the rejoin, or not.
    pub async fn store_rejoining(&self, is_rejoining: bool) -> Result<(), EngineError> {
        self.store(REJOIN, is_rejoining).await
    }

    async fn store(&self, marker: Marker, is_set: bool) -> Result<(), EngineError> {
        let (disk, dir) = (Arc::clone(&self.disk), self.dir.clone());
        let change = if is_set { Marker::set } else { Marker::clear };
        blocking(&*self.disk, move || Ok(change(marker, &*disk, &dir)?)).await
    }

    /// Ends this member's part, and makes the next start set the store aside and rejoin.
    pub async fn discard_store(&self, cause: &str) {
        self.limits.send_replace(REJOINING);
        for marker in [REJOIN, DISCARD] {
            if let Err(error) = self.store(marker, true).await {
                tracing::error!("cannot mark the store as damaged: {error}");
            }
        }
        self.fail(cause.to_owned());
        self.limits.send_replace(REJOINING);
    }

    pub fn record_caller(&self, member: NodeId) {
        *self.caller.lock() = Some(member);
    }

    pub fn caller(&self) -> Option<NodeId> {
        *self.caller.lock()
    }

    /// Records damage that the next start repairs.
    pub fn fail(&self, cause: String) {
        let _ = self.failure.set(cause);
    }

    pub fn failure(&self) -> Option<String> {
        self.failure.get().cloned()
    }
}
