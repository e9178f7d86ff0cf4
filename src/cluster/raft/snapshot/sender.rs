//! Sends a snapshot in chunks to a member that is too far behind, continuing an interrupted transfer.

use crate::transport::PeerError;
use crate::transport::peer_client::PeerClient;
use crate::transport::wire::{Answer, Refusal, Request};
use crate::types::{Snapshot, Vote};
use crate::{NodeId, Types};
use bytes::Bytes;
use openraft::errors::{StreamingError, Unreachable};
use openraft::raft::SnapshotResponse;
use std::io::SeekFrom;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncSeekExt};

/// Size of a chunk: small enough for a slow link, and the most that is sent again after an interruption.
pub const CHUNK_BYTES: usize = 256 * 1024;
/// Timeout of one chunk.
const CHUNK_DEADLINE: Duration = Duration::from_secs(20);
/// The last chunk is answered only after the whole state was replaced and flushed.
const INSTALL_DEADLINE: Duration = Duration::from_mins(5);

type Sent = Result<SnapshotResponse<Types>, StreamingError<Types>>;

#[derive(Debug, thiserror::Error)]
enum Failed {
    #[error(transparent)]
    Peer(#[from] PeerError),
    #[error("the snapshot was refused: {0}")]
    Refused(Refusal),
    #[error("unexpected answer to a snapshot")]
    Unexpected,
    #[error("a witness has no state to send")]
    NoState,
    /// Also when the history no longer includes the snapshot's revision.
    #[error("cannot read the snapshot: {0}")]
    Read(#[from] std::io::Error),
}

impl From<Failed> for StreamingError<Types> {
    fn from(failed: Failed) -> Self {
        Unreachable::new(&failed).into()
    }
}

fn refused(answer: Answer) -> Failed {
    match answer {
        Answer::Refused(refusal) => Failed::Refused(refusal),
        _ => Failed::Unexpected,
    }
}

/// Sends `snapshot`. If the peer does not answer, the snapshot is kept for the next attempt.
pub async fn send(
    links: &PeerClient,
    to: NodeId,
    to_witness: bool,
    vote: Vote,
    snapshot: Snapshot,
) -> Sent {
    if links.local_member.member.witness {
        return Err(Failed::NoState.into());
    }
    let mut broken = ResumeGuard {
        links,
        snapshot: Some(snapshot),
    };
    let Some(snapshot) = &mut broken.snapshot else {
        return Err(Failed::NoState.into());
    };
    let sent = send_chunks(links, to, to_witness, vote, snapshot).await;
    match sent {
        Ok(response) => {
            broken.snapshot = None;
            Ok(response)
        }
        // It can no longer be read: the next attempt needs a newer one.
        Err(Failed::Read(_)) => {
            broken.snapshot = None;
            sent.map_err(StreamingError::from)
        }
        Err(failed) => Err(failed.into()),
    }
}

/// Keeps the snapshot for the next attempt, also when openraft drops this future.
struct ResumeGuard<'a> {
    links: &'a PeerClient,
    snapshot: Option<Snapshot>,
}

impl Drop for ResumeGuard<'_> {
    fn drop(&mut self) {
        let mut unsent = self.links.interrupted_snapshot.lock();
        *unsent = self.snapshot.take();
    }
}

async fn send_chunks(
    links: &PeerClient,
    to: NodeId,
    to_witness: bool,
    vote: Vote,
    snapshot: &mut Snapshot,
) -> Result<SnapshotResponse<Types>, Failed> {
    let meta = snapshot.meta.clone();
    if let Some(last) = meta.last_log_id {
        links.activity.record_snapshot(to, last.index);
    }
    let begin = Request::SnapshotBegin {
        vote,
        meta: meta.clone(),
    };
    let mut offset = match links.call_as_leader(to, &begin, vote, CHUNK_DEADLINE).await {
        Ok(Answer::SnapshotFrom { offset }) => offset,
        Ok(Answer::SnapshotKept { vote }) => return Ok(SnapshotResponse::new(vote)),
        Ok(other) => return Err(refused(other)),
        Err(e) => return Err(e.into()),
    };
    if !to_witness {
        let sought = snapshot.snapshot.seek(SeekFrom::Start(offset)).await;
        sought?;
    }
    loop {
        let mut data = Vec::with_capacity(if to_witness { 0 } else { CHUNK_BYTES });
        // A witness only gets the position, because it stores no state.
        while !to_witness && data.len() < CHUNK_BYTES {
            let left = (CHUNK_BYTES - data.len()) as u64;
            let mut part = (&mut snapshot.snapshot).take(left);
            if part.read_buf(&mut data).await? == 0 {
                break;
            }
        }
        let done = data.len() < CHUNK_BYTES;
        let length = data.len() as u64;
        let chunk = Request::SnapshotChunk {
            vote,
            meta: meta.clone(),
            offset,
            data: Bytes::from(data),
            done,
        };
        let deadline = if done {
            INSTALL_DEADLINE
        } else {
            CHUNK_DEADLINE
        };
        match links.call_as_leader(to, &chunk, vote, deadline).await {
            Ok(Answer::SnapshotKept { vote: followed }) if done || followed > vote => {
                return Ok(SnapshotResponse::new(followed));
            }
            Ok(Answer::SnapshotKept { .. }) => offset += length,
            Ok(other) => return Err(refused(other)),
            Err(e) => return Err(e.into()),
        }
    }
}
