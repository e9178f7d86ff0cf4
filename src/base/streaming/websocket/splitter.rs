//! Rewrites a client's frames (RFC 6455, section 5), so that each long message becomes several short ones.

use crate::channel::CHUNK_BYTES;
use bytes::{Buf, BufMut, BytesMut};
use std::io::{self, Cursor};
use tokio_tungstenite::tungstenite::protocol::frame::FrameHeader;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{Data, OpCode};

/// RFC 6455, section 5.5.
const CONTROL_BYTES_MAX: u64 = 125;
// Each piece of a message in base64 must be base64 too.
const _: () = assert!(CHUNK_BYTES.is_multiple_of(4));

/// What the messages of a subprotocol hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Framing {
    /// The first byte is the channel, which each piece repeats.
    Channels,
    Bytes,
}

/// The unread part of a data frame.
struct Payload {
    bytes_left: u64,
    mask: [u8; 4],
    ends_message: bool,
}

/// All pieces are binary, because a cut may divide a character.
pub struct Splitter {
    prefix_bytes: usize,
    payload: Option<Payload>,
    expects_continuation: bool,
    piece: Vec<u8>,
}

impl Splitter {
    pub fn new(framing: Framing) -> Splitter {
        Splitter {
            prefix_bytes: usize::from(framing == Framing::Channels),
            payload: None,
            expects_continuation: false,
            piece: Vec::new(),
        }
    }

    /// Takes all of `input`, except for an incomplete header or control frame.
    pub fn split(&mut self, input: &mut BytesMut, output: &mut BytesMut) -> io::Result<()> {
        loop {
            let is_complete = match self.payload.take() {
                Some(payload) => self.read_payload(payload, input, output)?,
                None => self.read_header(input, output)?,
            };
            if !is_complete {
                return Ok(());
            }
        }
    }

    fn read_header(&mut self, input: &mut BytesMut, output: &mut BytesMut) -> io::Result<bool> {
        let mut cursor = Cursor::new(&*input);
        let Some((header, length)) = FrameHeader::parse(&mut cursor).map_err(io::Error::other)?
        else {
            return Ok(false);
        };
        let header_bytes = cursor.position() as usize;
        let uses_extension = header.rsv1 || header.rsv2 || header.rsv3;

        match (header.opcode, header.mask) {
            (OpCode::Control(_), _) if length <= CONTROL_BYTES_MAX => {
                let frame_bytes = header_bytes + length as usize;
                if input.len() < frame_bytes {
                    return Ok(false);
                }
                output.put(input.split_to(frame_bytes));
            }
            (OpCode::Data(kind), Some(mask))
                if !uses_extension && (kind == Data::Continue) == self.expects_continuation =>
            {
                input.advance(header_bytes);
                self.expects_continuation = !header.is_final;
                self.payload = Some(Payload {
                    bytes_left: length,
                    mask,
                    ends_message: header.is_final,
                });
            }
            _ => {
                return Err(io::Error::other(
                    "the client has sent an invalid WebSocket frame",
                ));
            }
        }
        Ok(true)
    }

    fn read_payload(
        &mut self,
        mut payload: Payload,
        input: &mut BytesMut,
        output: &mut BytesMut,
    ) -> io::Result<bool> {
        let piece_bytes = self.prefix_bytes + CHUNK_BYTES;
        while payload.bytes_left > 0 {
            if input.is_empty() {
                self.payload = Some(payload);
                return Ok(false);
            }
            if self.piece.len() == piece_bytes {
                self.write_piece(output)?;
                self.piece.truncate(self.prefix_bytes);
            }

            let available = input.len().min(piece_bytes - self.piece.len());
            let count = payload.bytes_left.min(available as u64) as usize;
            let masked = input.iter().take(count).zip(payload.mask.iter().cycle());
            self.piece.extend(masked.map(|(byte, mask)| byte ^ mask));
            input.advance(count);
            payload.mask.rotate_left(count % 4);
            payload.bytes_left -= count as u64;
        }

        if payload.ends_message {
            self.write_piece(output)?;
            self.piece.clear();
        }
        Ok(true)
    }

    fn write_piece(&self, output: &mut BytesMut) -> io::Result<()> {
        let header = FrameHeader {
            opcode: OpCode::Data(Data::Binary),
            mask: Some([0; 4]),
            ..FrameHeader::default()
        };
        header
            .format(self.piece.len() as u64, &mut output.writer())
            .map_err(io::Error::other)?;
        output.put_slice(&self.piece);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use tokio_tungstenite::tungstenite::protocol::frame::Frame;

    fn write(mut frame: Frame, wire: &mut Vec<u8>) {
        frame.header_mut().mask = Some([1, 2, 4, 8]);
        frame.format(wire).unwrap();
    }

    /// The opcode and payload of each frame that comes out.
    fn split(wire: &[u8], read_bytes: usize) -> io::Result<Vec<(OpCode, BytesMut)>> {
        let mut splitter = Splitter::new(Framing::Channels);
        let (mut input, mut output) = (BytesMut::new(), BytesMut::new());
        for read in wire.chunks(read_bytes) {
            input.put_slice(read);
            splitter.split(&mut input, &mut output)?;
            assert!(input.len() < 140);
        }

        let mut frames = Vec::new();
        while let Some((header, length)) = FrameHeader::parse(&mut Cursor::new(&output)).unwrap() {
            output.advance(header.len(length));
            frames.push((header.opcode, output.split_to(length as usize)));
        }
        Ok(frames)
    }

    proptest! {
        #[test]
        fn messages_keep_their_bytes_and_channels(
            length in prop_oneof![0..3usize, CHUNK_BYTES - 1..CHUNK_BYTES + 2, 0..50_000usize],
            fragment_bytes in 100..60_000usize,
            read_bytes in prop_oneof![3..9usize, 9..20_000usize],
        ) {
            let content: Vec<u8> = (0..length).map(|at| (at % 251) as u8).collect();
            let fragments = (length + 1).div_ceil(fragment_bytes);
            let mut wire = Vec::new();
            for channel in [0, 2] {
                let message = crate::channel::message(channel, &content);
                for (at, fragment) in message.chunks(fragment_bytes).enumerate() {
                    let kind = if at == 0 { Data::Text } else { Data::Continue };
                    let is_final = at + 1 == fragments;
                    write(Frame::message(fragment.to_vec(), OpCode::Data(kind), is_final), &mut wire);
                    write(Frame::ping(vec![7]), &mut wire);
                }
            }

            let frames = split(&wire, read_bytes).unwrap().into_iter();
            let (pieces, pings): (Vec<_>, Vec<_>) = frames.partition(|frame| frame.0 == OpCode::Data(Data::Binary));
            prop_assert_eq!(pings.len(), 2 * fragments);
            prop_assert_eq!(pieces.len(), 2 * length.div_ceil(CHUNK_BYTES).max(1));
            for channel in [0, 2] {
                let own = pieces.iter().filter_map(|(_, piece)| piece.strip_prefix(&[channel]));
                prop_assert_eq!(&own.collect::<Vec<_>>().concat(), &content);
            }
        }
    }

    #[test]
    fn invalid_frames_are_refused() {
        for (what, wire) in [
            ("no mask", &b"\x82\x01a"[..]),
            ("an extension", b"\xc2\x80mask"),
            ("a continuation of nothing", b"\x80\x80mask"),
            ("a message inside another", b"\x02\x80mask\x82\x80mask"),
            ("a long ping", b"\x89\xfe\xff\xffmask"),
        ] {
            assert!(split(wire, 1).is_err(), "{what}");
        }
    }
}
