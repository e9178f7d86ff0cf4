//! One message on a stream: its length in two bytes, then JSON.

use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// Three times the largest report, which leaves room for later versions.
pub const FRAME_BYTES_MAX: u16 = 16 << 10;

#[derive(Debug, thiserror::Error)]
pub enum FrameError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("a message has more than {FRAME_BYTES_MAX} bytes")]
    TooLarge,
    #[error("a message is malformed")]
    Malformed(#[from] serde_json::Error),
}

pub fn encode(message: &impl Serialize) -> Result<Vec<u8>, FrameError> {
    let json = serde_json::to_vec(message)?;
    match u16::try_from(json.len()) {
        Ok(length @ ..=FRAME_BYTES_MAX) => Ok([&length.to_be_bytes(), json.as_slice()].concat()),
        _ => Err(FrameError::TooLarge),
    }
}

pub async fn write(
    output: &mut (dyn AsyncWrite + Send + Unpin),
    message: &impl Serialize,
) -> Result<(), FrameError> {
    Ok(output.write_all(&encode(message)?).await?)
}

/// Not cancel-safe: the stream is useless after an interrupted call.
pub async fn read<T: DeserializeOwned>(
    input: &mut (dyn AsyncRead + Send + Unpin),
) -> Result<T, FrameError> {
    Ok(serde_json::from_slice(&read_bytes(input).await?)?)
}

async fn read_bytes(input: &mut (dyn AsyncRead + Send + Unpin)) -> Result<Vec<u8>, FrameError> {
    let length = input.read_u16().await?;
    if length > FRAME_BYTES_MAX {
        return Err(FrameError::TooLarge);
    }

    let mut bytes = vec![0; length.into()];
    input.read_exact(&mut bytes).await?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::{Hello, Origin, SiteMessage, StreamKind};
    use coracle_channel::SigningKey;
    use coracle_hub_api::succession::{FORMER_KEYS_MAX, SIGNATURES_MAX, Statement, Succession};
    use futures::FutureExt;
    use proptest::prelude::*;
    use serde_json::json;

    fn decode<T: DeserializeOwned>(mut bytes: &[u8]) -> Result<T, FrameError> {
        read(&mut bytes).now_or_never().unwrap()
    }

    #[test]
    fn additions_of_later_versions_are_skipped() {
        let message = encode(&json!({"hasQuorum": true, "weather": [1]})).unwrap();
        assert_eq!(
            decode::<SiteMessage>(&message).unwrap().has_quorum,
            Some(true)
        );
        assert_eq!(
            decode::<StreamKind>(&encode(&"Shell").unwrap()).unwrap(),
            StreamKind::Unknown
        );
    }

    #[test]
    fn the_largest_succession_fits_a_frame() {
        let statement = Statement {
            serial: u64::MAX,
            key: "a".repeat(52),
            replaces: (0..FORMER_KEYS_MAX)
                .map(|number| format!("{number:052}"))
                .collect(),
        };
        let keys = [1; SIGNATURES_MAX].map(|seed| SigningKey::from_seed(&[seed; 32]).unwrap());
        assert!(encode(&Succession::sign(&statement, &keys).unwrap()).is_ok());
    }

    #[test]
    fn a_keep_alive_has_four_bytes() {
        assert_eq!(encode(&SiteMessage::default()).unwrap(), b"\0\x02{}");
    }

    proptest! {
        #[test]
        fn a_hello_is_read_whole_or_not_at_all(name in ".*", receipt: Option<String>, process: u64, cut: prop::sample::Index) {
            let origin = Origin { process, ..Origin::default() };
            let hello = Hello { name, receipt, origin, ..Hello::default() };
            let bytes = encode(&hello).unwrap();

            prop_assert!(decode::<Hello>(&bytes).unwrap() == hello);
            prop_assert!(decode::<Hello>(&bytes[..cut.index(bytes.len())]).is_err());
        }

        #[test]
        fn a_large_frame_is_refused_before_it_is_read(length: u16) {
            let result = decode::<SiteMessage>(&length.to_be_bytes());
            prop_assert_eq!(matches!(result, Err(FrameError::TooLarge)), length > FRAME_BYTES_MAX);
        }
    }
}
