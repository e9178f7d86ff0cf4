//! The health of this node's storage: a fault that lasts, and recent damage and repairs.
//!
//! Any part may report here. The node's conditions, `/readyz`, the watchdogs and `coracle status` read it.

use crate::registry::REGISTRY;
use serde::{Deserialize, Serialize};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// How long a repair is shown: until somebody who looks once a day has seen it.
const REPAIR_SHOWN: Duration = Duration::from_hours(25);
/// A dying card may damage any number of files.
const NOTICES_MAX: usize = 16;

/// Why the node is out of service. The names are the reasons of its conditions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reason {
    DiskReadOnly,
    DiskFull,
    DiskOutOfInodes,
    DiskStalled,
    /// The store or the replica works again only in a new process.
    StoreFailed,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fault {
    pub reason: Reason,
    pub message: String,
}

/// Something that has happened to this node's data or identity.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Notice {
    pub message: String,
    /// What a person must do; `None`: the node has repaired it.
    pub remedy: Option<String>,
}

/// A node's report for `coracle status`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    pub fault: Option<Fault>,
    pub notices: Vec<Notice>,
}

pub fn fault() -> Option<Fault> {
    REGISTRY.fault.borrow().clone()
}

pub fn fault_changes() -> watch::Receiver<Option<Fault>> {
    REGISTRY.fault.subscribe()
}

/// Logs changes.
pub fn set_fault(fault: Option<Fault>) {
    REGISTRY.fault.send_if_modified(|current| {
        if *current == fault {
            return false;
        }
        if let Some(Fault { message, .. }) = &fault {
            tracing::error!("this node is out of service: {message}");
        } else {
            tracing::info!("the disk works again");
        }
        *current = fault;
        true
    });
}

/// Logs and shows damage that needs nobody.
pub fn report_repair(message: String) {
    let remedy = None;
    add(Notice { message, remedy }, REPAIR_SHOWN);
}

/// Logs and shows a problem that needs a person. Report it again within `shown` while it lasts.
pub fn report_problem(message: String, remedy: &str, shown: Duration) {
    let remedy = Some(remedy.to_owned());
    add(Notice { message, remedy }, shown);
}

fn add(notice: Notice, shown: Duration) {
    let now = Instant::now();
    let mut notices = REGISTRY.notices.lock();
    notices.retain(|(_, until)| *until > now);
    let is_repeated = notices
        .extract_if(.., |(known, _)| *known == notice)
        .count()
        > 0;
    match &notice.remedy {
        None => tracing::warn!("{}", notice.message),
        Some(remedy) if !is_repeated => tracing::error!("{}; {remedy}", notice.message),
        Some(_) => {}
    }
    if notices.len() >= NOTICES_MAX {
        let repair = notices.iter().position(|(old, _)| old.remedy.is_none());
        notices.remove(repair.unwrap_or(0));
    }
    notices.push((notice, now + shown));
}

pub fn report() -> Report {
    let (notices, now) = (REGISTRY.notices.lock(), Instant::now());
    let shown = notices.iter().filter(|(_, until)| *until > now);
    Report {
        fault: fault(),
        notices: shown.map(|(notice, _)| notice.clone()).collect(),
    }
}
