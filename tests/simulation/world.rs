//! The simulated cluster: its members, their network and disks, and the records that the checks use.

use crate::api::MemberApi;
use crate::control_plane;
use crate::disk::{Condition, SimulatedDisk};
use crate::history::History;
use crate::network::Network;
use crate::record::Record;
use crate::trace::Trace;
use crate::watchers;
use coracle_profile::StoreProfile;
use coracle_raft::{LocalMember, MembershipControl, NodeId, OpenError, Raft};
use std::path::Path;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Every member's data directory, on its own disk.
pub const DIR: &str = "/var/lib/coracle/store";
/// Pause between attempts to start a member whose disk returns errors.
const RETRY: Duration = Duration::from_millis(300);

/// Deliberate defects that the checks must detect.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Defects {
    /// Disks report unsynced data as synced.
    pub lying_disks: bool,
    /// Append requests are acknowledged before they reach the member.
    pub early_acks: bool,
    /// Reads skip the check that the member is up to date.
    pub stale_reads: bool,
}

#[derive(Debug)]
pub struct World {
    pub members: Vec<Member>,
    pub network: Network,
    pub trace: Trace,
    pub defects: Defects,
    /// Whether controllers and scheduler run.
    with_control_plane: bool,
    profile: StoreProfile,
    history: Mutex<History>,
    record: Mutex<Record>,
}

/// A member, which may crash and restart many times.
#[derive(Debug)]
pub struct Member {
    pub number: NodeId,
    pub me: LocalMember,
    pub platter: SimulatedDisk,
    slot: Mutex<Slot>,
    clock: AtomicI64,
}

#[derive(Debug, Default)]
struct Slot {
    life: Option<Arc<Life>>,
    /// Number of finished lives. A start or stop that sees another number than before was overtaken by a crash.
    lives: u64,
    /// Being started or stopped.
    busy: bool,
    condition: Condition,
    /// The voters as a node records them outside its store.
    voters: Option<Vec<NodeId>>,
    has_bad_card: bool,
}

/// A member from one start to its stop or crash.
#[derive(Debug)]
pub struct Life {
    pub raft: Arc<Raft>,
    pub witness: bool,
    /// `None` on a witness.
    pub api: Option<MemberApi>,
    member: NodeId,
    number: u64,
    pub over: CancellationToken,
}

impl Life {
    pub fn name(&self) -> String {
        format!("{}.{}", self.member, self.number)
    }

    pub fn member(&self) -> NodeId {
        self.member
    }
}

impl Member {
    fn slot(&self) -> MutexGuard<'_, Slot> {
        self.slot.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the current life to stop it, and marks the member as busy.
    fn begin_stop(&self) -> Option<(Arc<Life>, u64)> {
        let mut slot = self.slot();
        let life = slot.life.take()?;
        slot.busy = true;
        Some((life, slot.lives))
    }

    /// Marks the member as busy and returns the number of its next life. `None` if it is up or busy already.
    fn begin_start(&self) -> Option<u64> {
        let mut slot = self.slot();
        if slot.life.is_some() || slot.busy {
            return None;
        }
        slot.busy = true;
        Some(slot.lives)
    }

    pub fn set_bad_card(&self, is_bad: bool) {
        self.slot().has_bad_card = is_bad;
    }

    pub fn set_clock(&self, seconds: i64) {
        self.clock.store(seconds, Ordering::Relaxed);
    }
}

impl World {
    pub fn new(
        members: Vec<LocalMember>,
        seed: u64,
        profile: StoreProfile,
        defects: Defects,
        with_control_plane: bool,
        trace: Trace,
    ) -> World {
        let members = members.into_iter().map(|me| {
            let platter = SimulatedDisk::new(me.number, seed ^ me.number, trace.clone());
            if defects.lying_disks {
                platter.skip_log_syncs();
            }
            Member {
                number: me.number,
                me,
                platter,
                slot: Mutex::default(),
                clock: AtomicI64::new(0),
            }
        });
        World {
            members: members.collect(),
            network: Network::new(seed, trace.clone()),
            trace,
            defects,
            with_control_plane,
            profile,
            history: Mutex::default(),
            record: Mutex::default(),
        }
    }

    pub fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The member's current life, if it is up.
    pub fn life(&self, member: usize) -> Option<Arc<Life>> {
        self.members[member].slot().life.clone()
    }

    pub fn condition(&self, member: usize, change: impl FnOnce(&mut Condition)) {
        let member = &self.members[member];
        let mut slot = member.slot();
        change(&mut slot.condition);
        member.platter.set(slot.condition);
    }

    /// Starts a member that is down. Retries while its disk returns errors.
    pub async fn start(self: &Arc<World>, index: usize) {
        while let Some(number) = self.members[index].begin_start() {
            let opened = self.open(&self.members[index], number).await;
            match self.register(index, number, opened) {
                Ok(Some(life)) => return self.start_observers(index, life),
                Ok(None) => return,
                Err(e) => {
                    let number = self.members[index].number;
                    self.trace.add(format_args!("{number} does not start: {e}"));
                    tokio::time::sleep(RETRY).await;
                }
            }
        }
    }

    /// Registers the new life. `None`: the member crashed during its start, and whoever crashed it restarts it.
    fn register(
        &self,
        index: usize,
        number: u64,
        opened: Result<Raft, OpenError>,
    ) -> Result<Option<Arc<Life>>, OpenError> {
        let member = &self.members[index];
        let mut slot = member.slot();
        if slot.lives != number {
            if let Ok(raft) = opened {
                tokio::spawn(close_when_unused(Arc::new(raft)));
            }
            return Ok(None);
        }
        slot.busy = false;
        let raft = Arc::new(opened?);
        let witness = member.me.member.witness;
        let clock = member.clock.load(Ordering::Relaxed);
        let api = if witness {
            None
        } else {
            MemberApi::new(&raft, clock)
                .inspect_err(|e| self.record().violate(e.clone()))
                .ok()
        };
        self.network
            .add_handler(member.number, raft.message_handler());
        let life = Arc::new(Life {
            raft,
            witness,
            api,
            member: member.number,
            number,
            over: CancellationToken::new(),
        });
        self.trace.add(format_args!("{} is up", life.name()));
        slot.life = Some(Arc::clone(&life));
        Ok(Some(life))
    }

    /// Starts the tasks that record what a member does.
    fn start_observers(self: &Arc<World>, index: usize, life: Arc<Life>) {
        let (world, control, over) = (Arc::clone(self), life.raft.control(), life.over.clone());
        tokio::spawn(
            over.run_until_cancelled_owned(
                async move { world.follow_voters(index, control).await },
            ),
        );
        tokio::spawn(watchers::record_leadership(
            Arc::clone(self),
            Arc::clone(&life),
        ));
        if !life.witness {
            if self.with_control_plane {
                tokio::spawn(control_plane::run_controllers(Arc::clone(&life)));
            }
            let (name, store) = (life.name(), life.raft.store.clone());
            tokio::spawn(watchers::record_changes(Arc::clone(self), name, store));
        }
    }

    /// Also checks that no other fault is taken for damage: two such mistakes would stop a cluster of three.
    async fn follow_voters(&self, index: usize, control: MembershipControl) {
        loop {
            let status = control.status();
            let voters = status.members.iter().filter(|member| member.votes);
            let voters: Vec<NodeId> = voters.map(|member| member.number).collect();
            if !status.rejoining && !voters.is_empty() {
                self.members[index].slot().voters = Some(voters);
            }
            if status.rejoining
                && !self.members[index].slot().has_bad_card
                && self.defects == Defects::default()
            {
                self.record().violate(format!(
                    "{} rejoins, although its card is good",
                    status.number
                ));
            }
            control.changed().await;
        }
    }

    async fn open(&self, member: &Member, life: u64) -> Result<Raft, OpenError> {
        let voters = member.slot().voters.clone();
        let port = self.network.connect(member.number, life, voters);
        let disk = Arc::new(member.platter.handle());
        let me = member.me.clone();
        Raft::open_on(disk, Path::new(DIR), &self.profile, me, Arc::new(port)).await
    }

    /// Cuts a member's power.
    pub fn crash(&self, index: usize) {
        let member = &self.members[index];
        let mut slot = member.slot();
        slot.lives += 1;
        slot.busy = false;
        self.network.disconnect(member.number);
        member.platter.crash();
        if let Some(life) = slot.life.take() {
            self.trace.add(format_args!("{} crashed", life.name()));
            cancel(life);
        }
    }

    /// Stops a member in an orderly way.
    pub async fn stop(&self, index: usize) {
        let member = &self.members[index];
        let Some((life, number)) = member.begin_stop() else {
            return;
        };
        self.trace.add(format_args!("{} stops", life.name()));
        life.over.cancel();
        let raft = Arc::clone(&life.raft);
        drop(life);
        close_when_unused(raft).await;
        let mut slot = member.slot();
        if slot.lives == number {
            slot.lives += 1;
            slot.busy = false;
            self.network.disconnect(member.number);
            member.platter.end_life();
        }
    }
}

/// Cancels everything that uses this life, and closes the member.
fn cancel(life: Arc<Life>) {
    life.over.cancel();
    let raft = Arc::clone(&life.raft);
    drop(life);
    tokio::spawn(close_when_unused(raft));
}

/// Closes a member once nothing uses it any more.
pub async fn close_when_unused(mut raft: Arc<Raft>) {
    loop {
        match Arc::try_unwrap(raft) {
            Ok(raft) => return raft.close().await,
            Err(shared) => raft = shared,
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
