//! Tests with two connected peers, and with arbitrary input.
use super::frame::{write_control, write_data};
use super::*;
use bytes::{Bytes, BytesMut};
use proptest::prelude::*;

/// Transfers the output of `from` to `to` in pieces; returns the events there.
fn transfer(from: &mut Connection, to: &mut Connection, piece: usize) -> Vec<Event> {
    let mut events = Vec::new();
    let mut wire = from.output().split().freeze();
    while !wire.is_empty() {
        let mut input = wire.split_to(piece.min(wire.len()));
        while let Some(event) = to.receive(&mut input).unwrap() {
            events.push(event);
        }
    }
    events
}

fn pair() -> (Connection, Connection) {
    (Connection::new(Role::Client), Connection::new(Role::Server))
}

#[test]
fn streams_end_on_both_sides() {
    for piece in [1, 3, 7, 1000] {
        let (mut client, mut server) = pair();
        let id = client
            .open(&[("streamtype", "data"), ("port", "80")])
            .unwrap();
        let headers = vec![
            ("streamtype".to_owned(), "data".to_owned()),
            ("port".to_owned(), "80".to_owned()),
        ];
        assert_eq!(
            transfer(&mut client, &mut server, piece),
            [Event::Opened {
                stream: id,
                headers
            }]
        );
        server.reply(id).unwrap();
        assert_eq!(
            transfer(&mut server, &mut client, piece),
            [Event::Replied { stream: id }]
        );
        assert_eq!(client.send(id, b"abc"), 3);
        client.finish(id);
        assert_eq!(client.send(id, b"late"), 0);
        let events = transfer(&mut client, &mut server, piece);
        assert_eq!(text(&events), "abc");
        assert_eq!(events.last(), Some(&Event::Finished { stream: id }));
        // Half closed: the server can still send.
        assert_eq!(server.send(id, b"answer"), 6);
        server.finish(id);
        let events = transfer(&mut server, &mut client, piece);
        assert_eq!(text(&events), "answer");
        assert_eq!((client.streams(), server.streams()), (0, 0));
    }
}

fn text(events: &[Event]) -> String {
    let mut all = Vec::new();
    for event in events {
        if let Event::Data { bytes, .. } = event {
            all.extend_from_slice(bytes);
        }
    }
    String::from_utf8(all).unwrap()
}

#[test]
fn reports_the_end_after_the_data() {
    let (mut client, mut server) = pair();
    let id = client.open(&[]).unwrap();
    transfer(&mut client, &mut server, 100);
    let mut wire = BytesMut::new();
    write_data(&mut wire, id, b"last", true);
    let mut wire = wire.freeze();
    let mut events = Vec::new();
    while let Some(event) = server.receive(&mut wire).unwrap() {
        events.push(event);
    }
    assert_eq!(text(&events), "last");
    assert_eq!(events.last(), Some(&Event::Finished { stream: id }));
}

#[test]
fn answers_only_the_peers_pings() {
    let (mut client, mut server) = pair();
    write_control(client.output(), &Control::Ping { id: 1 });
    assert_eq!(transfer(&mut client, &mut server, 5), []);
    assert_eq!(server.output().len(), 12);
    assert_eq!(transfer(&mut server, &mut client, 5), []);
    assert!(client.output().is_empty());
}

#[test]
fn flow_control_starts_with_the_peers_first_use() {
    let (mut client, mut server) = pair();
    let id = client.open(&[]).unwrap();
    transfer(&mut client, &mut server, 100);
    // No flow control for a peer that has not used it.
    let block = vec![0; 100_000];
    assert_eq!(server.send(id, &block), block.len());
    transfer(&mut server, &mut client, 10_000);
    // No WINDOW_UPDATE to a peer that does not use flow control.
    client.consumed(id, 50_000);
    assert!(client.output().is_empty());
    let shown = Control::Settings {
        initial_window: Some(65_536),
    };
    write_control(server.output(), &shown);
    transfer(&mut server, &mut client, 100);
    client.consumed(id, 50_000);
    assert_eq!(
        transfer(&mut client, &mut server, 100),
        [Event::Writable { stream: id }]
    );
    assert_eq!(server.sendable_bytes(id), 65_536);
    assert_eq!(server.send(id, &block), 65_536);
    assert_eq!(server.send(id, b"x"), 0);
    assert!(server.is_open(id));
    // A smaller window reduces what may still be sent.
    let settings = Control::Settings {
        initial_window: Some(10),
    };
    write_control(client.output(), &settings);
    let delta = Control::WindowUpdate {
        stream: id,
        delta: 65_536,
    };
    write_control(client.output(), &delta);
    transfer(&mut client, &mut server, 100);
    assert_eq!(server.sendable_bytes(id), 10);
}

#[test]
fn a_window_over_its_limit_ends_the_stream() {
    let (mut client, mut server) = pair();
    let id = client.open(&[]).unwrap();
    let delta = Control::WindowUpdate {
        stream: id,
        delta: 0x7fff_ffff,
    };
    write_control(client.output(), &delta);
    let events = transfer(&mut client, &mut server, 100);
    assert_eq!(events.last(), Some(&Event::Reset { stream: id }));
    assert_eq!(server.streams(), 0);
}

#[test]
fn limits_streams_and_never_reuses_numbers() {
    let (mut client, mut server) = pair();
    while client.open(&[]).is_ok() {}
    let most = client.streams();
    transfer(&mut client, &mut server, 4096);
    assert_eq!(server.streams(), most);
    let mut over = BytesMut::new();
    let again = Control::SynStream {
        stream: 3,
        fin: false,
        unidirectional: false,
        block: Bytes::new(),
    };
    write_control(&mut over, &again);
    assert!(server.receive(&mut over.freeze()).is_err());
    // The GOAWAY contains the last stream's number.
    assert_eq!(&server.output()[..4], [0x80, 3, 0, 7]);
}

#[test]
fn resets_are_idempotent() {
    let (mut client, mut server) = pair();
    let id = client.open(&[]).unwrap();
    transfer(&mut client, &mut server, 100);
    server.reset(id);
    server.reset(id);
    let events = transfer(&mut server, &mut client, 100);
    assert_eq!(events, [Event::Reset { stream: id }]);
    assert!(!client.is_open(id));
    assert_eq!(client.send(id, b"x"), 0);
}

#[test]
fn bad_frames_are_refused() {
    let version = [0x80, 2, 0, 1, 0, 0, 0, 0];
    let long = [0x80, 3, 0, 1, 0, 0xff, 0, 0];
    let short = [0x80, 3, 0, 3, 0, 0, 0, 1, 9];
    for (wire, error) in [
        (&version[..], FrameError::Version(2)),
        (&long, FrameError::TooLong(0x00ff_0000)),
        (&short, FrameError::TooShort(3)),
    ] {
        let mut decoder = Decoder::default();
        let mut input = Bytes::copy_from_slice(wire);
        assert_eq!(decoder.next(&mut input), Err(error));
    }
}

fn controls() -> impl Strategy<Value = Control> {
    let block = proptest::collection::vec(any::<u8>(), 0..200).prop_map(Bytes::from);
    let stream = 0u32..0x7fff_ffff;
    prop_oneof![
        (stream.clone(), any::<bool>(), any::<bool>(), block.clone()).prop_map(
            |(stream, fin, unidirectional, block)| Control::SynStream {
                stream,
                fin,
                unidirectional,
                block
            }
        ),
        (stream.clone(), any::<bool>(), block.clone())
            .prop_map(|(stream, fin, block)| Control::SynReply { stream, fin, block }),
        (stream.clone(), any::<bool>(), block).prop_map(|(stream, fin, block)| Control::Headers {
            stream,
            fin,
            block
        }),
        (stream.clone(), any::<u32>())
            .prop_map(|(stream, status)| Control::RstStream { stream, status }),
        proptest::option::of(0u32..0x7fff_ffff)
            .prop_map(|initial_window| Control::Settings { initial_window }),
        any::<u32>().prop_map(|id| Control::Ping { id }),
        (stream.clone(), any::<u32>()).prop_map(|(last_stream, status)| Control::GoAway {
            last_stream,
            status
        }),
        (stream.clone(), stream)
            .prop_map(|(stream, delta)| Control::WindowUpdate { stream, delta }),
    ]
}

proptest! {
    #[test]
    fn frames_survive_any_cutting(frames in proptest::collection::vec(controls(), 0..8), data: Vec<u8>, piece in 1usize..40) {
        let mut wire = BytesMut::new();
        for control in &frames {
            write_control(&mut wire, control);
            write_data(&mut wire, 5, &data, true);
        }
        let mut decoder = Decoder::default();
        let mut wire = wire.freeze();
        let (mut received, mut bytes, mut ends) = (Vec::new(), Vec::new(), 0);
        while !wire.is_empty() {
            let mut input = wire.split_to(piece.min(wire.len()));
            while let Some(frame) = decoder.next(&mut input).unwrap() {
                match frame {
                    Frame::Control(control) => received.push(control),
                    Frame::Data { stream, bytes: more, fin } => {
                        prop_assert_eq!(stream, 5);
                        bytes.extend_from_slice(&more);
                        ends += usize::from(fin);
                    }
                }
            }
        }
        prop_assert_eq!(ends, frames.len());
        prop_assert_eq!(bytes, data.repeat(frames.len()));
        prop_assert_eq!(received, frames);
    }

    #[test]
    fn any_bytes_are_taken(wire: Vec<u8>, server: bool) {
        let mut connection = Connection::new(if server { Role::Server } else { Role::Client });
        let mut input = Bytes::from(wire);
        while let Ok(Some(_)) = connection.receive(&mut input) {}
    }

    /// Well-formed frames in any order cause no panic and never exceed the limits.
    #[test]
    fn any_frames_are_taken(frames in proptest::collection::vec((controls(), 0u32..8), 0..60)) {
        let mut connection = Connection::new(Role::Server);
        for (control, stream) in frames {
            let mut wire = BytesMut::new();
            write_control(&mut wire, &control);
            write_data(&mut wire, stream, b"data", stream == 5);
            let mut input = wire.freeze();
            loop {
                match connection.receive(&mut input) {
                    Ok(Some(Event::Opened { stream, .. })) => { let _ = connection.reply(stream); }
                    Ok(Some(_)) => {}
                    Ok(None) => break,
                    Err(_) => return Ok(()),
                }
            }
            prop_assert!(connection.streams() <= 512);
        }
    }
}
