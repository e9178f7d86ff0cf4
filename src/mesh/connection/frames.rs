//! Reads and writes headers and messages on QUIC streams.

use crate::wire::{HEADER_BYTES, Header, Kind, WireError};
use bytes::{Bytes, BytesMut};
use futures::FutureExt;
use quinn::{ReadError, ReadExactError, RecvStream, SendStream, WriteError};

/// Why reading a stream failed.
#[derive(Debug, thiserror::Error)]
pub enum FrameError {
    #[error("the stream ended early")]
    Short,
    #[error("the stream was ended ({0})")]
    Read(#[from] ReadError),
    #[error("{0}")]
    Wire(#[from] WireError),
}

impl From<ReadExactError> for FrameError {
    fn from(error: ReadExactError) -> FrameError {
        match error {
            ReadExactError::FinishedEarly(_) => FrameError::Short,
            ReadExactError::ReadError(error) => FrameError::Read(error),
        }
    }
}

pub async fn read_head(stream: &mut RecvStream, length_max: usize) -> Result<Header, FrameError> {
    let mut bytes = [0; HEADER_BYTES];
    stream.read_exact(&mut bytes).await?;
    Ok(Header::read(&bytes, length_max)?)
}

/// Reads a message of a length already checked. Memory grows with the received bytes, not with the announced length.
pub async fn read_message(stream: &mut RecvStream, length: usize) -> Result<Bytes, FrameError> {
    let mut message = BytesMut::new();
    while message.len() < length {
        let chunk = stream
            .read_chunk(length - message.len(), true)
            .await?
            .ok_or(FrameError::Short)?;
        if message.is_empty() && chunk.bytes.len() == length {
            return Ok(chunk.bytes);
        }
        message.extend_from_slice(&chunk.bytes);
    }
    Ok(message.freeze())
}

/// Reads the end of the stream if it has arrived. For a stream that is dropped before its end, quinn sends STOP_SENDING,
/// which costs a packet and its acknowledgement.
pub fn read_end(stream: &mut RecvStream) {
    let _ = stream.read_chunk(1, true).now_or_never();
}

/// Writes a header and its message; the stream stays open.
pub async fn write_message(
    stream: &mut SendStream,
    head: Header,
    message: Bytes,
) -> Result<(), WriteError> {
    let mut parts = [Bytes::copy_from_slice(&head.write()), message];
    stream.write_all_chunks(&mut parts).await
}

/// Writes an answer or a refusal and ends the stream.
pub async fn write_answer(
    stream: &mut SendStream,
    kind: Kind,
    message: Bytes,
) -> Result<(), WriteError> {
    let head = Header::answer(kind, u32::try_from(message.len()).unwrap_or(u32::MAX));
    write_message(stream, head, message).await?;
    let _ = stream.finish();
    Ok(())
}
