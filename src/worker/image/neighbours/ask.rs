//! Asks the other nodes for a layer.

use super::choose::LayerReport;
use super::{Answer, Neighbours, Question};
use crate::neighbours::messages::LayerState;
use coracle_oci::digest::Digest;
use futures::stream::{FuturesUnordered, StreamExt};
use std::time::Duration;
use tokio::time::Instant;

/// Time for an answer. Nodes that need longer are too far away to be of use.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// Time for further answers once a node has the layer.
const FURTHER_ANSWERS_TIMEOUT: Duration = Duration::from_millis(30);

/// Round trips that count as equally near: those inside a site.
const NEAR: Duration = Duration::from_millis(16);

/// Asks all nodes how far they have the layer. `fetches`: this node would fetch it from a registry.
pub async fn layer_reports(
    neighbours: &dyn Neighbours,
    diff_id: &Digest,
    fetches: bool,
) -> Vec<LayerReport> {
    let mut asked: FuturesUnordered<_> = neighbours
        .nodes()
        .into_iter()
        .map(|node| {
            let question = Question::Layer {
                diff_id: diff_id.to_string(),
                fetches,
            };
            let answer = neighbours.ask(node.id, question, ANSWER_TIMEOUT);
            async move {
                let state = match answer.await {
                    Ok(Answer::Layer(state)) => state,
                    _ => LayerState::Absent,
                };
                LayerReport {
                    node: node.id,
                    distance: distance(node.round_trip),
                    state,
                }
            }
        })
        .collect();
    let mut reports = Vec::new();
    let mut end = Instant::now() + ANSWER_TIMEOUT;
    while let Ok(Some(report)) = tokio::time::timeout_at(end, asked.next()).await {
        if matches!(
            report.state,
            LayerState::Complete | LayerState::Arriving { .. }
        ) {
            end = end.min(Instant::now() + FURTHER_ANSWERS_TIMEOUT);
        }
        reports.push(report);
    }
    reports
}

/// Grows by one each time the round trip doubles.
fn distance(round_trip: Option<Duration>) -> u32 {
    let Some(round_trip) = round_trip else {
        return 0;
    };
    (round_trip.as_millis() / NEAR.as_millis())
        .checked_ilog2()
        .map_or(0, |doublings| doublings + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distances_double() {
        for (ms, expected) in [(0, 0), (15, 0), (16, 1), (31, 1), (32, 2), (300, 5)] {
            assert_eq!(distance(Some(Duration::from_millis(ms))), expected, "{ms}");
        }
    }
}
