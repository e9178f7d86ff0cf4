//! Messages from mesh peers: stream openings and headers, refusals, relay requests and answers, RPC messages.

use coracle_mesh::rpc;
use coracle_mesh::wire::{HEADER_BYTES, Header, HelloFrame, Refusal, RelayRequest, RelayResponse};

/// Any limit will do.
const LENGTH_MAX: usize = 1 << 20;

pub fn run(bytes: &[u8]) {
    if let Ok(opening) = HelloFrame::read(bytes) {
        // A decoded message, encoded and decoded again, must stay the same.
        assert_eq!(HelloFrame::read(&opening.write()), Ok(opening));
    }
    if let Some(head) = bytes.first_chunk::<HEADER_BYTES>()
        && let Ok(read) = Header::read(head, LENGTH_MAX)
    {
        assert_eq!(&read.write(), head);
        assert!(read.length as usize <= LENGTH_MAX);
    }
    let refusal = Refusal::decode(bytes);
    assert_eq!(Refusal::decode(&refusal.encode()), refusal);
    if let Ok(ask) = RelayRequest::read(bytes) {
        assert_eq!(RelayRequest::read(&ask.clone().write()), Ok(ask));
    }
    if let Ok(answer) = RelayResponse::read(bytes) {
        assert_eq!(RelayResponse::read(&answer.clone().write()), Ok(answer));
    }
    if let Ok((_, body)) = rpc::split(bytes) {
        let _ = rpc::decode::<(u64, String, Vec<Option<u16>>)>(body);
    }
}
