//! Holds all that this process knows about its node's health. The crate has no other state.

use crate::duties::ledger::Ledger;
use crate::host_problems::Report;
use crate::path_checks::Check;
use crate::storage::{Fault, Notice};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{LazyLock, Weak};
use std::time::Instant;
use tokio::sync::watch;

pub static REGISTRY: LazyLock<Registry> = LazyLock::new(Registry::default);

/// Each field has its own lock: reporters log while they hold one, and a log on a stalled disk must not block the rest.
#[derive(Default)]
pub struct Registry {
    pub problems: Mutex<Report>,
    /// The problems that end by themselves, and when.
    pub expiries: Mutex<BTreeMap<String, Instant>>,
    pub duties: Mutex<Ledger>,
    pub checks: Mutex<Vec<Weak<dyn Check>>>,
    pub fault: watch::Sender<Option<Fault>>,
    /// Each with the end of its display.
    pub notices: Mutex<Vec<(Notice, Instant)>>,
}
