//! A member whose transport has a thread of its own. In real time.

use super::net::Cluster;
use std::time::Duration;
use tokio::runtime::{Builder, Handle};
use tokio_util::context::TokioContext;

#[test]
fn a_leader_is_replaced_if_its_workers_hang_but_not_if_they_are_late() {
    let workers = Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .unwrap();
    let transport = Builder::new_current_thread().enable_all().build().unwrap();

    transport.block_on(async {
        let mut cluster = Cluster::new();
        *cluster.net.thread.lock() = Some(Handle::current());
        TokioContext::new(Box::pin(cluster.start(11)), workers.handle().clone()).await;
        cluster[11].create_cluster().await.unwrap();
        for number in [12, 13] {
            cluster.start(number).await;
            cluster.join(number).await;
        }
        cluster.voters(3).await;

        // Several times the silence after which followers begin an election.
        let busy = workers.spawn(async { std::thread::sleep(Duration::from_secs(3)) });
        busy.await.unwrap();
        assert_eq!(cluster[12].core.leader(), Some(11));

        let (release, released) = std::sync::mpsc::channel::<()>();
        workers.spawn(async move { released.recv() });
        // A follower's reads must not keep the leader in office either.
        let replaced = async {
            let mut reads = tokio::time::interval(Duration::from_millis(50));
            while !matches!(cluster[12].core.leader(), Some(12 | 13)) {
                let _ = cluster[12].read_index().await;
                reads.tick().await;
            }
        };
        tokio::time::timeout(Duration::from_mins(1), replaced)
            .await
            .unwrap();

        drop(release);
        cluster.close().await;
    });
}
