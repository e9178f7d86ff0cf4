//! Recurring work that must succeed in time. A duty that is overdue is a problem, also if its loop hangs or has ended.

pub(crate) mod ledger;
#[cfg(test)]
mod tests;

use crate::HostCode;
use crate::registry::REGISTRY;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::{Duration, Instant};

/// Describes a duty. Its code and subject identify it, and the first call of a method registers it.
#[derive(Debug, Clone)]
pub struct Duty {
    pub code: HostCode,
    /// Empty if the code has only one duty.
    pub subject: Cow<'static, str>,
    /// Continues "node NAME cannot …".
    pub task: Cow<'static, str>,
    pub remedy: &'static str,
    pub is_urgent: bool,
    /// How late it may be while no error is known.
    pub timeout: Duration,
    /// How late it may be after a failure.
    pub retry_time: Duration,
}

impl Duty {
    /// The next run begins after `delay`. Only a success puts off a time that was set earlier.
    pub fn due_in(&self, delay: Duration) {
        REGISTRY.duties.lock().due_in(self, delay, Instant::now());
    }

    /// A run begins now.
    pub fn begin(&self) {
        self.due_in(Duration::ZERO);
    }

    /// Nothing is due until the next call of another method.
    pub fn succeeded(&self) {
        REGISTRY.duties.lock().succeeded(self, Instant::now());
    }

    pub fn failed(&self, error: &dyn Display) {
        let error = format!("{error:#}");
        REGISTRY.duties.lock().failed(self, &error, Instant::now());
    }

    pub fn record<T, E: Display>(&self, result: &Result<T, E>) {
        match result {
            Ok(_) => self.succeeded(),
            Err(error) => self.failed(error),
        }
    }

    /// The node no longer has this duty.
    pub fn retire(&self) {
        REGISTRY.duties.lock().retire(self);
    }
}

/// A duty in `coracle status -o json`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DutyStatus {
    pub code: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub subject: String,
    pub task: String,
    /// `None`: it has not succeeded since the node started.
    pub seconds_since_success: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    pub overdue: bool,
}

/// How late a duty is. The next process goes on from there, so that restarts do not hide it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Delay {
    pub seconds: u64,
    pub error: Option<String>,
}

/// By the key of the duty's problem.
pub type Delays = BTreeMap<String, Delay>;

pub fn list() -> Vec<DutyStatus> {
    REGISTRY.duties.lock().list(Instant::now())
}

/// Empty while all duties are on time. It changes ever more rarely while one is late, so it can be kept on disk.
pub fn delays() -> Delays {
    REGISTRY.duties.lock().delays(Instant::now())
}

/// Takes over the [`delays`] of the previous process. Call it before any duty is registered.
pub fn inherit(delays: Delays) {
    REGISTRY.duties.lock().inherited = delays;
}
