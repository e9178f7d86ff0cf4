//! Messages of the WebSocket subprotocol `channel.k8s.io`, versions 1, 4 and 5. The first byte is the stream's number.
//! Source: k8s.io/apimachinery `pkg/util/remotecommand` (constants, and the close signal of version 5, KEP-4006), and
//! `pkg/util/httpstream/wsstream` (messages as text).

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;

/// Version 5 can close standard input separately.
pub const V5: &str = "v5.channel.k8s.io";
/// Version 4 ends with a `Status`.
pub const V4: &str = "v4.channel.k8s.io";
pub const V4_BASE64: &str = "v4.base64.channel.k8s.io";
/// Version 1 ends with an error's text, or with nothing. Used for clients that name no subprotocol.
pub const V1: &str = "channel.k8s.io";
pub const V1_BASE64: &str = "base64.channel.k8s.io";

/// Payload bytes per message. Kubernetes clients send and expect at most 32 KiB; half of that saves memory.
pub const CHUNK_BYTES: usize = 16 * 1024;
/// Largest message that is accepted from a server. Those of clients have no limit: see [`crate::websocket`].
pub const MESSAGE_BYTES_MAX: usize = 1 << 20;

const STDIN: u8 = 0;
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const ERROR: u8 = 3;
const RESIZE: u8 = 4;
/// Close signal; the next byte is the number of the channel to close.
const CLOSE: u8 = 255;

/// Channels from server to client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Output {
    Stdout,
    Stderr,
    /// The final `Status`.
    Error,
}

impl Output {
    pub const fn number(self) -> u8 {
        match self {
            Output::Stdout => STDOUT,
            Output::Stderr => STDERR,
            Output::Error => ERROR,
        }
    }
}

/// A client's message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Input {
    Stdin(Bytes),
    StdinEnd,
    /// Columns and rows of the terminal.
    Resize(u16, u16),
}

/// Encodes a message: the channel's number and the content.
pub fn message(channel: u8, content: &[u8]) -> Bytes {
    let mut bytes = Vec::with_capacity(content.len() + 1);
    bytes.push(channel);
    bytes.extend_from_slice(content);
    Bytes::from(bytes)
}

/// Encodes a message for the `base64` subprotocols: the channel's digit, and the content in base64.
pub fn to_text(message: &[u8]) -> String {
    let Some((&channel, content)) = message.split_first() else {
        return String::new();
    };
    let mut text = String::from(char::from(b'0' + channel));
    BASE64_STANDARD.encode_string(content, &mut text);
    text
}

/// Decodes a message of the `base64` subprotocols.
pub fn from_text(text: &[u8]) -> Option<Bytes> {
    let (&digit, content) = text.split_first()?;
    let mut bytes = vec![digit.checked_sub(b'0')?];
    BASE64_STANDARD.decode_vec(content, &mut bytes).ok()?;
    Some(bytes.into())
}

/// Parses a client's message; `None` if it is not valid in this version.
pub fn read_input(message: &Bytes, version_5: bool) -> Option<Input> {
    let (&channel, content) = message.split_first()?;
    match channel {
        STDIN => Some(Input::Stdin(message.slice(1..))),
        CLOSE if version_5 && content.first() == Some(&STDIN) => Some(Input::StdinEnd),
        RESIZE => terminal_size(content).map(|(columns, rows)| Input::Resize(columns, rows)),
        _ => None,
    }
}

/// Parses a server's message; `None` for an unknown channel.
pub fn read_output(message: &Bytes) -> Option<(Output, Bytes)> {
    let output = match *message.first()? {
        STDOUT => Output::Stdout,
        STDERR => Output::Stderr,
        ERROR => Output::Error,
        _ => return None,
    };
    Some((output, message.slice(1..)))
}

/// Encodes a client's message.
pub fn write_input(input: &Input) -> Bytes {
    match input {
        Input::Stdin(content) => message(STDIN, content),
        Input::StdinEnd => message(CLOSE, &[STDIN]),
        Input::Resize(columns, rows) => message(RESIZE, &write_terminal_size(*columns, *rows)),
    }
}

/// Parses `{"Width": …, "Height": …}`, in any case as Go does; `None` if either is zero.
pub fn terminal_size(content: &[u8]) -> Option<(u16, u16)> {
    #[derive(serde::Deserialize)]
    struct Size {
        width: u16,
        height: u16,
    }
    let size: Size = serde_json::from_slice(&content.to_ascii_lowercase()).ok()?;
    (size.width > 0 && size.height > 0).then_some((size.width, size.height))
}

pub fn write_terminal_size(columns: u16, rows: u16) -> Vec<u8> {
    format!("{{\"Width\":{columns},\"Height\":{rows}}}").into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn parses_client_messages() {
        let stdin = |text: &'static str| Some(Input::Stdin(Bytes::from_static(text.as_bytes())));
        for (bytes, version_5, expected) in [
            (&b"\x00abc"[..], true, stdin("abc")),
            (b"\x00", false, stdin("")),
            (b"\xff\x00", true, Some(Input::StdinEnd)),
            (b"\xff\x00", false, None),
            (b"\xff\x01", true, None),
            (b"\xff", true, None),
            (
                b"\x04{\"Width\":80,\"Height\":24}",
                true,
                Some(Input::Resize(80, 24)),
            ),
            (b"\x04{\"Width\":0,\"Height\":24}", true, None),
            (b"\x04{\"Width\":70000,\"Height\":24}", true, None),
            (b"\x04junk", true, None),
            (b"\x01abc", true, None),
            (b"", true, None),
        ] {
            let message = Bytes::from_static(bytes);
            assert_eq!(read_input(&message, version_5), expected, "{bytes:?}");
        }
    }

    #[test]
    fn parses_server_messages() {
        for output in [Output::Stdout, Output::Stderr, Output::Error] {
            let sent = message(output.number(), b"x");
            assert_eq!(read_output(&sent), Some((output, Bytes::from("x"))));
        }
        assert_eq!(read_output(&Bytes::from("\u{9}x")), None);
        assert_eq!(read_output(&Bytes::new()), None);
    }

    #[test]
    fn messages_as_text() {
        // Examples from upstream's documentation.
        let stdin = from_text(b"0Zm9vCg==").unwrap();
        assert_eq!(stdin, message(STDIN, b"foo\n"));
        assert_eq!(to_text(&message(STDOUT, b"\n")), "1Cg==");
        for bad in [&b""[..], b"0?", b"/Zm9v", b"0Zm9vCg"] {
            assert_eq!(from_text(bad), None, "{bad:?}");
        }
    }

    proptest! {
        #[test]
        fn inputs_survive_the_wire(content: Vec<u8>, columns in 1u16.., rows in 1u16..) {
            for input in [Input::Stdin(content.into()), Input::StdinEnd, Input::Resize(columns, rows)] {
                prop_assert_eq!(read_input(&write_input(&input), true), Some(input));
            }
        }
        #[test]
        fn any_bytes_are_taken(content: Vec<u8>, version_5: bool) {
            let message = Bytes::from(content);
            let _ = read_input(&message, version_5);
            let _ = read_output(&message);
        }
    }
}
