//! Limits how often a Service's endpoints are written. Every node receives each write of a slice, so the servers would fall
//! behind when many pods change. The older Endpoints object gets the pause of one slice.

use super::service_pods;
use super::slices::ENDPOINTS_MAX;
use crate::action::Plan;
use crate::cluster_state::{ClusterState, Key};
use std::time::Duration;

/// Delay for changes, so that pods that change together are written together.
const DEBOUNCE_MIN: Duration = Duration::from_millis(50);
/// Larger clusters wait longer: a second with 200 nodes.
const DEBOUNCE_PER_NODE: Duration = Duration::from_millis(5);

/// For each endpoint that a node receives. That is about 250 bytes, so a Service gets 1 MB/s: a tenth of a small board's link.
const PAUSE_PER_ENDPOINT: Duration = Duration::from_micros(250);
/// A third of the time that pods have by default between their deletion and their end.
const PAUSE_MAX: Duration = Duration::from_secs(10);

pub fn pod_debounce(state: &ClusterState) -> Duration {
    DEBOUNCE_MIN.max(DEBOUNCE_PER_NODE * state.nodes.count() as u32)
}

/// The pause after a Service's endpoints were written. Small Services have none beyond the debounce.
pub fn pause_after(state: &ClusterState, key: &Key, plan: &Plan) -> Duration {
    let Some(service) = state.services.get(key) else {
        return Duration::ZERO;
    };
    let families = service_pods::families(service).into_iter();
    let endpoints = families.flat_map(|family| service_pods::pods(state, service, family, true));
    let written = endpoints.take(plan.actions.len() * ENDPOINTS_MAX).count();
    let pause = PAUSE_PER_ENDPOINT * written as u32 * state.nodes.count() as u32;
    if pause > pod_debounce(state) {
        pause.min(PAUSE_MAX)
    } else {
        Duration::ZERO
    }
}
