//! Counts pods per node and per domain of a topology.

use super::topology::UNLABELLED;

/// The number of pods on each node and in each domain of one topology.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PodCounts {
    pub topology: usize,
    pub per_node: Vec<u32>,
    pub per_domain: Vec<u32>,
    /// Pods on nodes that have the topology's label.
    pub total: u64,
}

impl PodCounts {
    pub fn on_node(&self, node: usize) -> u32 {
        self.per_node.get(node).copied().unwrap_or(0)
    }

    pub fn in_domain(&self, domain: usize) -> u32 {
        self.per_domain.get(domain).copied().unwrap_or(0)
    }

    /// Changes the number of pods on a node of this domain.
    pub fn change(&mut self, node: usize, domain: usize, by: i64) {
        shift(&mut self.per_node, node, by);
        self.change_domain(domain, by);
    }

    /// Changes a domain's count when a node with pods joins or leaves it.
    pub fn change_domain(&mut self, domain: usize, by: i64) {
        if domain != UNLABELLED {
            shift(&mut self.per_domain, domain, by);
            self.total = self.total.saturating_add_signed(by);
        }
    }
}

fn shift(list: &mut Vec<u32>, at: usize, by: i64) {
    if list.len() <= at {
        list.resize(at + 1, 0);
    }
    if let Some(count) = list.get_mut(at) {
        *count = u32::try_from((i64::from(*count) + by).max(0)).unwrap_or(u32::MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pods_on_unlabelled_nodes_count_in_no_domain() {
        let mut tally = PodCounts::default();
        tally.change(3, 1, 2);
        tally.change(0, UNLABELLED, 1);
        assert_eq!(
            (tally.on_node(3), tally.on_node(0), tally.on_node(9)),
            (2, 1, 0)
        );
        assert_eq!(
            (tally.in_domain(1), tally.in_domain(UNLABELLED), tally.total),
            (2, 0, 2)
        );
        tally.change_domain(1, -2);
        tally.change_domain(0, 2);
        assert_eq!(
            (tally.in_domain(1), tally.in_domain(0), tally.total),
            (0, 2, 2)
        );
    }
}
