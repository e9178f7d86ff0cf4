//! The kubelet's copy of its Node object, which is valid until a watch shows a change.

use coracle_client::informer::Event;
use k8s_openapi::api::core::v1::Node;

#[derive(Default)]
pub struct KnownNode {
    node: Option<Node>,
    watched_version: Option<u64>,
    is_retired: bool,
}

fn version(node: &Node) -> Option<u64> {
    node.metadata.resource_version.as_deref()?.parse().ok()
}

impl KnownNode {
    pub fn observe(&mut self, event: &Event<Node>) {
        self.node = None;
        self.watched_version = match event {
            Event::Applied(node) | Event::Deleted(node) => version(node),
            Event::Restarted(nodes) => nodes.first().and_then(version),
        };
        self.is_retired = match event {
            Event::Deleted(node) => {
                node.spec.as_ref().and_then(|spec| spec.unschedulable) == Some(true)
            }
            Event::Restarted(nodes) => self.is_retired && nodes.is_empty(),
            Event::Applied(_) => false,
        };
    }

    /// Whether the Node was drained and deleted. Registering it again would lift the cordon, which a node may not set.
    pub fn is_retired(&self) -> bool {
        self.is_retired
    }

    /// Keeps the result of a request, unless the watch is ahead of it: the node's replica or a lagging server may have
    /// answered, and no further event would correct that.
    pub fn set(&mut self, node: Node) {
        self.node = (version(&node) >= self.watched_version).then_some(node);
    }

    pub fn take(&mut self) -> Option<Node> {
        self.node.take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(version: u64) -> Node {
        let mut node = Node::default();
        node.metadata.resource_version = Some(version.to_string());
        node
    }

    #[test]
    fn an_answer_that_is_older_than_the_watch_is_not_kept() {
        let mut known = KnownNode::default();
        for (event, answer, is_kept) in [
            (Event::Applied(node(10)), 9, false),
            (Event::Applied(node(10)), 10, true),
            (Event::Deleted(node(11)), 10, false),
            // After a restore.
            (Event::Restarted(vec![node(5)]), 6, true),
        ] {
            known.observe(&event);
            known.set(node(answer));
            assert_eq!(known.take(), is_kept.then(|| node(answer)));
        }
    }
}
