//! Decides from where a layer comes. No I/O.

use super::messages::LayerState;
use sha2::{Digest as _, Sha256};

/// Maximum number of nodes between the registry and a node that follows a download.
pub const HOPS_MAX: u8 = 16;

/// Another node's state of a layer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LayerReport {
    pub node: u64,
    /// Grows with the time that a packet needs to the node.
    pub distance: u32,
    pub state: LayerState,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Choice {
    /// From one of these nodes, the best one first.
    Nodes(Vec<u64>),
    Registry,
    /// A node will have it soon.
    Later,
    Nowhere,
}

/// Chooses the source of a layer for the node `own`.
///
/// If several nodes are about to fetch the same layer from a registry, all of them agree on the one that does.
/// `fetches` says whether this node could, and `rivals` has the nodes that have told it that they could.
/// `hops_max` keeps nodes from following each other in a circle: a node that has already received a part only follows
/// nodes nearer to the origin.
pub fn choose(
    diff_id: &str,
    own: u64,
    fetches: bool,
    hops_max: u8,
    reports: &[LayerReport],
    rivals: &[u64],
) -> Choice {
    let mut sources: Vec<_> = reports
        .iter()
        .filter_map(|report| {
            let hops = match report.state {
                LayerState::Complete => 0,
                LayerState::Arriving { hops } if hops < hops_max => hops + 1,
                _ => return None,
            };
            // Each node has its own order, so that not all ask the same one.
            let order = rank(diff_id, own ^ report.node.rotate_left(32));
            Some((report.distance, hops, order, report.node))
        })
        .collect();
    if !sources.is_empty() {
        sources.sort_unstable();
        return Choice::Nodes(sources.into_iter().map(|(.., node)| node).collect());
    }
    let claims = reports
        .iter()
        .filter(|report| report.state == LayerState::Claimed)
        .map(|report| report.node);
    let first = claims
        .chain(rivals.iter().copied())
        .min_by_key(|node| rank(diff_id, *node));
    match first {
        Some(first) if !fetches || rank(diff_id, first) < rank(diff_id, own) => {
            Choice::Nodes(vec![first])
        }
        _ if fetches => Choice::Registry,
        _ if reports
            .iter()
            .any(|report| report.state == LayerState::Planned) =>
        {
            Choice::Later
        }
        _ => Choice::Nowhere,
    }
}

/// A pseudo-random order of nodes, another one for each layer.
fn rank(diff_id: &str, node: u64) -> [u8; 32] {
    let hasher = Sha256::new_with_prefix(diff_id);
    hasher.chain_update(node.to_be_bytes()).finalize().into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use LayerState::{Absent, Arriving, Claimed, Complete, Planned};

    fn reports(states: &[(u64, u32, LayerState)]) -> Vec<LayerReport> {
        let report = |(node, distance, state): &(u64, u32, LayerState)| LayerReport {
            node: *node,
            distance: *distance,
            state: *state,
        };
        states.iter().map(report).collect()
    }

    #[test]
    fn layers_come_from_where_they_are() {
        let nodes = |nodes: &[u64]| Choice::Nodes(nodes.to_vec());
        for (fetches, hops_max, states, expected) in [
            (true, 9, &[][..], Choice::Registry),
            (false, 9, &[], Choice::Nowhere),
            (
                true,
                9,
                &[(1, 0, Absent), (2, 0, Planned)],
                Choice::Registry,
            ),
            (false, 9, &[(1, 0, Absent), (2, 0, Planned)], Choice::Later),
            (false, 9, &[(1, 0, Claimed)], nodes(&[1])),
            (
                true,
                9,
                &[
                    (1, 0, Arriving { hops: 1 }),
                    (2, 0, Complete),
                    (3, 0, Arriving { hops: 0 }),
                    (4, 0, Claimed),
                ],
                nodes(&[2, 3, 1]),
            ),
            // A near node rather than a far one that has more.
            (
                true,
                9,
                &[(1, 5, Complete), (2, 0, Arriving { hops: 3 })],
                nodes(&[2, 1]),
            ),
            // A node with a part of the layer follows only nodes nearer to the origin.
            (false, 2, &[(1, 0, Arriving { hops: 2 })], Choice::Nowhere),
            (false, 3, &[(1, 0, Arriving { hops: 2 })], nodes(&[1])),
        ] {
            let chosen = choose("sha256:a", 7, fetches, hops_max, &reports(states), &[]);
            assert_eq!(chosen, expected, "{states:?}");
        }
    }

    #[test]
    fn of_nodes_that_start_together_one_fetches_a_layer() {
        let all = [1, 2, 3, 4, 5];
        let fetchers = |layer: &str| {
            let is_fetcher = |own: &u64| {
                // Each one hears of some rivals by its own question and of the others by theirs.
                let others: Vec<u64> = all.into_iter().filter(|node| node != own).collect();
                let (asked, told) = others.split_at(*own as usize % others.len());
                let states: Vec<_> = asked.iter().map(|node| (*node, 0, Claimed)).collect();
                choose(layer, *own, true, 9, &reports(&states), told) == Choice::Registry
            };
            all.into_iter().filter(is_fetcher).collect::<Vec<_>>()
        };
        let chosen: Vec<_> = ["a", "b", "c", "d", "e", "f"].map(fetchers).concat();
        assert_eq!(chosen.len(), 6, "one for each layer: {chosen:?}");
        assert!(chosen.iter().any(|node| *node != chosen[0]), "{chosen:?}");
    }
}
