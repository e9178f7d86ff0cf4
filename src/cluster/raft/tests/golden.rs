//! The bytes of released versions, on the wire and on disk. The `serde` implementations of openraft 0.9 wrote
//! `golden.txt`. Add a line for a new message, and never change one.

use crate::election::pre_vote::Verdict;
use crate::format::Frozen;
use crate::log::{decode, encode};
use crate::state_machine::Progress;
use crate::transport::wire::{self, Answer, AppendAnswer, Change, Position, Refusal, Request};
use crate::types::{Entry, LogId, Membership, SnapshotMeta, StoredMembership, Vote};
use crate::{Member, NodeId, Proposal};
use bytes::Bytes;
use coracle_store::digest_engine::Digest;
use coracle_store::{Expect, Key, Op, Revision, TxnOutcome};
use openraft::EntryPayload;
use openraft::raft::{AppendEntriesRequest, VoteRequest, VoteResponse};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::Duration;

const LEADER: NodeId = 0xfedc_ba98_7654_3210;

fn golden(name: &str) -> Vec<u8> {
    let mut lines = include_str!("golden.txt").lines();
    let bytes = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
    let bytes = bytes.expect(name).split(' ');
    bytes
        .map(|byte| u8::from_str_radix(byte, 16).unwrap())
        .collect()
}

fn check_message<T: Serialize + DeserializeOwned + Debug>(name: &str, message: &T) {
    let bytes = golden(name);
    assert_eq!(wire::encode(message).unwrap(), bytes, "{name}");

    let decoded: T = wire::decode(&bytes).expect(name);
    assert_eq!(format!("{decoded:?}"), format!("{message:?}"));
}

fn check_record<T: Frozen + Debug + PartialEq>(name: &str, record: &T) {
    let bytes = golden(name);
    assert_eq!(encode(record).unwrap(), bytes, "{name}");
    assert_eq!(&decode::<T>(&bytes).unwrap(), record);
}

fn log_id(index: u64) -> LogId {
    LogId::new_term_index(300, index)
}

fn member() -> Member {
    Member {
        name: "pi 1".into(),
        addresses: vec!["10.0.0.1:7443".parse().unwrap()],
        witness: true,
        standby: true,
    }
}

/// A change of the voters, and a learner.
fn membership() -> Membership {
    let nodes = BTreeMap::from([
        (2, member()),
        (3, Member::default()),
        (LEADER, Member::default()),
    ]);
    Membership::new(vec![[LEADER].into(), [2, LEADER].into()], nodes).unwrap()
}

fn proposal() -> Proposal {
    let mut txn = super::write_of("a", "x");
    let expect = Expect::Revision(Revision(9));
    txn.ops.push(Op::Delete {
        key: Key("b".into()),
        expect,
    });
    txn.ops.push(Op::Check {
        key: Key("c".into()),
        expect,
    });
    Proposal {
        txns: vec![txn].into(),
    }
}

fn entries() -> Vec<Entry> {
    let payloads = [
        EntryPayload::Blank,
        EntryPayload::Normal(proposal()),
        EntryPayload::Membership(membership()),
    ];
    let entries = (1001..).zip(payloads);
    entries
        .map(|(index, payload)| Entry {
            log_id: log_id(index),
            payload,
        })
        .collect()
}

fn meta() -> SnapshotMeta {
    SnapshotMeta {
        last_log_id: Some(log_id(1000)),
        last_membership: StoredMembership::new(Some(log_id(7)), membership()),
    }
}

#[test]
fn records_keep_their_bytes() {
    for (name, entry) in ["blank entry", "writes entry", "membership entry"]
        .into_iter()
        .zip(entries())
    {
        check_record(name, &entry);
    }

    check_record("vote row", &Some(Vote::new_committed(300, LEADER)));
    check_record("abstention row", &Some(crate::log::abstention(300)));
    check_record("purge row", &Some(log_id(1000)));

    let progress = Progress {
        applied: meta().last_log_id,
        membership: meta().last_membership,
    };
    check_record("tag of state and snapshots", &progress);
    check_record("tag of backups", &Progress::default());
}

#[test]
fn requests_keep_their_bytes() {
    let vote = Vote::new_committed(300, LEADER);
    let last = Some(log_id(1000));
    let append = AppendEntriesRequest {
        vote,
        prev_log_id: last,
        entries: entries(),
        leader_commit: Some(log_id(999)),
    };
    let candidacy = Request::Vote {
        request: VoteRequest::new(Vote::new(301, 2), last),
        handed_over: Some(vote),
    };
    let chunk = Request::SnapshotChunk {
        vote,
        meta: meta(),
        offset: 5,
        data: Bytes::from_static(b"rows"),
        done: true,
    };

    for (name, request) in [
        ("append", Request::Append(append)),
        ("vote", candidacy),
        ("pre-vote", Request::PreVote { last }),
        ("beat", Request::Beat { vote }),
        ("confirm", Request::Confirm { vote }),
        ("write", Request::Write(proposal())),
        ("read point", Request::ReadPoint),
        ("hand over", Request::HandOver { vote }),
        ("snapshot", Request::SnapshotBegin { vote, meta: meta() }),
        ("chunk", chunk),
        ("admit", Request::Admit(member())),
        ("promote", Request::Change(Change::Promote(2))),
        ("demote", Request::Change(Change::Demote(2))),
        ("remove", Request::Change(Change::Remove(2))),
        ("held", Request::Held { vote, upto: 5 }),
        ("promise", Request::Promise { vote }),
        ("position", Request::Position),
        ("rejoin", Request::Rejoin(member())),
        ("reverted", Request::Reverted { vote }),
        ("digest", Request::Digest(Revision(9))),
        ("flush time", Request::FlushTime),
    ] {
        check_message(&format!("request {name}"), &request);
    }
}

#[test]
fn answers_keep_their_bytes() {
    let vote = Vote::new(301, 2);
    let last = Some(log_id(1000));
    let outcomes = vec![
        TxnOutcome::Committed {
            revision: Revision(9),
        },
        TxnOutcome::Conflict {
            key: Key("a".into()),
            current: Some(Revision(8)),
        },
    ];
    let mut digest = Digest::default();
    digest.add(b"key", b"value");

    for (name, answer) in [
        ("success", Answer::Append(AppendAnswer::Success)),
        (
            "partial",
            Answer::Append(AppendAnswer::PartialSuccess(last)),
        ),
        ("conflict", Answer::Append(AppendAnswer::Conflict)),
        (
            "higher vote",
            Answer::Append(AppendAnswer::HigherVote(vote)),
        ),
        ("vote", Answer::Vote(VoteResponse::new(vote, last, true))),
        ("pre-vote", Answer::PreVote(Verdict::Yes)),
        ("leader lives", Answer::PreVote(Verdict::LeaderLives)),
        ("log behind", Answer::PreVote(Verdict::LogBehind)),
        ("not voter", Answer::PreVote(Verdict::NotVoter)),
        ("yes", Answer::Yes),
        ("no", Answer::No),
        ("written", Answer::Written { outcomes, index: 5 }),
        ("read point", Answer::ReadPoint { index: 5 }),
        ("snapshot from", Answer::SnapshotFrom { offset: 5 }),
        ("snapshot kept", Answer::SnapshotKept { vote }),
        ("position", Answer::Position(Position { term: 301, last })),
        ("digest", Answer::Digest(Some(digest))),
        ("flush time", Answer::FlushTime(Duration::from_millis(1500))),
    ] {
        check_message(&format!("answer {name}"), &answer);
    }
}

#[test]
fn refusals_keep_their_bytes() {
    for (name, refusal) in [
        ("not leader", Refusal::NotLeader { leader: Some(2) }),
        ("unknown", Refusal::Unknown("why".into())),
        ("disk", Refusal::Disk("why".into())),
        ("invalid", Refusal::Invalid("why".into())),
        ("busy", Refusal::Busy),
        ("closed", Refusal::Closed),
        ("not understood", Refusal::NotUnderstood),
        ("unfit", Refusal::Unfit("why".into())),
        ("not member", Refusal::NotMember),
    ] {
        check_message(&format!("refusal {name}"), &Answer::Refused(refusal));
    }
}

#[test]
fn a_member_that_never_voted_is_understood() {
    let vote: Vote = decode(&golden("no vote")).unwrap();
    assert_eq!(vote, crate::log::abstention(0));
}
