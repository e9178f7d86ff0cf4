//! Older layers as the base of a delta: their tar streams, one after the other, read from the unpacked files.

use crate::layers::Layers;
use crate::tar_record::Content;
use crate::tree;
use coracle_delta::Base;
use coracle_oci::digest::Digest;
use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

/// As many as fit into a request.
pub const BASES_MAX: usize = 10;
/// The giver reads all of it first.
const BYTES_MAX: u64 = 1 << 30;
/// For the list of pieces: about 25,000 files. What comes later is no base.
const MEMORY_MAX: usize = 8 << 20;

enum Source {
    /// Compressed by LZ4.
    Literal(Box<[u8]>),
    File(Arc<OwnedFd>, Content),
}

#[derive(Default)]
pub struct LayerBase {
    /// Each with its end.
    pieces: Vec<(u64, Source)>,
    /// The last file that was read, by the number of its piece.
    open: Option<(usize, File)>,
}

impl LayerBase {
    /// Whether the layer can be a base.
    pub fn is_usable(layers: &Layers, diff_id: &Digest) -> bool {
        layers.is_complete(diff_id)
            && (layers.has_record(diff_id) || layers.tree(diff_id).join(PROGRAM).is_file())
    }

    /// The receiver reads further than the giver, because two nodes may have cut one stream into different pieces.
    pub fn open(layers: &Layers, diff_ids: &[Digest], is_receiver: bool) -> io::Result<LayerBase> {
        let (mut base, mut memory, margin) = (LayerBase::default(), 0, 1 + u8::from(is_receiver));
        for diff_id in diff_ids {
            let Some(layer) = layers.recorded(diff_id) else {
                // The built-in image has never been an archive.
                let tree = layers.tree(diff_id);
                let bytes = tree.join(PROGRAM).metadata()?.len();
                base.push(
                    bytes,
                    Source::File(
                        Arc::new(File::open(tree)?.into()),
                        Content {
                            path: PROGRAM.into(),
                            offset: 0,
                            bytes,
                        },
                    ),
                );
                continue;
            };
            let mut replay = layer.read_from(0, Box::new(|| Ok(())))?;
            while let Some((literal, content)) = replay.take_piece()? {
                if memory > MEMORY_MAX * usize::from(margin)
                    || !is_receiver && base.bytes() > BYTES_MAX
                {
                    return Ok(base);
                }
                let packed: Box<[u8]> = lz4_flex::block::compress_prepend_size(&literal)
                    .as_slice()
                    .into();
                memory += packed.len()
                    + content
                        .as_ref()
                        .map_or(0, |content| content.path.capacity())
                    + 2 * size_of::<(u64, Source)>();
                base.push(literal.len() as u64, Source::Literal(packed));
                if let Some(content) = content {
                    base.push(content.bytes, Source::File(layer.tree.clone(), content));
                }
            }
        }
        Ok(base)
    }

    fn push(&mut self, bytes: u64, source: Source) {
        self.pieces
            .push((self.bytes().saturating_add(bytes), source));
    }
}

/// The file of the built-in image.
const PROGRAM: &str = "coracle";

impl Base for LayerBase {
    fn bytes(&self) -> u64 {
        self.pieces.last().map_or(0, |(end, _)| *end)
    }

    fn read_at(&mut self, mut buffer: &mut [u8], mut offset: u64) -> io::Result<()> {
        while !buffer.is_empty() {
            let number = self.pieces.partition_point(|(end, _)| *end <= offset);
            let (end, source) = self
                .pieces
                .get(number)
                .ok_or(io::ErrorKind::UnexpectedEof)?;
            let left = end - offset;
            let (part, rest) = buffer.split_at_mut(
                usize::try_from(left)
                    .unwrap_or(usize::MAX)
                    .min(buffer.len()),
            );
            match source {
                Source::Literal(packed) => {
                    let literal = lz4_flex::block::decompress_size_prepended(packed)
                        .map_err(io::Error::other)?;
                    literal
                        .as_slice()
                        .read_at(part, literal.len() as u64 - left)?;
                }
                Source::File(root, content) => {
                    let file = match self.open.take() {
                        Some((known, file)) if known == number => file,
                        _ => tree::open_file(root, &content.path)?,
                    };
                    file.read_exact_at(part, content.offset.saturating_add(content.bytes - left))?;
                    self.open = Some((number, file));
                }
            }
            (buffer, offset) = (rest, offset + part.len() as u64);
        }
        Ok(())
    }
}
