//! Bytes from a SPDY peer: they give events or errors, never a panic or more streams than allowed.

use bytes::Bytes;
use coracle_streaming::spdy::{Connection, Event, Role};

/// More than a connection may have open.
const STREAMS_BEYOND: usize = 100_000;

pub fn run(bytes: &[u8]) {
    let Some((role, bytes)) = bytes.split_first() else {
        return;
    };
    let client = role % 2 == 1;
    let mut connection = Connection::new(if client { Role::Client } else { Role::Server });
    if client {
        let _ = connection.open(&[("streamtype", "data")]);
    }
    // In two parts, so that frames are split at any position.
    for piece in bytes.chunks(bytes.len() / 2 + 1) {
        let mut piece = Bytes::copy_from_slice(piece);
        loop {
            match connection.receive(&mut piece) {
                Ok(Some(Event::Opened { stream, .. })) => {
                    let _ = connection.reply(stream);
                }
                Ok(Some(Event::Data { stream, bytes })) => {
                    connection.consumed(stream, bytes.len());
                    connection.send(stream, &bytes);
                }
                Ok(Some(Event::Finished { stream })) => connection.finish(stream),
                Ok(Some(_)) => {}
                Ok(None) => break,
                Err(_) => return,
            }
        }
        assert!(connection.streams() < STREAMS_BEYOND);
        connection.output().clear();
    }
}
