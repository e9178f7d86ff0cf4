//! Messages in HTTP/2 bodies: each follows a flag for compression and its length.

use crate::status::{Code, Status};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use http::HeaderMap;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use prost::Message;

/// Maximum length of a message, the default of gRPC's libraries.
pub const MESSAGE_BYTES_MAX: usize = 4 << 20;
const PREFIX_BYTES: usize = 5;

pub(crate) fn encode(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut frame = BytesMut::with_capacity(PREFIX_BYTES + length);
    frame.put_u8(0);
    frame.put_u32(length as u32);
    // Never fails: the buffer grows.
    let _ = message.encode(&mut frame);
    frame.freeze()
}

pub(crate) fn decode<M: Message + Default>(message: Bytes) -> Result<M, Status> {
    M::decode(message).map_err(|error| Status::new(Code::Internal, error.to_string()))
}

/// Takes the first message from `buffer` if it is complete.
fn take(buffer: &mut BytesMut, bytes_max: usize) -> Result<Option<Bytes>, Status> {
    let Some((&[compressed, ref length @ ..], _)) = buffer.split_first_chunk::<PREFIX_BYTES>()
    else {
        return Ok(None);
    };
    let length = u32::from_be_bytes(*length) as usize;
    if compressed != 0 {
        let text = "the message is compressed, which was not requested";
        return Err(Status::new(Code::Internal, text));
    }
    if length > bytes_max {
        let text = format!("the message has {length} bytes, the limit is {bytes_max}");
        return Err(Status::new(Code::ResourceExhausted, text));
    }
    if buffer.len() < PREFIX_BYTES + length {
        return Ok(None);
    }
    buffer.advance(PREFIX_BYTES);
    Ok(Some(buffer.split_to(length).freeze()))
}

/// Reads messages from a body.
pub(crate) struct Reader {
    body: Incoming,
    buffer: BytesMut,
    bytes_max: usize,
    /// Set after the last message.
    pub trailers: Option<HeaderMap>,
}

impl Reader {
    pub fn new(body: Incoming, bytes_max: usize) -> Reader {
        Reader {
            body,
            bytes_max,
            buffer: BytesMut::new(),
            trailers: None,
        }
    }

    /// The next message; `None` after the last.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            if let Some(message) = take(&mut self.buffer, self.bytes_max)? {
                return Ok(Some(message));
            }
            let Some(frame) = self.body.frame().await else {
                if self.buffer.is_empty() {
                    return Ok(None);
                }
                return Err(Status::new(Code::Internal, "the message is truncated"));
            };
            match frame.map_err(|e| Status::unavailable(&e))?.into_data() {
                Ok(data) => self.buffer.extend_from_slice(&data),
                Err(frame) => self.trailers = frame.into_trailers().ok(),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_taken_when_complete() {
        let frame = encode(&"ab".to_string());
        let mut buffer = BytesMut::new();
        for byte in &frame[..frame.len() - 1] {
            buffer.put_u8(*byte);
            assert_eq!(take(&mut buffer, MESSAGE_BYTES_MAX), Ok(None));
        }
        buffer.put_u8(b'b');
        buffer.put_u8(0);
        let message = take(&mut buffer, MESSAGE_BYTES_MAX).unwrap().unwrap();
        assert_eq!(decode::<String>(message).unwrap(), "ab");
        assert_eq!(buffer.len(), 1);
    }

    #[test]
    fn bad_prefixes() {
        for (prefix, code) in [
            ([1, 0, 0, 0, 1], Code::Internal),
            ([0, 255, 255, 255, 255], Code::ResourceExhausted),
        ] {
            let mut buffer = BytesMut::from(&prefix[..]);
            assert_eq!(take(&mut buffer, MESSAGE_BYTES_MAX).unwrap_err().code, code);
        }
    }
}
