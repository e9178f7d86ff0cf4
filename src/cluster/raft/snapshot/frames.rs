//! Reads the frames of a snapshot stream and verifies the checksum at its end.

use crate::log::decode;
use crate::state_machine::Progress;
use bytes::Bytes;
use coracle_store::engine::EngineError;
use coracle_store::{Revision, Row};
use sha2::{Digest, Sha256};
use std::io::{self, Read};

/// Start of every stream; the last character is the version.
pub const MAGIC: &[u8; 8] = b"coracle2";
/// Takes the place of a length after the last object. The SHA-256 of everything before the checksum follows.
pub const END: u32 = u32::MAX;
/// Longest valid frame: a stored object is never longer than a proposal.
const FRAME_BYTES_MAX: u32 = 16 * 1024 * 1024;
/// Bytes to read at once, so that a false length costs no memory.
const CHUNK_BYTES: u64 = 64 * 1024;

/// Appends one frame.
pub fn put(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend_from_slice(&(bytes.len() as u32).to_le_bytes());
    out.extend_from_slice(bytes);
}

/// The header before the objects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotHeader {
    pub revision: Revision,
    /// Raft's position, opaque here.
    pub tag: Vec<u8>,
}

/// Iterates over the objects of a stream. If the stream is incomplete or damaged, the last item is an error.
pub struct SnapshotReader<R> {
    source: R,
    /// The snapshot's name in errors.
    name: String,
    sum: Sha256,
    done: bool,
}

impl<R: Read> SnapshotReader<R> {
    /// Reads the header. `name` is used in errors.
    pub fn open(source: R, name: &str) -> Result<(SnapshotHeader, SnapshotReader<R>), EngineError> {
        let mut frames = SnapshotReader {
            source,
            name: name.to_owned(),
            sum: Sha256::new(),
            done: false,
        };
        let mut magic = [0; MAGIC.len()];
        frames.read_exact(&mut magic)?;
        if magic[..7] == MAGIC[..7] && &magic != MAGIC {
            return Err(frames.damaged("it was made by another version of this program"));
        }
        let not_ours = "it does not start with a snapshot header";
        if &magic != MAGIC {
            return Err(frames.damaged(not_ours));
        }
        let revision = frames.next_frame()?.unwrap_or_default();
        let tag = frames.next_frame()?;
        match (<[u8; 8]>::try_from(revision.as_slice()), tag) {
            (Ok(revision), Some(tag)) => {
                let revision = Revision(u64::from_le_bytes(revision));
                Ok((SnapshotHeader { revision, tag }, frames))
            }
            _ => Err(frames.damaged(not_ours)),
        }
    }

    fn read_exact(&mut self, into: &mut [u8]) -> Result<(), EngineError> {
        self.source
            .read_exact(into)
            .map_err(|e| self.unreadable(&e))?;
        self.sum.update(&*into);
        Ok(())
    }

    fn next_frame(&mut self) -> Result<Option<Vec<u8>>, EngineError> {
        let mut length = [0; 4];
        self.read_exact(&mut length)?;
        let length = u32::from_le_bytes(length);
        if length == END {
            return Ok(None);
        }
        if length > FRAME_BYTES_MAX {
            return Err(self.damaged("a frame is longer than any object"));
        }
        let mut bytes = Vec::new();
        let mut left = u64::from(length);
        while left > 0 {
            let piece = left.min(CHUNK_BYTES);
            let read = (&mut self.source).take(piece).read_to_end(&mut bytes);
            match read {
                Ok(read) if read as u64 == piece => left -= piece,
                Ok(_) => return Err(self.damaged("it ends too early")),
                Err(e) => return Err(self.unreadable(&e)),
            }
        }
        self.sum.update(&bytes);
        Ok(Some(bytes))
    }

    fn object(&mut self) -> Result<Option<(String, Row)>, EngineError> {
        let Some(key) = self.next_frame()? else {
            self.finish()?;
            return Ok(None);
        };
        let key = String::from_utf8(key).map_err(|_| self.damaged("a key is not UTF-8"))?;
        let row = self.next_frame()?;
        let row = row.ok_or_else(|| self.damaged("the object after a key is missing"))?;
        let row = Row::decode(Bytes::from(row)).map_err(|e| self.damaged(&e.0))?;
        Ok(Some((key, row)))
    }

    /// Verifies the checksum and that nothing follows it.
    fn finish(&mut self) -> Result<(), EngineError> {
        let found = self.sum.clone().finalize();
        let mut sum = [0; 32];
        self.read_exact(&mut sum)?;
        if sum != found.as_slice() {
            return Err(self.damaged("the checksum does not match"));
        }
        match self.source.read(&mut [0]) {
            Ok(0) => Ok(()),
            Ok(_) => Err(self.damaged("unexpected data after its end")),
            Err(e) => Err(self.unreadable(&e)),
        }
    }

    fn unreadable(&self, error: &io::Error) -> EngineError {
        if error.kind() == io::ErrorKind::UnexpectedEof {
            return self.damaged("it ends too early");
        }
        EngineError(format!("{}: {error}", self.name))
    }

    fn damaged(&self, problem: &str) -> EngineError {
        EngineError(format!("{}: the snapshot is damaged: {problem}", self.name))
    }
}

impl<R: Read> Iterator for SnapshotReader<R> {
    type Item = Result<(String, Row), EngineError>;
    fn next(&mut self) -> Option<Self::Item> {
        if self.done {
            return None;
        }
        let object = self.object().transpose();
        self.done = !matches!(object, Some(Ok(_)));
        object
    }
}

/// Decodes the tag.
pub fn progress(head: &SnapshotHeader) -> Result<Progress, EngineError> {
    decode(&head.tag)
}
