//! Changes the membership on the leader: adds members, updates the voters, and handles operators' requests.

pub(crate) mod activity;
pub(crate) mod control;
pub(crate) mod member;
pub(crate) mod takeover;
pub(crate) mod voter_selection;

use super::core::Core;
use super::election::leadership_transfer;
use super::transport::wire::{Answer, Change, Refusal, Request};
use super::{Member, NodeId};
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::{ChangeMembers, ServerState};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{Mutex, Notify};
use tokio_util::sync::CancellationToken;
use voter_selection::{MemberView, Situation};

/// Time for a quorum to store one change.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval between checks of the members on the leader.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Interval between attempts of a leading witness to transfer leadership.
const WITNESS_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Applies membership changes. Clones share it.
#[derive(Debug, Clone)]
pub struct MembershipManager {
    news: Arc<Notify>,
    /// openraft allows one change at a time.
    changing: Arc<Mutex<()>>,
    /// Keeps the choice of voters from seeing a rejoining member as removed.
    choosing: Arc<Mutex<()>>,
    /// Milliseconds a voter may be silent before it is replaced.
    replace_after: Arc<AtomicU64>,
}

impl Default for MembershipManager {
    fn default() -> MembershipManager {
        MembershipManager {
            news: Arc::default(),
            changing: Arc::default(),
            choosing: Arc::default(),
            replace_after: Arc::new(AtomicU64::new(millis(voter_selection::REPLACE_AFTER))),
        }
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

fn not_leader(core: &Core) -> Answer {
    Answer::Refused(Refusal::NotLeader {
        leader: core.leader(),
    })
}

impl MembershipManager {
    /// Sets how long a voter may be silent before it is replaced; used when this member is the leader.
    pub fn replace_after(&self, patience: Duration) {
        self.replace_after
            .store(millis(patience), Ordering::Relaxed);
    }

    fn situation(&self, core: &Core) -> Situation {
        let patience = Duration::from_millis(self.replace_after.load(Ordering::Relaxed));
        situation(core, patience)
    }

    /// Adds `number` as a learner, or updates its data.
    pub async fn admit(&self, core: &Core, number: NodeId, member: Member) -> Answer {
        if !core.leads() {
            return not_leader(core);
        }
        let existing = node(core, number);
        let change = if let Some(known) = existing {
            let standby = known.standby;
            let member = Member { standby, ..member };
            if member == known {
                return Answer::Yes;
            }
            ChangeMembers::SetNodes(BTreeMap::from([(number, member)]))
        } else if is_name_in_use(core, &member.name) {
            // A board returns after its replacement was restored under its name.
            return refuse(format!(
                "another running server is named {}; copy what you need from this board, run `coracle reset`, and join under another name",
                member.name
            ));
        } else {
            tracing::info!("{} ({number:016x}) joins as a learner", member.name);
            ChangeMembers::AddNodes(BTreeMap::from([(number, member)]))
        };
        let changed = self.apply(core, change).await;
        self.news.notify_one();
        changed
    }

    /// Removes a member that has lost data, and adds it as a learner. openraft then forgets what it had acknowledged.
    pub async fn rejoin(&self, core: &Core, number: NodeId, member: Member) -> Answer {
        if !core.leads() || core.peers.local_member.member.witness {
            return not_leader(core);
        }
        let _choosing = self.choosing.lock().await;
        let known = node(core, number);
        let standby = known.as_ref().is_some_and(|known| known.standby);
        tracing::warn!(
            "{} ({number:016x}) has lost data, and returns as a learner",
            member.name
        );
        let mut voters = core.configs().pop().unwrap_or_default();
        voters.remove(&number);
        let steps = [
            votes(core, number).then_some(ChangeMembers::ReplaceAllVoters(voters)),
            known.map(|_| ChangeMembers::RemoveNodes(BTreeSet::from([number]))),
            Some(ChangeMembers::AddNodes(BTreeMap::from([(
                number,
                Member { standby, ..member },
            )]))),
        ];
        for change in steps.into_iter().flatten() {
            match self.apply(core, change).await {
                Answer::Yes => {}
                refused => return refused,
            }
        }
        core.peers.activity.record_message(number);
        let position = core.position().await;
        position.map_or(Answer::Refused(Refusal::Closed), Answer::Position)
    }

    /// Handles an operator's request.
    pub async fn change(&self, core: &Core, change: Change) -> Answer {
        if !core.leads() {
            return not_leader(core);
        }
        let (Change::Promote(number) | Change::Demote(number) | Change::Remove(number)) = change;
        let Some(member) = node(core, number) else {
            return refuse(format!("no member has the key {number:016x}"));
        };
        let standby = !matches!(change, Change::Promote(_));
        if standby && number == core.number() && votes(core, number) {
            return self.step_down(core).await;
        }
        if member.standby != standby {
            let member = Member { standby, ..member };
            let change = ChangeMembers::SetNodes(BTreeMap::from([(number, member)]));
            match self.apply(core, change).await {
                Answer::Yes => {}
                refused => return refused,
            }
        }
        while let Some(voters) = voter_selection::next_voters(&self.situation(core)) {
            match self
                .apply(core, ChangeMembers::ReplaceAllVoters(voters))
                .await
            {
                Answer::Yes => {}
                refused => return refused,
            }
        }
        let votes = votes(core, number);
        match change {
            Change::Promote(_) if !votes => refuse(
                "it may vote now, and becomes a voter when it has caught up and another voter is needed (a cluster has 1, 3 or 5 voters)"
                    .to_owned(),
            ),
            Change::Demote(_) | Change::Remove(_) if votes => {
                refuse("too few of the other voters are up; try again when they are back".to_owned())
            }
            Change::Remove(_) => {
                let removal = ChangeMembers::RemoveNodes(BTreeSet::from([number]));
                self.apply(core, removal).await
            }
            Change::Promote(_) | Change::Demote(_) => Answer::Yes,
        }
    }

    /// Transfers leadership before this member leaves. The next leader handles the request.
    async fn step_down(&self, core: &Core) -> Answer {
        // The choice of voters would undo an even number at once.
        let _choosing = self.choosing.lock().await;
        if core.other_voters().is_empty() {
            let remaining = without(&self.situation(core), core.number());
            let Some(mut voters) = voter_selection::next_voters(&remaining) else {
                return refuse(
                    "it is the only voter, and no other server is up and may vote; start, add or promote one first".to_owned(),
                );
            };

            // Only a voter can be elected.
            voters.insert(core.number());
            match self
                .apply(core, ChangeMembers::ReplaceAllVoters(voters))
                .await
            {
                Answer::Yes => {}
                refused => return refused,
            }
        }

        if leadership_transfer::transfer_leadership(core).await {
            not_leader(core)
        } else {
            refuse("it is the leader, and no other voter can take over; try again when another voter is up".to_owned())
        }
    }

    async fn apply(&self, core: &Core, change: ChangeMembers<NodeId, Member>) -> Answer {
        let _one = self.changing.lock().await;
        // Former voters stay as learners.
        let changing = core.raft.change_membership(change, true);
        match tokio::time::timeout(CHANGE_TIMEOUT, changing).await {
            Ok(Ok(_)) => Answer::Yes,
            // A new leader changes nothing until a quorum has its first entry. The sender asks again.
            Ok(Err(RaftError::APIError(
                ClientWriteError::ForwardToLeader(_)
                | ClientWriteError::ChangeMembershipError(
                    ChangeMembershipError::UncommittedLeaderLog(_),
                ),
            ))) => Answer::Refused(Refusal::Busy),
            Ok(Err(e)) => refuse(e.to_string()),
            Err(_) => Answer::Refused(Refusal::Unknown(
                "no quorum has confirmed it yet".to_owned(),
            )),
        }
    }

    /// Checks the members while this one is the leader, and applies due changes.
    pub async fn run(self, core: Arc<Core>, stop: CancellationToken) {
        tokio::select! {
            () = stop.cancelled() => {}
            () = self.reconcile(&core) => {}
        }
    }

    async fn reconcile(&self, core: &Core) {
        let mut changes = core.role_changes();
        let mut announced = 0;
        loop {
            changes.mark_unchanged();
            if core.peers.local_member.member.witness && is_leading(core) {
                // A witness leads only until a member with state is up to date.
                leadership_transfer::transfer_leadership(core).await;
                tokio::time::sleep(WITNESS_CHECK_INTERVAL).await;
                continue;
            }
            let members = core.server_metrics().membership_config.nodes().count();
            if members > 1 && core.leads() {
                let choosing = self.choosing.lock().await;
                if let Some(voters) = voter_selection::next_voters(&self.situation(core)) {
                    tracing::info!("changing the voters to {voters:x?}");
                    let change = ChangeMembers::ReplaceAllVoters(voters);
                    if let Answer::Refused(why) = self.apply(core, change).await {
                        tracing::info!("cannot change the voters now: {why}");
                    }
                }
                drop(choosing);
                announced = update_witnesses(core, announced).await;
                tokio::select! {
                    () = core.peers.activity.tick(CHECK_INTERVAL) => {}
                    () = self.news.notified() => {}
                }
                continue;
            }
            // Only the leader of several members, with a quorum, has something to check.
            let leading = is_leading(core) && members > 1;
            tokio::select! {
                changed = changes.changed() => if changed.is_err() { return },
                () = self.news.notified() => {}
                () = tokio::time::sleep(CHECK_INTERVAL), if leading => {}
            }
        }
    }
}
/// Tells witnesses the last entry that all replicas have, if it has advanced.
async fn update_witnesses(core: &Core, announced: u64) -> u64 {
    let status = super::status::status(core);
    let (witnesses, replicas): (Vec<_>, Vec<_>) =
        status.members.iter().partition(|m| m.member.witness);
    let upto = replicas.iter().map(|m| m.matched.unwrap_or(0)).min();
    let upto = upto.unwrap_or(0);
    if witnesses.is_empty() || upto <= announced {
        return announced;
    }
    let vote = core.server_metrics().vote;
    let mut delivered = true;
    for witness in witnesses {
        let request = Request::Held { vote, upto };
        delivered &= core
            .peers
            .call(witness.number, &request, CHECK_INTERVAL)
            .await
            .is_ok();
    }
    if delivered { upto } else { announced }
}

fn is_leading(core: &Core) -> bool {
    core.server_metrics().state == ServerState::Leader
}

fn refuse(why: String) -> Answer {
    Answer::Refused(Refusal::Unfit(why))
}

fn node(core: &Core, number: NodeId) -> Option<Member> {
    let membership = core.server_metrics().membership_config;
    membership.membership().get_node(&number).cloned()
}

fn is_name_in_use(core: &Core, name: &str) -> bool {
    let mut members = super::status::status(core).members.into_iter();
    !name.is_empty()
        && members.any(|known| {
            known.member.name == name
                && known
                    .silence
                    .is_some_and(|silence| silence < voter_selection::PRESENT_SILENCE_MAX)
        })
}

fn votes(core: &Core, number: NodeId) -> bool {
    core.configs().iter().any(|voters| voters.contains(&number))
}

/// `situation` as it would be if `number` were not to vote.
fn without(situation: &Situation, number: NodeId) -> Situation {
    let mut situation = situation.clone();
    for member in &mut situation.members {
        member.standby |= member.number == number;
    }
    situation
}

fn situation(core: &Core, patience: Duration) -> Situation {
    let status = super::status::status(core);
    let unfinished = status.changing.then(|| core.configs().pop()).flatten();
    let contacts = &core.peers.activity;
    let members = status.members.into_iter().map(|member| MemberView {
        number: member.number,
        witness: member.member.witness,
        standby: member.member.standby,
        votes: member.votes,
        silence: if member.number == status.number {
            Duration::ZERO
        } else {
            contacts.silence(member.number)
        },
        lag: member.lag,
    });
    Situation {
        me: status.number,
        members: members.collect(),
        unfinished,
        patience,
    }
}
