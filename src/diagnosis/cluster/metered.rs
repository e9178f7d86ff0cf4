//! Keeps the reports of metered nodes for routine checks. Asking such a node once a minute would cost more than all its other traffic.
//!
//! Its urgent problems are still seen at once: they become conditions of its Node, and a report counts only for one version of that.

use coracle_object::json_fields::{boolean, text};
use parking_lot::Mutex;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

const AGE_MAX: Duration = Duration::from_hours(1);

#[derive(Default)]
pub struct MeteredReports {
    /// By the node's name, with the version of its Node.
    reports: Mutex<BTreeMap<String, (String, Instant, Value)>>,
    /// Listing them asks every node.
    certificates: Mutex<Option<(Instant, Value)>>,
}

fn name(node: &Value) -> &str {
    text(node, "/metadata/name")
}

fn version(node: &Value) -> &str {
    text(node, "/metadata/resourceVersion")
}

impl MeteredReports {
    /// Drops what a check of these nodes must ask for again.
    pub(super) fn expire(&self, nodes: &[Value], is_routine: bool) {
        let mut reports = self.reports.lock();
        reports.retain(|known, (known_version, time, _)| {
            let is_same = |node| name(node) == known && version(node) == known_version;
            is_routine && time.elapsed() < AGE_MAX && nodes.iter().any(is_same)
        });
        self.certificates
            .lock()
            .take_if(|(time, _)| reports.is_empty() || time.elapsed() >= AGE_MAX);
    }

    pub(super) fn report(&self, node: &Value) -> Option<Value> {
        Some(self.reports.lock().get(name(node))?.2.clone())
    }

    pub(super) fn keep_report(&self, node: &Value, report: &Value) {
        if boolean(report, "/metered") {
            self.reports
                .lock()
                .entry(name(node).to_owned())
                .or_insert_with(|| (version(node).to_owned(), Instant::now(), report.clone()));
        }
    }

    /// For a node with a problem, whose end must be seen.
    pub(super) fn forget(&self, node: &str) {
        self.reports.lock().remove(node);
    }

    pub(super) fn certificates(&self) -> Option<Value> {
        Some(self.certificates.lock().as_ref()?.1.clone())
    }

    pub(super) fn keep_certificates(&self, list: &Value) {
        if !self.reports.lock().is_empty() {
            self.certificates
                .lock()
                .get_or_insert_with(|| (Instant::now(), list.clone()));
        }
    }
}
