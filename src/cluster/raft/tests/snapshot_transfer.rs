//! Snapshot transfers whose requests are dropped, as the transport does when a call is cancelled or its connection ends.

use super::net::{Cluster, has, put};
use crate::snapshot::sender::CHUNK_BYTES;
use crate::transport::wire::{self, Answer, Request};
use bytes::Bytes;
use coracle_store::Expect;
use futures::FutureExt;
use tokio::io::AsyncReadExt;

#[tokio::test]
async fn a_transfer_continues_after_a_request_was_dropped_in_the_middle_of_a_chunk() {
    let mut cluster = Cluster::of(1).await;
    cluster.start(12).await;
    let (leader, learner) = (&cluster[11], &cluster[12]);
    let large = put("a/large", &"x".repeat(5 * CHUNK_BYTES), Expect::Absent);
    leader.writer.commit(large).await.unwrap();

    let vote = leader.core.server_metrics().vote;
    let mut snapshot = leader.core.raft.get_snapshot().await.unwrap().unwrap();
    let mut stream = Vec::new();
    snapshot.snapshot.read_to_end(&mut stream).await.unwrap();
    let begin = || Request::SnapshotBegin {
        vote,
        meta: snapshot.meta.clone(),
    };
    let chunk = |from: usize, to: usize| Request::SnapshotChunk {
        vote,
        meta: snapshot.meta.clone(),
        offset: from as u64,
        data: Bytes::copy_from_slice(&stream[from..to]),
        done: to == stream.len(),
    };
    let send = async |request: Request| {
        let answer = learner.handle(11, wire::encode(&request).unwrap()).await;
        wire::decode::<Answer>(&answer).unwrap()
    };

    send(begin()).await;
    send(chunk(0, CHUNK_BYTES)).await;
    let dropped = send(chunk(CHUNK_BYTES, 4 * CHUNK_BYTES)).now_or_never();
    assert!(dropped.is_none(), "{dropped:?}");

    let Answer::SnapshotFrom { offset } = send(begin()).await else {
        panic!("the transfer was refused");
    };
    let answer = send(chunk(offset as usize, stream.len())).await;

    assert!(matches!(answer, Answer::SnapshotKept { .. }), "{answer:?}");
    assert!(offset > 0 && has(learner, "a/large"));
    cluster.close().await;
}
