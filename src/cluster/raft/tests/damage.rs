//! Damage that the simulation does not cause: sled's own files, and states that differ between servers.

use super::net::{Cluster, create, eventually, has};
use super::{store_profile, write_of};
use crate::Raft;
use crate::snapshot::local;
use coracle_store::engine::{Batch, Engine};
use coracle_store::{Revision, object_key};
use std::fs;

#[tokio::test(flavor = "multi_thread")]
async fn the_only_voter_takes_snapshots_and_rebuilds_from_them() {
    let (dir, mut profile) = (tempfile::tempdir().unwrap(), store_profile());
    profile.log_entries = 20;
    let damages: [fn(&std::path::Path); 3] = [
        |db| fs::write(db.join("db"), "").unwrap(),
        |db| fs::write(db.join("conf"), "segment_size: 1").unwrap(),
        |db| fs::write(db.join("panicked"), "").unwrap(),
    ];
    let mut written = 0;
    for damage in damages {
        let raft = Raft::open_single_node(dir.path(), &profile).await.unwrap();
        assert_eq!(raft.store.revision(), Revision(written));
        for _ in 0..50 {
            written += 1;
            raft.writer
                .commit(write_of(&format!("secrets/{written}"), "x"))
                .await
                .unwrap();
        }
        eventually("a purge", || {
            raft.status().purged.filter(|purged| *purged > written - 50)
        })
        .await;
        raft.close().await;
        assert!(dir.path().join(local::FILE).exists());
        damage(&dir.path().join("db"));
    }
    let raft = Raft::open_single_node(dir.path(), &profile).await.unwrap();
    assert_eq!(
        raft.store.digest_at(Revision(written)).unwrap().rows,
        written
    );
    assert!(dir.path().join("damaged/db/panicked").exists());
    raft.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_whose_objects_differ_from_the_majority_gets_theirs() {
    let mut cluster = Cluster::of(3).await;
    create(&cluster[12], "a/kept").await;
    cluster[12].applier.flush().unwrap();
    // With a matching digest, as after a fault of the memory.
    let mut batch = Batch::default();
    batch.delete(object_key("a/kept"));
    cluster[12].rows.write(batch).unwrap();
    for number in [11, 12] {
        cluster[number].read_index().await.unwrap();
        let scrub = cluster[number].scrub();
        scrub.verify_files(false, &|_| {}).unwrap();
        assert!(scrub.compare_with_servers().await.is_empty());
        assert_eq!(scrub.failure().is_some(), number == 12);
    }

    cluster.stop(12).await;
    cluster.start(12).await;
    eventually("the object", || has(&cluster[12], "a/kept").then_some(())).await;
    cluster[12].rejoined().await;
    cluster.voters(3).await;
    cluster.close().await;
}

/// Each start of a server that is alone begins a term, which may be the cluster's term or a later one.
#[tokio::test(flavor = "multi_thread")]
async fn a_disk_from_before_the_others_joined_is_discarded_whatever_its_term() {
    for terms_ahead in [0, 2] {
        let mut cluster = Cluster::of(1).await;
        let store = cluster.dir.path().join("11");
        let image = cluster.dir.path().join("image");
        cluster.stop(11).await;
        super::copy_tree(&store, &image);
        for number in [11, 12, 13] {
            cluster.start(number).await;
        }
        for number in [12, 13] {
            cluster.join(number).await;
        }
        cluster.voters(3).await;
        cluster.stop(11).await;
        create(&cluster[12], "a/kept").await;

        fs::rename(&store, cluster.dir.path().join("newer")).unwrap();
        fs::rename(&image, &store).unwrap();
        cluster.net.isolate(11);
        loop {
            cluster.start(11).await;
            cluster[11].create_cluster().await.unwrap();
            if cluster[11].status().term >= cluster[12].status().term + terms_ahead {
                break;
            }
            cluster.stop(11).await;
        }
        cluster.net.heal();

        eventually("the discarded store", || cluster[11].scrub().failure()).await;
        create(&cluster[13], "a/later").await;
        assert!(has(&cluster[13], "a/kept"));
        cluster.close().await;
    }
}
