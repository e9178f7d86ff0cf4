//! openraft's types with our parameters.

use crate::{Member, NodeId, Types};

/// The handle of a running openraft.
pub type Consensus = openraft::Raft<Types>;
pub type Entry = openraft::Entry<Types>;
pub type LogId = openraft::LogId<NodeId>;
pub type Membership = openraft::Membership<NodeId, Member>;
pub type Snapshot = openraft::Snapshot<Types>;
pub type SnapshotMeta = openraft::SnapshotMeta<NodeId, Member>;
pub type StoredMembership = openraft::StoredMembership<NodeId, Member>;
pub type Vote = openraft::Vote<NodeId>;
