//! Tests of several members with network failures.

use super::net::{Cluster, create, eventually, has, put};
use crate::{Raft, WriteError};
use coracle_store::{Expect, TxnOutcome};
use openraft::ServerState;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

#[tokio::test]
async fn every_member_writes_and_reads() {
    let cluster = Cluster::of(3).await;
    for number in [11, 12, 13] {
        let key = format!("a/{number}");
        create(&cluster[number], &key).await;
        assert!(has(&cluster[number], &key), "a writer sees its own write");
        for reader in [11, 12, 13] {
            cluster[reader].read_index().await.unwrap();
            assert!(
                has(&cluster[reader], &key),
                "{reader} reads {number}'s write"
            );
        }
    }
    cluster.close().await;
}

// In virtual time, so that a busy machine does not delay the next write.
#[tokio::test(start_paused = true)]
async fn a_stream_of_writes_costs_one_message_for_each_follower() {
    const WRITES: usize = 200;
    let cluster = Cluster::of(3).await;
    let leader = cluster.leader().await;
    // Members read when they join, and for a while get all news at once.
    tokio::time::sleep(Duration::from_secs(2)).await;
    let before = cluster.net.calls.load(Ordering::Relaxed);
    for number in 0..WRITES {
        create(&cluster[leader], &format!("a/{number}")).await;
    }
    let calls = cluster.net.calls.load(Ordering::Relaxed) - before;
    assert!(calls < WRITES * 3, "{calls}");
    for follower in cluster.others(leader) {
        let last = format!("a/{}", WRITES - 1);
        eventually("the last write", || {
            has(&cluster[follower], &last).then_some(())
        })
        .await;
    }
    cluster.close().await;
}

#[tokio::test(start_paused = true)]
async fn an_idle_leader_keeps_its_term_with_one_append_a_second_and_is_replaced_if_it_hears_nobody()
{
    let cluster = Cluster::of(3).await;
    let leader = cluster.leader().await;
    let term = || cluster[leader].watch_leadership().leading_term().unwrap();
    tokio::time::sleep(Duration::from_secs(3)).await;
    let first_term = term();
    cluster.net.appends.store(0, Ordering::Relaxed);
    tokio::time::sleep(Duration::from_secs(30)).await;
    let appends = cluster.net.appends.load(Ordering::Relaxed);
    assert!((58..=62).contains(&appends), "{appends}");
    assert_eq!(term(), first_term);

    let others = cluster.others(leader);
    for follower in &others {
        cluster.net.cut(*follower, leader);
    }
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert!(others.iter().any(|other| cluster[*other].core.leads()));
    cluster.close().await;
}

#[tokio::test]
async fn the_leader_dies_and_writes_go_on() {
    let cluster = Cluster::of(3).await;
    let leader = cluster.leader().await;
    let others = cluster.others(leader);
    create(&cluster[others[0]], "before").await;
    cluster.net.isolate(leader);
    create(&cluster[others[0]], "after").await;
    assert!(has(&cluster[others[0]], "before"));
    // A disconnected member returns an error instead of old state, and accepts no writes.
    cluster[leader].read_index().await.unwrap_err();
    cluster.net.heal();
    cluster[leader].read_index().await.unwrap();
    assert!(has(&cluster[leader], "after"));
    cluster.close().await;
}

#[tokio::test]
async fn nothing_acknowledged_is_lost_when_leaders_are_cut_off_under_load() {
    let cluster = Cluster::of(5).await;
    let acknowledged = Arc::new(Mutex::new(Vec::new()));
    let stop = CancellationToken::new();
    let writers: Vec<_> = cluster
        .members
        .iter()
        .map(|(number, raft)| {
            let (number, writer) = (*number, raft.writer.clone());
            let (acknowledged, stop) = (Arc::clone(&acknowledged), stop.clone());
            tokio::spawn(async move {
                for n in 0.. {
                    if stop.is_cancelled() {
                        return;
                    }
                    let key = format!("w/{number}/{n}");
                    let done = writer.commit(put(&key, "x", Expect::Absent)).await;
                    if let Ok(TxnOutcome::Committed { .. }) = done {
                        acknowledged.lock().push(key);
                    }
                }
            })
        })
        .collect();
    for _ in 0..3 {
        let before = acknowledged.lock().len();
        eventually("writes", || {
            (acknowledged.lock().len() > before + 50).then_some(())
        })
        .await;
        let leader = cluster.leader().await;
        cluster.net.isolate(leader);
        let others = cluster.others(leader);
        eventually("another leader", || {
            others
                .iter()
                .any(|other| cluster[*other].status().leads)
                .then_some(())
        })
        .await;
        cluster.net.heal();
    }
    stop.cancel();
    for writer in writers {
        writer.await.unwrap();
    }
    let acknowledged = acknowledged.lock().clone();
    for raft in cluster.members.values() {
        raft.read_index().await.unwrap();
        for key in &acknowledged {
            assert!(has(raft, key), "{key} was acknowledged");
        }
    }
    cluster.close().await;
}

#[tokio::test]
async fn a_flapping_member_does_not_depose_the_leader() {
    let cluster = Cluster::of(3).await;
    let leader = cluster.leader().await;
    let term = cluster[leader].status().term;
    let flapping = cluster.others(leader)[0];
    for n in 0..3 {
        cluster.net.isolate(flapping);
        tokio::time::sleep(Duration::from_millis(1500)).await;
        create(&cluster[leader], &format!("a/{n}")).await;
        cluster.net.heal();
        cluster[flapping].read_index().await.unwrap();
        assert!(has(&cluster[flapping], &format!("a/{n}")));
    }
    let status = cluster[leader].status();
    assert_eq!((status.leader, status.term), (Some(leader), term));
    cluster.close().await;
}

#[tokio::test]
async fn a_leader_that_stops_hands_over() {
    let mut cluster = Cluster::of(3).await;
    let leader = cluster.leader().await;
    let others = cluster.others(leader);
    create(&cluster[others[0]], "before").await;
    cluster.stop(leader).await;
    let next = cluster.leader().await;
    assert!(others.contains(&next));
    // It was asked to lead, so the others did not wait for a timeout.
    create(&cluster[others[0]], "after").await;
    create(&cluster[others[1]], "after too").await;
    // It returns as a member.
    cluster.start(leader).await;
    cluster[leader].read_index().await.unwrap();
    assert!(has(&cluster[leader], "after too"));
    cluster.close().await;
}

/// Sending and installing the state takes so long that a short log would no longer reach back.
#[tokio::test]
async fn a_new_member_gets_a_snapshot_while_writes_go_on_and_the_link_breaks() {
    let mut cluster = Cluster::new();
    cluster.profile.log_entries = 40;
    cluster.start(11).await;
    cluster[11].create_cluster().await.unwrap();
    let text = "x".repeat(20_000);
    for n in 0..120 {
        let txn = put(&format!("a/{n:03}"), &text, Expect::Absent);
        cluster[11].writer.commit(txn).await.unwrap();
    }
    eventually("a shorter log", || {
        cluster[11].status().purged.filter(|n| *n > 50)
    })
    .await;
    let stop = CancellationToken::new();
    let (writer, stopped) = (cluster[11].writer.clone(), stop.clone());
    let writing = tokio::spawn(async move {
        let mut count = 0;
        while !stopped.is_cancelled() {
            let txn = put(&format!("b/{count}"), "x", Expect::Absent);
            writer.commit(txn).await.unwrap();
            count += 1;
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        count
    });
    *cluster.net.delay.lock() = Duration::from_millis(10);
    cluster.start(12).await;
    let cuts = async {
        for _ in 0..3 {
            tokio::time::sleep(Duration::from_millis(120)).await;
            cluster.net.isolate(12);
            tokio::time::sleep(Duration::from_millis(60)).await;
            cluster.net.heal();
        }
    };
    tokio::join!(cluster.join(12), cuts);
    stop.cancel();
    let count = writing.await.unwrap();
    cluster[12].read_index().await.unwrap();
    assert_eq!(cluster[12].store.revision(), cluster[11].store.revision());
    assert!(has(&cluster[12], "a/119") && has(&cluster[12], &format!("b/{}", count - 1)));
    cluster.close().await;
}

#[tokio::test]
async fn the_voting_one_of_two_servers_can_leave() {
    let mut cluster = Cluster::of(1).await;
    let alone = cluster[11].control().demote(11).await.unwrap_err();
    assert!(alone.to_string().contains("only voter"), "{alone}");
    cluster.start(12).await;
    cluster.join(12).await;

    cluster[11].control().demote(11).await.unwrap();
    cluster.stop(11).await;
    create(&cluster[12], "after the demotion").await;

    cluster.start(13).await;
    cluster.join(13).await;
    cluster[13].control().remove(12).await.unwrap();
    cluster.stop(12).await;
    create(&cluster[13], "after the removal").await;
    cluster.close().await;
}

#[tokio::test]
async fn a_retired_member_never_leads_again() {
    let mut cluster = Cluster::of(1).await;
    cluster[11].control().retire().await;
    assert!(!cluster[11].status().leads);

    cluster.stop(11).await;
    cluster.start(11).await;
    cluster[11].create_cluster().await.unwrap();
    let write = cluster[11]
        .writer
        .commit(put("a", "a", Expect::Absent))
        .await;
    assert!(matches!(write, Err(WriteError::NoLeader)), "{write:?}");
    cluster.close().await;
}

#[tokio::test]
async fn members_are_demoted_promoted_and_removed() {
    let mut cluster = Cluster::of(3).await;
    cluster.start(14).await;
    cluster.join(14).await;
    let leader = cluster.leader().await;
    let other = cluster.others(leader)[0];
    cluster[other].control().demote(leader).await.unwrap();
    let next = cluster.leader().await;
    assert_ne!(next, leader);
    let votes = |cluster: &Cluster, number| {
        let status = cluster[next].status();
        status.members.iter().any(|m| m.number == number && m.votes)
    };
    eventually("the seat is given away", || {
        (votes(&cluster, 14) && !votes(&cluster, leader)).then_some(())
    })
    .await;
    cluster[other].control().remove(leader).await.unwrap();
    cluster.stop(leader).await;
    eventually("it is gone", || {
        let status = cluster[next].status();
        status
            .members
            .iter()
            .all(|m| m.number != leader)
            .then_some(())
    })
    .await;
    create(&cluster[14], "after").await;
    cluster.close().await;
}

#[tokio::test]
async fn two_boards_and_a_witness_survive_the_loss_of_the_one_that_led() {
    let mut cluster = Cluster::new();
    cluster.start(11).await;
    cluster[11].create_cluster().await.unwrap();
    cluster.start(12).await;
    cluster.join(12).await;
    cluster.start_as(13, true).await;
    cluster.join(13).await;
    cluster.voters(3).await;
    create(&cluster[12], "with both").await;
    let (leader, other) = match cluster.leader().await {
        12 => (12, 11),
        _ => (11, 12),
    };
    cluster.net.isolate(other);
    for n in 0..20 {
        create(&cluster[leader], &format!("with the witness/{n}")).await;
    }
    assert!(!has(&cluster[other], "with the witness/19"));
    assert!(
        !has(&cluster[13], "with the witness/19"),
        "a witness holds no objects"
    );
    cluster.net.isolate(leader);
    cluster.net.heal_between(other, 13);
    create(&cluster[other], "after").await;
    assert!(has(&cluster[other], "with the witness/19"));
    assert!(cluster[other].status().leads);
    cluster.net.heal();
    cluster[leader].read_index().await.unwrap();
    assert!(has(&cluster[leader], "after"));
    cluster.close().await;
}

#[tokio::test]
async fn what_a_witness_had_to_drop_is_waited_for_and_not_lost() {
    let mut cluster = Cluster::new();
    cluster.profile.log_entries = 20;
    cluster.start(11).await;
    cluster[11].create_cluster().await.unwrap();
    cluster.start(12).await;
    cluster.join(12).await;
    cluster.start_as(13, true).await;
    cluster.join(13).await;
    cluster.voters(3).await;
    let (leader, other) = match cluster.leader().await {
        12 => (12, 11),
        _ => (11, 12),
    };
    cluster.net.isolate(other);
    // More than twice the witness's limit: writes continue all the same.
    for n in 0..150 {
        create(&cluster[leader], &format!("with the witness/{n}")).await;
    }
    eventually("the witness's log is bounded", || {
        let status = cluster[13].status();
        let held = status.last_log? - status.purged.unwrap_or(0);
        (held <= 2 * 20 + 1).then_some(())
    })
    .await;
    cluster.net.isolate(leader);
    cluster.net.heal_between(other, 13);
    // No present member has the missing entries, so it does not lead and shows no old state as current.
    cluster[other].read_index().await.unwrap_err();
    assert!(!cluster[other].status().leads);
    cluster.net.heal();
    create(&cluster[other], "after").await;
    for n in 0..150 {
        assert!(has(&cluster[other], &format!("with the witness/{n}")));
    }
    cluster.close().await;
}

#[tokio::test]
async fn a_store_of_one_node_becomes_a_member_under_its_keys_number() {
    let mut cluster = Cluster::new();
    let dir = cluster.dir.path().join("11");
    let raft = Raft::open_single_node(&dir, &cluster.profile)
        .await
        .unwrap();
    create(&raft, "before").await;
    raft.close().await;
    for _ in 0..2 {
        cluster.start(11).await;
        cluster[11].create_cluster().await.unwrap();
        let members = cluster[11].status().members;
        assert_eq!(members.iter().map(|m| m.number).collect::<Vec<_>>(), [11]);
        assert!(has(&cluster[11], "before"));
        cluster.stop(11).await;
    }
    cluster.close().await;
}

/// A server that does not see itself among the members would ask its old peers to join, as long as they are dead.
#[tokio::test]
async fn a_member_knows_its_cluster_as_soon_as_it_is_open() {
    let mut cluster = Cluster::of(3).await;
    for _ in 0..5 {
        cluster.stop(12).await;
        cluster.start(12).await;
        let status = cluster[12].status();
        assert_eq!(status.members.len(), 3, "{status:?}");
    }
    cluster.close().await;
}

/// Others may have entries that it lost in a power cut: it must not write new ones in their places.
#[tokio::test]
async fn a_leader_that_starts_again_needs_votes_first() {
    let mut cluster = Cluster::of(3).await;
    let leader = cluster.leader().await;
    let term = cluster[leader].status().term;
    let others = cluster.others(leader);
    for other in &others {
        cluster.stop(*other).await;
    }
    // No other member can take over.
    cluster.stop(leader).await;
    cluster.start(leader).await;
    let metrics = cluster[leader].core.server_metrics();
    assert_ne!(metrics.state, ServerState::Leader, "{metrics:?}");
    for other in others {
        cluster.start(other).await;
    }
    create(&cluster[leader], "after").await;
    assert!(cluster[leader].status().term > term);
    cluster.close().await;
}

#[tokio::test]
async fn a_slow_link_is_no_dead_leader() {
    let cluster = Cluster::of(3).await;
    let leader = cluster.leader().await;
    let term = cluster[leader].status().term;
    *cluster.net.delay.lock() = Duration::from_millis(150);
    for n in 0..5 {
        create(&cluster[cluster.others(leader)[0]], &format!("a/{n}")).await;
    }
    assert_eq!(cluster[leader].status().term, term);
    *cluster.net.delay.lock() = Duration::ZERO;
    cluster.close().await;
}

#[tokio::test]
async fn a_leader_reads_alone_only_while_nobody_else_can_be_elected() {
    let cluster = Cluster::of(3).await;
    let leader = cluster.leader().await;
    let read = || cluster[leader].writer.read_index();
    // On a busy machine the lease may be over before the second read.
    let mut has_read_alone = false;
    for _ in 0..10 {
        cluster.net.heal();
        let _ = read().await;
        cluster.net.isolate(leader);
        has_read_alone =
            tokio::time::timeout(Duration::from_millis(200), read()).await == Ok(Ok(()));
        if has_read_alone {
            break;
        }
    }
    assert!(has_read_alone);
    create(&cluster[cluster.others(leader)[0]], "after").await;
    assert!(read().await.is_err(), "the old leader missed a write");
    cluster.close().await;
}

#[tokio::test(start_paused = true)]
async fn the_leaders_messages_wake_no_task_that_waits_for_a_role() {
    let cluster = Cluster::of(3).await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    let follower = &cluster[cluster.others(cluster.leader().await)[0]];
    let changes = follower.core.role_changes();

    create(follower, "a").await;

    assert!(!changes.has_changed().unwrap());
    cluster.close().await;
}
