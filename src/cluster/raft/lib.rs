//! Raft consensus with openraft, over its own log files and the store. A write is acknowledged after a quorum has
//! stored it.
//!
//! [`Writer::commit`] writes a transaction from any member; it is forwarded to the leader. [`Raft::read_index`] waits
//! until the [`coracle_store::Store`] is fresh for a linearizable read. [`MessageHandler`] answers other members, and
//! [`PeerTransport`] sends to them.
//!
//! - A transaction is acknowledged only after its log entry is flushed on a quorum and applied here. Concurrent
//!   transactions share an entry and a flush (`proposer`). Entries are sent to followers while the leader still flushes
//!   them (`log::storage`, `replication::pipeline`).
//! - A proposed transaction is never proposed again; its outcome may be [`WriteError::Unknown`].
//! - Applied state is written unflushed, together with its log position. The purge position is written in one batch
//!   with the state that it relies on, and files of the log are removed only after that is flushed.
//! - A returning member does not depose the leader (`pre_vote`). A leader that stops, or whose disk fills up,
//!   transfers leadership (`leadership_transfer`). One with a slow disk does so only if others are quicker (`slow_leader`).
//! - The leader chooses the voters, one safe step at a time (`voter_selection`).
//! - An idle member writes nothing: heartbeats are not entries, the committed position is not saved, and a start
//!   applies the log again from the last applied position.
//!
//! A start verifies the store and repairs it (`repair`). A member that may have forgotten a vote or an entry takes no part
//! until the others have made it a learner (`rejoin`); the only voter rebuilds its state from a snapshot and its log
//! (`snapshot::local`). A disk that went back in time is found with the others' help (`start_check`).
//!
//! With less than [`FREE_BYTES_MIN`] of free space, proposals fail with [`WriteError::Disk`] before they reach the log,
//! until there is space again. Meanwhile another member with free space leads. This member follows, using preallocated
//! log space (`segments`); when that is used up, appends wait as for a stalled disk. Any other error in the log or
//! state machine stops openraft for good: every write then fails with [`WriteError::Disk`] and the cause until the node
//! restarts, while reads and watches of the applied state continue.
//!
//! Secrets are encrypted on disk: in the engine's rows (`store::encrypted_engine`), log entries (`records`) and
//! incoming snapshots (`encrypted_file`). `offline` works on the store of a stopped node; `export_state` exports a
//! snapshot.
//!
//! This module knows nothing of HTTP, object kinds (except where Secrets are), or the meaning of transactions.

mod core;
mod election;
mod encryption_at_rest;
mod flusher;
mod format;
mod log;
mod membership;
mod migration;
mod offline;
mod open;
mod repair;
mod replication;
mod snapshot;
mod state_machine;
mod status;
#[cfg(test)]
mod tests;
mod threads;
mod transport;
mod types;

use coracle_store::{Txn, TxnOutcome};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

pub use election::leadership_watch::LeadershipWatch;
pub use encryption_at_rest::{EncryptionAtRest, EncryptionStatus, KeyUsage};
pub use log::disk_space::FREE_BYTES_MIN;
pub use log::disk_stall::FLUSH_TIME_MAX;
pub use membership::control::MembershipControl;
pub use membership::member::{LocalMember, Member};
pub use membership::voter_selection::REPLACE_AFTER;
pub use migration::{database_directory, is_marked_for_migration, mark_for_migration};
pub use offline::{
    RecoveryResult, abandon, build, export_state, is_rejoining, is_retired, lock_store,
    read_stopped, recover,
};
pub use open::Raft;
pub use repair::scrub::StoreScrub;
pub use repair::verify_stopped;
pub use replication::proposer::{TXN_BYTES_MAX, Writer};
pub use replication::read_index::ReadError;
pub use snapshot::frames::SnapshotReader;
pub use status::{MemberStatus, Status};
pub use transport::message_handler::MessageHandler;
pub use transport::wire::{acknowledgement, is_valid};
pub use transport::{MESSAGE_BYTES_MAX, PeerError, PeerTransport, SingleNode};

/// Several ordered transactions in one log entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal {
    pub txns: Arc<Vec<Txn>>,
}

/// For openraft's messages, which must not show the objects.
impl std::fmt::Display for Proposal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} transactions", self.txns.len())
    }
}

/// One outcome per transaction of the entry; none for raft's own entries.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Outcomes(pub Vec<TxnOutcome>);

openraft::declare_raft_types!(
    /// openraft's type configuration.
    pub Types:
        D = Proposal,
        R = Outcomes,
        Node = Member,
        LeaderId = types::LeaderId,
);

/// A member's ID: the hash of its public key.
pub type NodeId = u64;

#[derive(Debug, Clone, thiserror::Error)]
pub enum WriteError {
    #[error("the transaction has {bytes} bytes; the limit is {bytes_max}")]
    TooLarge { bytes: usize, bytes_max: usize },
    /// The transaction is inconsistent: a bug of the caller.
    #[error("invalid transaction: {0}")]
    Invalid(String),
    #[error("the cluster has no leader at the moment; try again")]
    NoLeader,
    /// Not acknowledged. If the log already had the entry, it takes effect when the node restarts.
    #[error("cannot write to disk: {0}")]
    Disk(String),
    #[error("the node is shutting down")]
    Closed,
    /// It was proposed without a known result: it may or may not take effect.
    #[error("the outcome of the write is unknown ({0}); read the object to check")]
    Unknown(String),
}

#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("{path}: another process holds this store; stop it or choose another data directory")]
    Locked { path: String },
    #[error("{path}: cannot open the store: {cause}")]
    Open { path: String, cause: String },
    #[error(
        "{path}: the store is damaged, and the writes of {missing} log entries are lost (last write: {last_write}). No other server votes, so none can supply them. `coracle recover` continues without these writes; `coracle snapshot restore --force FILE` goes back to a snapshot"
    )]
    MissingEntries {
        path: String,
        missing: u64,
        last_write: String,
    },
    #[error(
        "{path}: the store with all objects of the cluster is lost ({cause}), and no other server votes. If its disk is not mounted, mount it. Otherwise run `coracle recover` on another server, or `coracle snapshot restore --force FILE` here; volumes and images stay"
    )]
    Lost { path: String, cause: String },
    #[error("cannot create a cluster: {cause}")]
    Found { cause: String },
}

/// Why a membership change failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MemberError {
    #[error(
        "no leader answered within {0:?}; check that the cluster's servers are running and try again"
    )]
    NoLeader(std::time::Duration),
    /// The text has the reason.
    #[error("{0}")]
    Refused(String),
}
