//! Works on the store of a stopped node: creates one from a snapshot, turns the last of several voters into a cluster of
//! its own, and empties one for the cluster's next generation.

use super::log::disk_stall::DiskStall;
use super::log::segments::Segments;
use super::log::watermark::{self, Watermark};
use super::log::{Log, encode};
use super::membership::takeover::PLACEHOLDER_MEMBER;
use super::open::lock;
use super::repair::set_aside::{self, DISCARD, JOIN, LOG, REJOIN, RETIRED};
use super::repair::{Outcome, Parts, Repair};
use super::snapshot::local;
use super::snapshot::stream::OutgoingSnapshot;
use super::snapshot::transfers::Transfers;
use super::state_machine::{Progress, StateMachine};
use super::{Member, NodeId, OpenError};
use crate::types::{Entry, LogId, Membership, StoredMembership, Vote};
use coracle_profile::StoreProfile;
use coracle_store::digest_engine::Trust;
use coracle_store::disk::{Disk, Lock, blocking};
use coracle_store::engine::EngineError;
use coracle_store::{Applier, Revision, Row, StdDisk, Store};
use openraft::RaftLogReader;
use openraft::storage::RaftStateMachine;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::mpsc;

/// Log entries to read at a time.
const ENTRIES_PER_STEP: u64 = 64;

/// Added to the term, so that no lost voter can have reached it: if one returns, its log is older than ours and it
/// never wins an election. An election a second would take eleven days to get there.
const TERMS_AHEAD: u64 = 1_000_000;

/// The current state for export, without raft's positions, which are meaningless in another cluster.
pub fn export_state(store: &Store) -> Result<OutgoingSnapshot, EngineError> {
    OutgoingSnapshot::new(store, encode(&Progress::default())?)
}

/// Locks the store in `dir` against a starting node, until the result is dropped.
pub fn lock_store(dir: &Path) -> Result<Box<dyn Lock>, OpenError> {
    lock(&StdDisk, dir)
}

/// Whether the member of the store in `dir` knows that its cluster has removed it.
pub fn is_retired(dir: &Path) -> std::io::Result<bool> {
    RETIRED.is_set(&StdDisk, dir)
}

/// Whether the member of the store in `dir` has lost data, and waits for it at its start.
pub fn is_rejoining(dir: &Path) -> std::io::Result<bool> {
    REJOIN.is_set(&StdDisk, dir)
}

fn open_error(dir: &Path) -> impl Fn(&dyn Display) -> OpenError + '_ {
    |cause| OpenError::Open {
        path: dir.display().to_string(),
        cause: cause.to_string(),
    }
}

/// Creates a store in `dir`, which must not exist, with `rows` at `revision`. It is a single-node cluster whose voter
/// is the first node to open it. `term` must be above all terms of the lost cluster, so that none of its members can
/// ever win an election here.
pub async fn build(
    disk: Arc<dyn Disk>,
    dir: &Path,
    profile: &StoreProfile,
    revision: Revision,
    term: u64,
    rows: impl Iterator<Item = Result<(String, Row), EngineError>> + Send + 'static,
) -> Result<(), OpenError> {
    let failed = open_error(dir);
    let repair = offline_repair(&disk, dir, profile);
    let end = LogId::new_term_index(term, 1);
    let tag = encode(&single_voter_at(end)).map_err(|e| failed(&e))?;
    let (lease, _leases) = mpsc::channel(1);
    let built = blocking(&*disk, move || {
        let (disk, dir) = (Arc::clone(&repair.disk), &repair.dir);
        disk.make_dir(dir)?;
        let state = repair.open_state(Trust::Never)?;
        state.applier.replace(rows, revision, &tag)?;
        let segments = Segments::open(Arc::clone(&disk), &dir.join(LOG))?;
        let watermark = Watermark::open(&*disk, dir)?;
        disk.sync_dir(dir)?;
        Log::open(disk, &state, segments, watermark, without_waiting(), lease)
    });
    let log = built.await.map_err(|e| failed(&e))?;
    end_old_log(&log, end).await.map_err(|e| failed(&e))
}

fn offline_repair(disk: &Arc<dyn Disk>, dir: &Path, profile: &StoreProfile) -> Repair {
    Repair {
        disk: Arc::clone(disk),
        dir: dir.to_owned(),
        // There are no watches, so no history is needed.
        profile: StoreProfile {
            history_entries: 0,
            history_bytes: 0,
            ..profile.clone()
        },
        number: PLACEHOLDER_MEMBER,
        voters: None,
        accepts_loss: true,
    }
}

/// Reports a full disk at once, because a user waits for the result.
fn without_waiting() -> Arc<DiskStall> {
    let stall = DiskStall::default();
    stall.stop_waiting();
    Arc::new(stall)
}

/// The progress of a member that is the only voter from `end` on.
fn single_voter_at(end: LogId) -> Progress {
    let membership = Membership::from(BTreeMap::from([(PLACEHOLDER_MEMBER, Member::default())]));
    Progress {
        applied: Some(end),
        membership: StoredMembership::new(Some(end), membership),
    }
}

/// Ends the old log, so that it continues at `end`. The applied state is flushed with it.
async fn end_old_log(log: &Log, end: LogId) -> Result<(), EngineError> {
    let vote = Vote::new(end.leader_id.term, PLACEHOLDER_MEMBER);
    log.save_vote(vote).await?;
    log.purge(end).await
}

/// The result of a recovery.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecoveryResult {
    /// The previous members, including this one: IDs and names.
    pub members: BTreeMap<NodeId, String>,
    /// Log entries that had not been applied yet.
    pub applied: u64,
    /// Log entries that were lost before they were applied.
    pub missing: u64,
    /// The cluster's new revision.
    pub revision: Revision,
}

/// Turns the store in `dir` into a single-node cluster with everything this member has: the next node to open it is the
/// only voter ([`super::membership::takeover`]). `bump` is added to the revision, because revisions that others acknowledged
/// without this member must not be reused.
///
/// Safe against crashes: the new membership, the new state and the end of the old log become durable in this order, and
/// each step can be repeated. `before_change` runs once the store is known to be recoverable.
pub async fn recover(
    disk: Arc<dyn Disk>,
    dir: &Path,
    profile: &StoreProfile,
    bump: u64,
    before_change: impl FnOnce() -> std::io::Result<()>,
) -> Result<RecoveryResult, OpenError> {
    let failed = open_error(dir);
    let _lock = lock(&*disk, dir)?;
    let Replayed {
        log,
        mut machine,
        applier,
        seen_term,
        applied,
        missing,
    } = replay(&disk, dir, profile).await?;

    let (last, membership) = machine.applied_state().await.map_err(|e| failed(&e))?;
    let members = membership.nodes();
    let members: BTreeMap<NodeId, String> = members
        .map(|(number, member)| (*number, member.name.clone()))
        .collect();
    let Some(last) = last.filter(|_| applier.store().revision() > Revision(0)) else {
        return Err(failed(
            &"it contains nothing that could be recovered (a witness stores no objects); restore the cluster from a snapshot with `coracle snapshot restore`",
        ));
    };
    let vote = log.vote().map_err(|e| failed(&e))?;
    let term = vote.map_or(0, |vote| vote.leader_id().term).max(seen_term);
    let term = term.max(last.leader_id.term).saturating_add(TERMS_AHEAD);
    let end = LogId::new_term_index(term, last.index + 1);
    let revision = Revision(applier.store().revision().0.saturating_add(bump));
    let tag = encode(&single_voter_at(end)).map_err(|e| failed(&e))?;

    before_change().map_err(|e| failed(&e))?;
    let at = Arc::clone(&applier);
    blocking(&*disk, move || {
        at.set_position(revision, &tag);
        at.flush()
    })
    .await
    .map_err(|e| failed(&e))?;
    end_old_log(&log, end).await.map_err(|e| failed(&e))?;
    for marker in [REJOIN, JOIN, RETIRED] {
        marker.clear(&*disk, dir).map_err(|e| failed(&e))?;
    }
    Ok(RecoveryResult {
        members,
        applied,
        missing,
        revision,
    })
}

/// Empties the store in `dir`, so that its member can [join](super::Raft::join) another generation of the cluster.
///
/// `save` first gets the state with every write of the log; if it fails, the store stays. A witness has no state and
/// passes `None`. The files are set aside, which is the only copy of an unreadable store. After a crash, repeat the call.
pub async fn abandon(
    disk: Arc<dyn Disk>,
    dir: &Path,
    profile: &StoreProfile,
    save: Option<impl FnOnce(Store) -> Result<(), EngineError> + Send + 'static>,
) -> Result<(), OpenError> {
    let failed = open_error(dir);
    disk.make_dir(dir).map_err(|e| failed(&e))?;
    let _lock = lock(&*disk, dir)?;

    let is_discarded = DISCARD.is_set(&*disk, dir).map_err(|e| failed(&e))?;
    if let Some(save) = save.filter(|_| !is_discarded) {
        read_locked(&disk, dir, profile, save).await?;
    }

    let (on, path) = (Arc::clone(&disk), dir.to_owned());
    let emptied = blocking(&*disk, move || empty(&on, &path));
    emptied.await.map_err(|e| failed(&e))
}

/// Gives `read` the state in `dir`, with every write of the log. `None`: the state is empty or lost.
pub async fn read_stopped<T: Send + 'static>(
    disk: Arc<dyn Disk>,
    dir: &Path,
    profile: &StoreProfile,
    read: impl FnOnce(Store) -> Result<T, EngineError> + Send + 'static,
) -> Result<Option<T>, OpenError> {
    let _lock = lock(&*disk, dir)?;
    read_locked(&disk, dir, profile, read).await
}

async fn read_locked<T: Send + 'static>(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    profile: &StoreProfile,
    read: impl FnOnce(Store) -> Result<T, EngineError> + Send + 'static,
) -> Result<Option<T>, OpenError> {
    match replay(disk, dir, profile).await {
        Ok(replayed) if replayed.applier.store().revision() > Revision(0) => {
            let reading = blocking(&**disk, move || read(replayed.applier.store()));
            reading.await.map(Some).map_err(|e| open_error(dir)(&e))
        }
        Ok(_) | Err(OpenError::Lost { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

fn empty(shared: &Arc<dyn Disk>, dir: &Path) -> Result<(), EngineError> {
    let disk = &**shared;
    DISCARD.set(disk, dir)?;

    set_aside::state(shared, dir)?;
    disk.make_dir(&dir.join(LOG))?;
    set_aside::log_files(disk, dir, &disk.list(&dir.join(LOG))?)?;
    for name in [watermark::FILE, local::FILE] {
        set_aside::remove_if_present(disk, dir, name)?;
    }

    JOIN.set(disk, dir)?;
    for marker in [REJOIN, RETIRED, DISCARD] {
        marker.clear(disk, dir)?;
    }
    Ok(())
}

/// A store whose whole log is applied.
struct Replayed {
    log: Log,
    machine: StateMachine,
    applier: Arc<Applier>,
    seen_term: u64,
    /// As in [`RecoveryResult`].
    applied: u64,
    missing: u64,
}

async fn replay(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    profile: &StoreProfile,
) -> Result<Replayed, OpenError> {
    let failed = open_error(dir);
    let repair = offline_repair(disk, dir, profile);
    let parts = blocking(&**disk, move || Ok(repair.run())).await;
    let Parts {
        state,
        segments,
        watermark,
        outcome,
    } = parts.map_err(|e| failed(&e))??;
    let (lease, _leases) = mpsc::channel(1);
    let seen_term = watermark.get().term;
    let log = Log::open(
        Arc::clone(disk),
        &state,
        segments,
        watermark,
        without_waiting(),
        lease.clone(),
    );
    let mut log = log.map_err(|e| failed(&e))?;
    let mut machine = StateMachine::open(
        Arc::clone(disk),
        &state,
        log.durable(),
        dir.to_owned(),
        false,
        Transfers::default(),
        lease,
    );
    let applier = state.applier;
    let missing = log.check_against_state(machine.last_applied());
    let missing = missing.map_err(|e| failed(&e))?;
    let applied = apply_all(&mut log, &mut machine, missing)
        .await
        .map_err(|e| failed(&e))?;

    Ok(Replayed {
        log,
        machine,
        applier,
        seen_term,
        applied,
        missing: match outcome {
            Outcome::Repaired { lost } => lost,
            Outcome::Intact | Outcome::Rejoins => missing,
        },
    })
}

/// Applies the rest of the log, committed or not: it may contain acknowledged entries, and no other member is left to
/// ask. It begins `missing` entries after the state.
async fn apply_all(
    log: &mut Log,
    machine: &mut StateMachine,
    missing: u64,
) -> Result<u64, EngineError> {
    let mut count = 0;
    let first = machine.last_applied().map_or(0, |id| id.index + 1) + missing;
    loop {
        let from = first + count;
        let entries: Vec<Entry> = log
            .try_get_log_entries(from..from.saturating_add(ENTRIES_PER_STEP))
            .await?;
        if entries.is_empty() {
            return Ok(count);
        }
        count += entries.len() as u64;
        machine.apply_flushed(entries).await?;
    }
}
