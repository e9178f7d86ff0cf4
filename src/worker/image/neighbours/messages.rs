//! The messages between nodes about images, and the frames of a layer's stream. No I/O but on the given stream.
//!
//! Enums only grow at their end: a node of another version refuses what it does not know, which counts as "no".

use serde::{Deserialize, Serialize};
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// A question to another node.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Question {
    /// How far the node has this layer.
    Layer {
        /// `sha256:…` of the uncompressed layer.
        diff_id: String,
        /// The asking node fetches the layer from a registry if no node has it.
        fetches: bool,
    },
    /// The image with this full name.
    Image {
        name: String,
        /// Proofs of the asking pod's credentials, for the salt of an earlier [`Answer::Private`].
        proofs: Vec<String>,
    },
    /// Pull the image for a node that cannot reach the registry.
    Fetch {
        name: String,
        /// The asking pod's credentials, each as a configuration in docker's format.
        credentials: Vec<String>,
    },
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Answer {
    Layer(LayerState),
    Image(ImageOffer),
    /// The image was pulled with credentials: the question needs proofs for this salt.
    Private {
        salt: String,
    },
    /// The node has no such image, or may not give it.
    Absent,
    /// The node could not pull the image.
    Failed {
        why: String,
    },
}

/// How far a node has a layer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LayerState {
    Absent,
    /// A running pull will fetch it later.
    Planned,
    /// The node is about to fetch it.
    Claimed,
    /// Bytes are arriving, over this many other nodes.
    Arriving {
        hops: u8,
    },
    Complete,
}

/// A node's means to pull an image from its neighbours.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageOffer {
    /// `sha256:…` of the image's configuration.
    pub id: String,
    /// Manifest digests by which the image is known in the asked repository.
    pub digests: Vec<String>,
    /// Configuration, manifests and indexes. The receiver verifies them by their digests.
    pub documents: Vec<String>,
    /// It comes from an archive, so no registry decides about it.
    pub is_imported: bool,
    /// Everyone may have it.
    pub is_public: bool,
    /// If not, the proof that was accepted, and its salt.
    pub salt: String,
    pub proof: String,
}

/// The request at the start of a layer's stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LayerRequest {
    pub diff_id: String,
    /// Send the uncompressed layer from this byte on.
    pub from: u64,
    /// Layers that the receiver has, and that may be similar.
    #[serde(default)]
    pub bases: Vec<String>,
}

/// Maximum length of an encoded [`LayerRequest`].
const REQUEST_BYTES_MAX: usize = 1024;

impl LayerRequest {
    pub async fn write(&self, stream: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        let body = serde_json::to_vec(self)?;
        stream.write_u16_le(body.len() as u16).await?;
        stream.write_all(&body).await?;
        stream.flush().await
    }

    pub async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<LayerRequest> {
        let length = usize::from(stream.read_u16_le().await?);
        if length > REQUEST_BYTES_MAX {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let mut body = vec![0; length];
        stream.read_exact(&mut body).await?;
        Ok(serde_json::from_slice(&body)?)
    }
}

/// Silence after which a node counts as lost. While it waits for data itself, it says so every few seconds.
const SILENCE_MAX: std::time::Duration = std::time::Duration::from_secs(15);

/// Uncompressed bytes in one frame.
pub const FRAME_BYTES_MAX: usize = 64 * 1024;

/// A part of a layer's stream. The first one that is not [`Frame::Waiting`] says whether data follows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Frame {
    /// No data yet, but the node still expects some.
    Waiting,
    /// Data follows; it arrives at the sender over this many other nodes.
    Coming {
        hops: u8,
    },
    /// The node gives this layer to enough others now.
    Busy,
    /// The node does not have the layer, or will not get it.
    Absent,
    Data(Vec<u8>),
    End,
    /// The base of the deltas that follow: a bit for each of the request's layers.
    Bases(u16),
    Delta(Vec<u8>),
}

impl Frame {
    /// Appends the encoded frame: its number, and for data both lengths.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Frame::Waiting => out.push(0),
            Frame::Coming { hops } => out.extend([1, *hops]),
            Frame::Busy => out.push(2),
            Frame::Absent => out.push(3),
            Frame::Data(bytes) => {
                let packed = lz4_flex::block::compress(bytes);
                // Layers contain many files that are compressed already.
                let body = if packed.len() < bytes.len() {
                    &packed
                } else {
                    bytes
                };
                out.push(4);
                out.extend((bytes.len() as u32).to_le_bytes());
                out.extend((body.len() as u32).to_le_bytes());
                out.extend_from_slice(body);
            }
            Frame::End => out.push(5),
            Frame::Bases(bits) => out.extend([6].into_iter().chain(bits.to_le_bytes())),
            Frame::Delta(bytes) => {
                out.extend([7].into_iter().chain((bytes.len() as u32).to_le_bytes()));
                out.extend_from_slice(bytes);
            }
        }
    }

    pub async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Frame> {
        let invalid = || io::Error::from(io::ErrorKind::InvalidData);
        Ok(
            match tokio::time::timeout(SILENCE_MAX, stream.read_u8()).await?? {
                0 => Frame::Waiting,
                1 => Frame::Coming {
                    hops: stream.read_u8().await?,
                },
                2 => Frame::Busy,
                3 => Frame::Absent,
                4 => {
                    let length = stream.read_u32_le().await? as usize;
                    let packed = stream.read_u32_le().await? as usize;
                    if length == 0 || length > FRAME_BYTES_MAX || packed > length {
                        return Err(invalid());
                    }
                    let mut body = read_body(stream, packed).await?;
                    if packed < length {
                        body = lz4_flex::block::decompress(&body, length).map_err(|_| invalid())?;
                        if body.len() != length {
                            return Err(invalid());
                        }
                    }
                    Frame::Data(body)
                }
                5 => Frame::End,
                6 => Frame::Bases(stream.read_u16_le().await?),
                7 => {
                    let length = stream.read_u32_le().await? as usize;
                    if length > coracle_delta::ENCODED_BYTES_MAX {
                        return Err(invalid());
                    }
                    Frame::Delta(read_body(stream, length).await?)
                }
                _ => return Err(invalid()),
            },
        )
    }
}

/// A large frame may take long on a thin link, so only its parts have a timeout.
async fn read_body(stream: &mut (impl AsyncRead + Unpin), length: usize) -> io::Result<Vec<u8>> {
    let mut body = vec![0; length];
    for part in body.chunks_mut(16 << 10) {
        tokio::time::timeout(SILENCE_MAX, stream.read_exact(part)).await??;
    }
    Ok(body)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn frames_arrive_as_sent() {
        let noise: Vec<u8> = (0..FRAME_BYTES_MAX).map(|_| rand::random()).collect();
        for frame in [
            Frame::Waiting,
            Frame::Coming { hops: 7 },
            Frame::Busy,
            Frame::Absent,
            Frame::Data(vec![7; FRAME_BYTES_MAX]),
            Frame::Data(noise),
            Frame::End,
        ] {
            let mut bytes = Vec::new();
            frame.encode(&mut bytes);
            assert!(bytes.len() <= FRAME_BYTES_MAX + 9);
            let mut rest = &bytes[..];
            assert_eq!(Frame::read(&mut rest).await.unwrap(), frame);
            assert!(rest.is_empty());
        }
        for bad in [
            &[9][..],
            &[4, 0, 0, 0, 1, 0, 0, 0, 1],
            &[4, 0, 0, 0, 0, 0, 0, 0, 0],
            &[4, 1, 0, 0, 0, 2, 0, 0, 0, 1, 1],
            &[4, 9, 0, 0, 0, 1, 0, 0, 0, 0xff],
            &[4, 9, 0],
        ] {
            assert!(Frame::read(&mut { bad }).await.is_err(), "{bad:?}");
        }
    }
}
