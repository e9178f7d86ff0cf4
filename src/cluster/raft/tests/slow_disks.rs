//! Three voters on slow disks, in virtual time.

use super::net::{Cluster, create, has, put};
use crate::NodeId;
use crate::transport::wire::{Answer, Request};
use crate::types::Vote;
use coracle_store::disk::{Disk, DiskFile, DiskPool, IncomingFile, Lock};
use coracle_store::engine::{Engine, EngineError};
use coracle_store::{Expect, StdDisk, object_key};
use openraft::raft::VoteRequest;
use parking_lot::Mutex;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

/// Each use takes the next of these times, in milliseconds.
#[derive(Debug)]
struct SlowDisk(Mutex<Vec<u64>>);

impl Disk for SlowDisk {
    fn pool(&self) -> DiskPool {
        let mut times = self.0.lock();
        times.rotate_left(1);
        DiskPool::Here {
            before: Duration::from_millis(times[0]),
            after: Duration::ZERO,
        }
    }
    fn make_dir(&self, dir: &Path) -> io::Result<()> {
        StdDisk.make_dir(dir)
    }
    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        StdDisk.list(dir)
    }
    fn exists(&self, path: &Path) -> io::Result<bool> {
        StdDisk.exists(path)
    }
    fn create(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        StdDisk.create(path)
    }
    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        StdDisk.open(path)
    }
    fn receive(&self, path: &Path) -> io::Result<Box<dyn IncomingFile>> {
        StdDisk.receive(path)
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        StdDisk.rename(from, to)
    }
    fn remove(&self, path: &Path) -> io::Result<()> {
        StdDisk.remove(path)
    }
    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        StdDisk.sync_dir(dir)
    }
    fn free_bytes(&self, dir: &Path) -> io::Result<u64> {
        StdDisk.free_bytes(dir)
    }
    fn lock(&self, path: &Path) -> io::Result<Box<dyn Lock>> {
        StdDisk.lock(path)
    }
    fn engine(&self, dir: &Path, cache_bytes: u64) -> Result<Arc<dyn Engine>, EngineError> {
        StdDisk.engine(dir, cache_bytes)
    }
    fn set_engine_aside(&self, dir: &Path, aside: &Path) -> Result<(), EngineError> {
        StdDisk.set_engine_aside(dir, aside)
    }
}

/// Member 11 leads. The disks become slow when all members vote.
pub async fn cluster_with(times: [&[u64]; 3]) -> Cluster {
    start_with(Cluster::new(), times).await
}

pub async fn start_with(mut cluster: Cluster, times: [&[u64]; 3]) -> Cluster {
    let disks = times.map(|_| Arc::new(SlowDisk(Mutex::new(vec![1]))));
    for (number, disk) in (11..).zip(&disks) {
        cluster.start_on(number, false, disk.clone()).await;
        if number == 11 {
            cluster[11].create_cluster().await.unwrap();
        } else {
            cluster.join(number).await;
        }
    }
    cluster.voters(3).await;
    assert_eq!(write_for(&cluster, 11, 1).await, 0);

    for (disk, times) in disks.iter().zip(times) {
        *disk.0.lock() = times.to_vec();
    }
    cluster
}

fn term(cluster: &Cluster) -> u64 {
    let members = cluster.members.values();
    members
        .map(|raft| raft.core.server_metrics().vote.leader_id.term)
        .max()
        .unwrap()
}

/// Writes and reads through one member, and returns how often that failed.
async fn write_for(cluster: &Cluster, member: NodeId, seconds: u64) -> usize {
    let end = Instant::now() + Duration::from_secs(seconds);
    let mut failures = 0;
    while Instant::now() < end {
        let written = cluster[member]
            .writer
            .commit(put("key", "x", Expect::Absent))
            .await;
        failures += usize::from(written.is_err() || cluster[member].read_index().await.is_err());
        sleep(Duration::from_millis(500)).await;
    }
    failures
}

#[tokio::test(start_paused = true)]
async fn a_rotation_removes_the_key_of_a_write_that_is_under_way() {
    let cluster = cluster_with([&[1]; 3]).await;
    *cluster.net.delay.lock() = Duration::from_millis(100);
    let leader = &cluster[11];
    let rotation = async {
        // The write is in the leader's log by then, and not committed.
        sleep(Duration::from_millis(20)).await;
        leader.encryption_at_rest().rotate().await.unwrap()
    };

    let ((), status) = tokio::join!(create(leader, "secrets/0"), rotation);
    let [key] = &status.keys[..] else {
        panic!("{status:?}");
    };
    assert_eq!(key.secrets, 1);
    cluster.close().await;
}

#[tokio::test(start_paused = true)]
async fn a_join_goes_on_while_its_snapshot_arrives() {
    const TIMEOUT: Duration = Duration::from_secs(5);
    let mut cluster = Cluster::new();
    cluster.profile.log_entries = 4;
    for number in [11, 12] {
        let disk = Arc::new(SlowDisk(Mutex::new(vec![1])));
        cluster.start_on(number, false, disk).await;
    }
    cluster[11].create_cluster().await.unwrap();
    for number in 0..40 {
        let txn = put(&format!("a/{number}"), &"x".repeat(100_000), Expect::Absent);
        cluster[11].writer.commit(txn).await.unwrap();
    }

    let permits = Arc::new(Semaphore::new(0));
    *cluster.net.chunk_permits.lock() = Some(Arc::clone(&permits));
    let slow_link = async {
        for _ in 0..15 {
            sleep(Duration::from_secs(2)).await;
            permits.add_permits(1);
        }
        permits.close();
    };
    let (joined, ()) = tokio::join!(cluster[12].join(&[11], TIMEOUT), slow_link);

    joined.unwrap();
    assert!(cluster.net.chunk_offsets.lock().len() >= 16);
    assert!(has(&cluster[12], "a/39"));
    cluster.close().await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_stays_unless_a_quorum_is_quicker() {
    let busy: &[u64] = &[400, 900, 4000, 700, 2500];
    for times in [
        [busy, &[1500, 600, 3500], &[800, 2000]],
        [busy, busy, &[1]],
        [&[1], busy, busy],
        [&[800], &[1], &[1]],
    ] {
        let cluster = cluster_with(times).await;
        let before = term(&cluster);

        let failures = write_for(&cluster, 12, 150).await;

        assert_eq!((term(&cluster), failures), (before, 0), "{times:?}");
        cluster.close().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_leader_hands_over_once() {
    for (flush_ms, seconds) in [(15_000, 4), (1500, 150)] {
        let cluster = cluster_with([&[flush_ms], &[5], &[5]]).await;
        let before = term(&cluster);
        let began = Instant::now();

        write_for(&cluster, 12, seconds).await;

        assert!(began.elapsed().as_secs() <= seconds + 1);
        assert_eq!(term(&cluster), before + 1, "{flush_ms}");
        assert_ne!(cluster.leader().await, 11);
        cluster.close().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_successor_gets_the_vote_of_a_member_that_already_knows_its_term() {
    let cluster = cluster_with([&[1]; 3]).await;
    let voter = &cluster[12].core;
    let handed_over = Some(voter.server_metrics().vote);
    let request = VoteRequest {
        vote: Vote::new(term(&cluster) + 1, 13),
        last_log_id: voter.last_log(),
        leadership_transfer_from: handed_over,
    };
    voter.raft.vote(request.clone()).await.unwrap();

    let request = Request::Vote {
        request,
        handed_over,
    };
    let answer = cluster[13]
        .core
        .peers
        .call(12, &request, Duration::from_secs(1))
        .await;

    assert!(
        matches!(&answer, Ok(Answer::Vote(vote)) if vote.vote_granted),
        "{answer:?}"
    );
    cluster.close().await;
}

#[tokio::test(start_paused = true)]
async fn slow_voters_elect_a_leader() {
    for (second, third) in [(3000, 3000), (1, 5000), (2500, 600)] {
        let cluster = cluster_with([&[1], &[second], &[third]]).await;
        let before = term(&cluster);

        cluster.net.isolate(11);
        write_for(&cluster, 12, 40).await;

        assert_eq!(write_for(&cluster, 12, 10).await, 0, "{second} {third}");
        assert_eq!(term(&cluster), before + 1, "{second} {third}");
        cluster.close().await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_quorum_is_confirmed_during_a_flush() {
    let cluster = cluster_with([&[4000]; 3]).await;
    let confirming = async {
        sleep(Duration::from_secs(1)).await;
        for raft in cluster.members.values() {
            let confirmed =
                tokio::time::timeout(Duration::from_millis(200), raft.writer.confirm_quorum());
            assert_eq!(confirmed.await, Ok(Ok(())));
        }
    };

    tokio::join!(write_for(&cluster, 11, 1), confirming);
    cluster.close().await;
}

#[tokio::test(start_paused = true)]
async fn the_state_waits_for_its_own_log_although_the_others_have_committed() {
    // The flush is slow, and applying would be quick.
    let cluster = cluster_with([&[1, 2000, 1, 1, 1], &[1], &[1]]).await;
    let checking = async {
        sleep(Duration::from_secs(1)).await;
        assert!(has(&cluster[12], "a"));
        assert!(!has(&cluster[11], "a"));
    };

    tokio::join!(create(&cluster[11], "a"), checking);
    cluster.close().await;
}

#[tokio::test(start_paused = true)]
async fn a_vote_is_stored_after_the_entries_before_it() {
    let cluster = cluster_with([&[1], &[1], &[1, 2000, 1, 1, 1]]).await;
    create(&cluster[11], "a").await;
    sleep(Duration::from_millis(100)).await;
    let follower = &cluster[13];
    assert!(follower.segments.lock().last() < follower.last_log_index());

    follower.core.abstain_upto(term(&cluster) + 1).await;

    assert_eq!(follower.segments.lock().last(), follower.last_log_index());
    cluster.close().await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_with_a_stuck_disk_is_replaced_without_a_transfer() {
    let cluster = cluster_with([&[1]; 3]).await;
    cluster[11].core.peers.disk_stall.set_full(true);

    // Its reads must not keep the followers either.
    let reading = async {
        loop {
            let _ = cluster[11].read_index().await;
            sleep(Duration::from_millis(100)).await;
        }
    };
    let _ = tokio::time::timeout(Duration::from_secs(5), reading).await;

    assert_ne!(cluster.leader().await, 11);
    cluster.close().await;
}

#[tokio::test(start_paused = true)]
async fn the_state_is_not_written_while_the_log_waits_for_the_disk() {
    let cluster = cluster_with([&[1]; 3]).await;
    let member = &cluster[12];
    let is_written = || member.rows.get(&object_key("a")).unwrap().is_some();
    let interval = Duration::from_millis(cluster.profile.flush_ms);
    sleep(interval * 2).await;
    create(member, "a").await;

    let flushing = member.core.peers.disk_stall.begin();
    sleep(interval * 2).await;
    assert!(!is_written());

    drop(flushing);
    sleep(interval / 10).await;
    assert!(is_written());
    cluster.close().await;
}
