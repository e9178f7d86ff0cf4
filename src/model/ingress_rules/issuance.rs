//! What the leader reports about the certificates that it issues, for `coracle tls` and `coracle status`.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The ConfigMap in `kube-system` with the report. It exists while an authority is configured.
pub const REPORT_NAME: &str = "coracle-tls-status";
pub const REPORT_KEY: &str = "report";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Report {
    /// By `NAMESPACE/NAME`.
    pub secrets: BTreeMap<String, Entry>,
    /// How far the cluster's clock is ahead of the ACME authority's.
    pub clock_skew_hours: i64,
}

/// A Secret that an Ingress names. Times are Unix seconds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Entry {
    pub state: State,
    /// When it got this state.
    pub since: i64,
    pub hosts: Vec<String>,
    /// `acme`, `local`, or empty.
    pub issuer: String,
    /// The Secret in `kube-system` with its order and history.
    pub record: String,
    pub expires: Option<i64>,
    pub next_attempt: Option<i64>,
    pub reason: String,
    pub advice: String,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum State {
    Ready,
    Ordering,
    Failed,
    /// Somebody else keeps the Secret.
    Foreign,
    /// It comes from cert-manager, which is not installed.
    Orphaned,
    /// A state of a later version.
    #[default]
    #[serde(other)]
    Unknown,
}
