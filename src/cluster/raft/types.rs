//! openraft's types with our parameters.

use crate::snapshot::stream::SnapshotStream;
use crate::state_machine::StateMachine;
use crate::{Member, NodeId, Types};
use openraft::type_config::alias;
use openraft::vote::leader_id_std::{self, CommittedLeaderId};

/// The handle of a running openraft.
pub type Consensus = openraft::Raft<Types, StateMachine>;
pub type Entry = openraft::Entry<Term, openraft::EntryPayload<crate::Proposal, Membership>>;
/// As in standard Raft, a term has at most one leader.
pub type LeaderId = leader_id_std::LeaderId<u64, NodeId>;
pub type LogId = openraft::LogId<Term>;
pub type Membership = openraft::Membership<NodeId, Member>;
pub type Snapshot = openraft::Snapshot<Term, Membership, SnapshotStream>;
pub type SnapshotMeta = openraft::SnapshotMeta<Term, Membership>;
pub type StoredMembership = openraft::StoredMembership<Term, Membership>;
pub type Vote = openraft::Vote<LeaderId>;
pub type Watch<T> = alias::WatchReceiverOf<Types, T>;

type Term = CommittedLeaderId<u64>;
