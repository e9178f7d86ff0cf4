//! Decides which nodes hold the copies of a volume, and which one is its primary when no node asks for that.
//!
//! The controller and the volumes' simulation both run this.

use super::{CopyState, History, Record};

/// With those that are being built or have failed. It bounds the record, and the links of a primary.
const COPIES_MAX: usize = 8;

/// What placement knows of a node. A node that was removed has none.
#[derive(Debug, Clone, Default)]
pub struct NodeFacts {
    pub name: String,
    pub is_ready: bool,
    pub is_silent: bool,
    /// It is ready, or has been away only briefly.
    pub may_return: bool,
    /// An ordinary pod could follow a copy to it.
    pub is_open: bool,
    /// A pod that uses the volume is on it.
    pub has_pod: bool,
    /// The bytes that would be left beside a new copy. `None`: it cannot take one.
    pub room: Option<u64>,
}

struct Nodes<'a>(&'a [NodeFacts]);

impl Nodes<'_> {
    fn has(&self, name: &str, test: impl Fn(&NodeFacts) -> bool) -> bool {
        self.0.iter().any(|node| node.name == name && test(node))
    }

    fn exists(&self, name: &str) -> bool {
        self.has(name, |_| true)
    }

    fn is_ready(&self, name: &str) -> bool {
        self.has(name, |node| node.is_ready)
    }

    fn has_pod(&self, name: &str) -> bool {
        self.has(name, |node| node.has_pod)
    }
}

impl Record {
    /// Makes the changes that are due. The version stays.
    pub fn place(&mut self, nodes: &[NodeFacts]) {
        let nodes = Nodes(nodes);
        for node in nodes.0.iter().filter(|node| node.has_pod && node.is_ready) {
            self.add_copy(&node.name);
        }
        self.add_missing_copies(&nodes);
        self.choose_primary(&nodes);
        self.give_up_removed_copies(&nodes);
        self.drop_spare_copy(&nodes);
    }

    fn add_copy(&mut self, node: &str) {
        if self.copies.len() < COPIES_MAX && !self.copies.contains_key(node) {
            self.copies.insert(node.to_owned(), CopyState::Stale(0));
            self.torn.insert(node.to_owned());
        }
    }

    /// Adds copies on the nodes with the most room, until enough are there or may return.
    fn add_missing_copies(&mut self, nodes: &Nodes) {
        let is_expected = |name: &&String| {
            self.failure(name).is_none() && nodes.has(name, |node| node.may_return)
        };
        let expected = self.copies.keys().filter(is_expected).count();
        // Without a source, a new copy would stay empty.
        if self.formatted_bytes > 0 && !self.current().any(|name| nodes.is_ready(name)) {
            return;
        }

        let mut candidates: Vec<(u64, &str)> = nodes
            .0
            .iter()
            .filter(|node| node.is_open && !self.copies.contains_key(&node.name))
            .filter_map(|node| Some((node.room?, node.name.as_str())))
            .collect();
        candidates.sort_unstable();
        let missing = self.wanted_copies.saturating_sub(expected);
        for (_, name) in candidates.into_iter().rev().take(missing) {
            self.add_copy(name);
        }
    }

    fn choose_primary(&mut self, nodes: &Nodes) {
        // Without a file system, any copy is as good as the one that has failed.
        if self.formatted_bytes == 0 && self.current().next().is_none() {
            let usable = self.copies.keys().find(|name| self.failure(name).is_none());
            if let Some(name) = usable.cloned() {
                self.history = History::default();
                self.set_state(&name, CopyState::Current);
            }
        }

        let answers = nodes.has(&self.primary, |node| !node.is_silent);
        if answers || nodes.has_pod(&self.primary) {
            return;
        }
        let successor = self
            .current()
            .filter(|name| nodes.is_ready(name))
            .max_by_key(|name| nodes.has_pod(name));
        if let Some(name) = successor.map(str::to_owned) {
            self.make_primary(&name);
        }
    }

    /// Otherwise a removed node's copy would count until the next write, and the other one could be destroyed.
    fn give_up_removed_copies(&mut self, nodes: &Nodes) {
        if !self.current().any(|name| nodes.exists(name)) {
            return;
        }
        let removed: Vec<String> = self
            .current()
            .filter(|name| !nodes.exists(name) && *name != self.primary)
            .map(str::to_owned)
            .collect();
        for name in removed {
            self.set_state(&name, CopyState::Stale(0));
        }
    }

    fn drop_spare_copy(&mut self, nodes: &Nodes) {
        let is_good = |name: &str| self.is_current(name) && nodes.is_ready(name);
        let good = self.copies.keys().filter(|name| is_good(name)).count();
        // A copy that is away may have the blocks that the others have lost.
        let may_mend = |name: &str| self.has_lost_data && !is_good(name) && nodes.exists(name);
        let spare = self.copies.keys().filter(|name| {
            **name != self.primary
                && !nodes.has_pod(name)
                && !may_mend(name)
                && good - usize::from(is_good(name)) >= self.wanted_copies
        });

        let worst = spare.min_by_key(|name| (is_good(name), nodes.has(name, |node| node.is_open)));
        if let Some(name) = worst.cloned() {
            self.remove_copy(&name);
        }
    }
}
