//! WebSocket messages of exec and attach: a client message that is decoded, encoded and decoded again stays the same.

use bytes::{Bytes, BytesMut};
use coracle_streaming::channel::{read_input, read_output, write_input};
use coracle_streaming::websocket::{Framing, Splitter};

pub fn run(bytes: &[u8]) {
    let _ = Splitter::new(Framing::Channels).split(&mut bytes.into(), &mut BytesMut::new());

    let message = Bytes::copy_from_slice(bytes);
    let _ = (read_output(&message), read_input(&message, false));
    if let Some(input) = read_input(&message, true) {
        assert_eq!(read_input(&write_input(&input), true), Some(input));
    }
}
