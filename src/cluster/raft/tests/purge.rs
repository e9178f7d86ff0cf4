//! Stores whose purge position is ahead of their state, as a crash of an earlier version left them, and purged records
//! that are still in a file.

use super::net::{Cluster, create, has};
use super::{copy_tree, store_profile, write_of};
use crate::log::disk_stall::DiskStall;
use crate::log::watermark::Watermark;
use crate::log::{Log, compaction, encode};
use crate::repair::State;
use crate::repair::set_aside::REJOIN;
use crate::snapshot::local;
use crate::{OpenError, Raft, recover};
use coracle_store::engine::{Batch, Engine};
use coracle_store::{OWNER, Revision, SledEngine, StdDisk};
use std::path::Path;
use std::sync::Arc;

async fn write(raft: &Raft, keys: std::ops::Range<u64>) {
    for key in keys {
        let txn = write_of(&format!("secrets/{key}"), "x");
        raft.writer.commit(txn).await.unwrap();
    }
}

/// Five writes are in the state. Five more are only in the log, which counts as purged.
async fn crash_during_purge(dir: &Path) {
    let running = tempfile::tempdir().unwrap();
    let mut profile = store_profile();
    profile.flush_ms = 3_600_000;
    let raft = Raft::open_single_node(running.path(), &profile)
        .await
        .unwrap();
    write(&raft, 0..5).await;
    raft.applier.flush().unwrap();
    write(&raft, 5..10).await;
    let wait = raft.core.raft.wait(None);
    let metrics = wait.metrics(
        |m| m.last_applied.is_some_and(|id| id.index >= 11),
        "applied",
    );
    let last = metrics.await.unwrap().last_applied;
    copy_tree(running.path(), dir);
    raft.close().await;
    let engine = SledEngine::open(&dir.join("db"), 1 << 20).unwrap();
    let mut batch = Batch::default();
    batch.put(vec![OWNER, b'p'], encode(&last).unwrap());
    engine.write(batch).unwrap();
    engine.flush().unwrap();
    crate::mark_for_migration(dir).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn entries_that_the_state_lacks_are_applied_while_their_files_exist() {
    let dir = tempfile::tempdir().unwrap();
    crash_during_purge(dir.path()).await;
    let raft = Raft::open_single_node(dir.path(), &store_profile())
        .await
        .unwrap();
    assert_eq!(raft.store.revision(), Revision(10));
    raft.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_entries_are_reported_with_a_remedy_that_works() {
    let (dir, profile) = (tempfile::tempdir().unwrap(), store_profile());
    crash_during_purge(dir.path()).await;
    std::fs::rename(dir.path().join("log"), dir.path().join("deleted")).unwrap();
    let error = Raft::open_single_node(dir.path(), &profile)
        .await
        .unwrap_err();
    assert!(
        matches!(error, OpenError::MissingEntries { missing: 5, .. }),
        "{error}"
    );
    assert_eq!(
        recover(
            std::sync::Arc::new(coracle_store::StdDisk),
            dir.path(),
            &profile,
            100,
            || Ok(()),
        )
        .await
        .unwrap()
        .missing,
        5
    );
    let raft = Raft::open_single_node(dir.path(), &profile).await.unwrap();
    assert_eq!(raft.store.revision(), Revision(105));
    raft.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_truncation_needs_no_key_of_a_purged_record() {
    let dir = tempfile::tempdir().unwrap();
    let raft = Raft::open_single_node(dir.path(), &store_profile())
        .await
        .unwrap();
    write(&raft, 0..1).await;
    let keys = Arc::clone(raft.encrypted_engine.keys());
    keys.rotate().unwrap();
    write(&raft, 1..2).await;
    let (lease, _leases) = tokio::sync::mpsc::channel(1);
    let state = State {
        rows: Arc::clone(&raft.rows),
        sealed: Arc::clone(&raft.encrypted_engine),
        applier: Arc::clone(&raft.applier),
        progress: crate::state_machine::Progress::default(),
        log_start: 0,
        term: None,
    };
    let files = super::segments(&dir.path().join("log")).unwrap();
    let watermark = Watermark::open(&StdDisk, dir.path()).unwrap();
    let stall = Arc::new(DiskStall::default());
    let log = Log::open(Arc::new(StdDisk), &state, files, watermark, stall, lease);
    let log = log.unwrap();
    let second = log.last().unwrap();
    let first = openraft::LogId::new(second.leader_id, second.index - 1);
    log.purge(first).await.unwrap();
    assert_eq!(keys.remove_unused(&[]).unwrap(), 1);
    log.truncate_after(Some(first)).await.unwrap();
    assert_eq!(log.last(), Some(first));
    drop(log);
    raft.close().await;
}

/// Leaves the log as a rotation does if a write arrives before its purge: the file keeps the records of the removed key.
async fn rotate_beside_a_write(raft: &Raft) {
    let sealed = &raft.encrypted_engine;
    sealed.keys().rotate().unwrap();
    let reencrypt = || sealed.reencrypt(&[], usize::MAX);
    raft.applier.while_paused(reencrypt).unwrap();
    sealed.write_proof().unwrap();

    let upto = raft.last_log_index().unwrap();
    create(raft, "secrets/100").await;
    raft.local_snapshot.renew(&raft.core.raft).await;
    assert!(compaction::purge_upto(&raft.core.raft, upto).await);
    let purged = raft.core.log.wait_for(|log| log.purged == Some(upto));
    purged.await.unwrap();
    assert_eq!(sealed.keys().remove_unused(&[]).unwrap(), 1);
}

/// After the first and the last, the engine opens and is empty.
const DAMAGES: [fn(&Path) -> std::io::Result<()>; 3] = [
    |store| std::fs::write(store.join("db/db"), ""),
    |store| std::fs::write(store.join("db/conf"), "segment_size: 1"),
    |store| std::fs::rename(store.join("db"), store.join("moved")),
];

async fn rotated_single_node() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let raft = Raft::open_single_node(dir.path(), &store_profile())
        .await
        .unwrap();
    write(&raft, 0..20).await;
    rotate_beside_a_write(&raft).await;
    raft.close().await;
    dir
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rebuilt_state_needs_no_key_of_a_purged_record() {
    for damage in DAMAGES {
        let dir = rotated_single_node().await;
        damage(dir.path()).unwrap();

        for written in 21..24 {
            let raft = Raft::open_single_node(dir.path(), &store_profile())
                .await
                .unwrap();
            let digest = raft.store.digest_at(Revision(written)).unwrap();
            assert_eq!(digest.rows, written);
            write(&raft, written..written + 1).await;
            raft.close().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_without_its_keys_does_not_replace_a_snapshot() {
    for damage in DAMAGES {
        let dir = rotated_single_node().await;
        damage(dir.path()).unwrap();
        std::fs::remove_file(dir.path().join(local::FILE)).unwrap();

        let opened = Raft::open_single_node(dir.path(), &store_profile()).await;
        assert!(matches!(opened, Err(OpenError::Lost { .. })), "{opened:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_rejoins_without_the_keys_of_its_purged_records() {
    for damage in DAMAGES {
        let mut cluster = Cluster::of(3).await;
        create(&cluster[12], "secrets/0").await;
        rotate_beside_a_write(&cluster[12]).await;
        cluster.stop(12).await;
        let store = cluster.dir.path().join("12");
        damage(&store).unwrap();
        // In place of a node's record of the other voters.
        REJOIN.set(&StdDisk, &store).unwrap();

        cluster.start(12).await;
        cluster[12].rejoined().await;
        cluster[12].read_index().await.unwrap();
        assert!(has(&cluster[12], "secrets/0") && has(&cluster[12], "secrets/100"));
        cluster.close().await;
    }
}
