//! Deltas from other nodes and from release channels.

use coracle_delta::{CHUNK_BYTES, Encoder, decode};

pub fn run(input: &[u8]) {
    let (mut old, new) = input.split_at(input.len() / 2);
    if let Ok(chunk) = decode(&mut old, new) {
        assert!(chunk.len() <= CHUNK_BYTES);
    }
    let encoded = Encoder::new(old, &mut || Ok(())).and_then(|mut encoder| encoder.encode(new));
    let decoded = encoded.and_then(|encoded| decode(&mut old, &encoded));
    assert_eq!(decoded.ok().as_deref(), Some(new));
}
