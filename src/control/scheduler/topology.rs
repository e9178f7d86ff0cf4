//! Maps the values of one node label to small indexes, so that counts per domain are plain arrays.

use std::collections::HashMap;

/// The domain of a node without the label.
pub const UNLABELLED: usize = usize::MAX;

/// Bounded by the number of nodes.
#[derive(Debug, Default, Clone)]
pub struct Topology {
    pub key: String,
    /// Number of counters that use it.
    pub uses: usize,
    /// The domain of each node, by node index.
    of_node: Vec<usize>,
    numbers: HashMap<String, usize>,
    /// The label value of each domain and its number of nodes. The index of a domain without nodes is reused.
    domains: Vec<(String, usize)>,
    free: Vec<usize>,
    /// Number of nodes with the label.
    pub nodes: usize,
}

impl Topology {
    /// A topology without nodes, with one use.
    pub fn new(key: &str) -> Topology {
        Topology {
            key: key.to_owned(),
            uses: 1,
            ..Topology::default()
        }
    }

    pub fn domain_of(&self, node: usize) -> usize {
        self.of_node.get(node).copied().unwrap_or(UNLABELLED)
    }

    /// All domain indexes are below this.
    pub fn domains_len(&self) -> usize {
        self.domains.len()
    }

    /// Whether the domain has nodes.
    pub fn has_nodes(&self, domain: usize) -> bool {
        self.domains
            .get(domain)
            .is_some_and(|(_, nodes)| *nodes > 0)
    }

    /// Sets the label value of a node. Returns its previous and new domain.
    pub fn set(&mut self, node: usize, value: Option<&str>) -> (usize, usize) {
        let before = self.domain_of(node);
        let held = self.domains.get(before).map(|(held, _)| held.as_str());
        if held == value {
            return (before, before);
        }
        if let Some((value, nodes)) = self.domains.get_mut(before) {
            *nodes -= 1;
            self.nodes -= 1;
            if *nodes == 0 {
                self.numbers.remove(value);
                self.free.push(before);
            }
        }
        let now = value.map_or(UNLABELLED, |value| self.domain_or_insert(value));
        if self.of_node.len() <= node {
            self.of_node.resize(node + 1, UNLABELLED);
        }
        if let Some(domain) = self.of_node.get_mut(node) {
            *domain = now;
        }
        (before, now)
    }

    fn domain_or_insert(&mut self, value: &str) -> usize {
        self.nodes += 1;
        if let Some(existing) = self.numbers.get(value)
            && let Some((_, nodes)) = self.domains.get_mut(*existing)
        {
            *nodes += 1;
            return *existing;
        }
        let number = if let Some(free) = self.free.pop()
            && let Some(domain) = self.domains.get_mut(free)
        {
            *domain = (value.to_owned(), 1);
            free
        } else {
            self.domains.push((value.to_owned(), 1));
            self.domains.len() - 1
        };
        self.numbers.insert(value.to_owned(), number);
        number
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn domains_exist_as_long_as_their_nodes() {
        let mut zones = Topology::default();
        assert_eq!(zones.set(0, Some("a")), (UNLABELLED, 0));
        assert_eq!(zones.set(1, Some("a")), (UNLABELLED, 0));
        assert_eq!(zones.set(2, Some("b")), (UNLABELLED, 1));
        assert_eq!(zones.nodes, 3);
        assert_eq!(zones.set(2, Some("b")), (1, 1));
        assert_eq!(zones.set(2, None), (1, UNLABELLED));
        assert!(!zones.has_nodes(1));
        assert_eq!(zones.set(0, Some("c")), (0, 1));
        assert_eq!((zones.nodes, zones.domains_len()), (2, 2));
        assert_eq!(
            (zones.domain_of(0), zones.domain_of(1), zones.domain_of(9)),
            (1, 0, UNLABELLED)
        );
    }
}
