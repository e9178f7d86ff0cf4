//! Raft messages between members: any bytes are decoded or refused, with little time and memory.

use coracle_raft::is_valid;

pub fn run(bytes: &[u8]) {
    let _ = is_valid(bytes);
    // With a valid version, so that the rest is decoded too.
    let mut message = vec![1];
    message.extend_from_slice(bytes);
    let _ = is_valid(&message);
}
