//! Records how a layer's tar stream is put together, so that the same bytes can be given to other nodes, although only
//! the unpacked files are stored.
//!
//! A record lists literal bytes (headers and padding) and references to the content of unpacked files. Compressed, it
//! has about 60 bytes per file. It can be read while the layer is still being unpacked: [`Growth`] says how far.

use super::tree;
use coracle_oci::buffers::{self, at_most, read_some};
use flate2::Compression;
use flate2::read::DeflateDecoder;
use flate2::write::DeflateEncoder;
use parking_lot::{Condvar, Mutex};
use std::cell::RefCell;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The record's name beside the layer's tree.
pub const FILE: &str = "tar";

/// Literal bytes are written out in pieces of at most about this size.
const LITERAL_BYTES_MAX: usize = 64 * 1024;

/// Readers that follow a growing layer see new data each time the stream has grown by this much.
const FLUSH_BYTES: u64 = 1024 * 1024;

/// How often a reader that waits for more data reports that it still does.
const WAIT_INTERVAL: Duration = Duration::from_secs(3);

/// Length of a piece's fixed fields: the lengths of the literal and of the path, and the content's offset and length.
const PIECE_HEAD_BYTES: usize = 4 + 2 + 8 + 8;

/// Content of a file in the layer's tree.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Content {
    pub path: PathBuf,
    pub offset: u64,
    pub bytes: u64,
}

/// Writes the record while a layer is unpacked.
pub struct TarRecorder {
    /// `None` after a failure, or if the stream cannot be reproduced from the tree.
    out: Option<DeflateEncoder<File>>,
    /// Bytes read since the last [`TarRecorder::mark`].
    recent: Vec<u8>,
    /// The next piece: literal bytes, followed by content.
    literal: Vec<u8>,
    content: Option<Content>,
    /// Bytes of the stream since the last flush.
    unflushed: u64,
    growth: Arc<Growth>,
}

impl TarRecorder {
    pub fn new(file: File, growth: Arc<Growth>) -> TarRecorder {
        TarRecorder {
            out: Some(DeflateEncoder::new(file, Compression::new(2))),
            recent: Vec::new(),
            literal: Vec::new(),
            content: None,
            unflushed: 0,
            growth,
        }
    }

    fn add(&mut self, bytes: &[u8]) {
        if self.out.is_none() {
            return;
        }
        if self.recent.len() >= LITERAL_BYTES_MAX {
            self.mark();
        }
        self.recent.extend_from_slice(bytes);
        self.unflushed += bytes.len() as u64;
    }

    /// Everything read so far is literal. Called before a file's content is read.
    pub fn mark(&mut self) {
        if self.recent.is_empty() {
            return;
        }
        if self.content.is_some() || self.literal.len() >= LITERAL_BYTES_MAX {
            self.write_piece();
        }
        self.literal.append(&mut self.recent);
    }

    /// The last `count` bytes read are now in a file of the tree. `path` has no symbolic links.
    pub fn copied(&mut self, path: &Path, offset: u64, count: usize) {
        // Otherwise more than this content was read, and all of it stays literal.
        if self.recent.len() != count || self.out.is_none() {
            return;
        }
        self.recent.clear();
        match &mut self.content {
            Some(content) if content.path == path && content.offset + content.bytes == offset => {
                content.bytes += count as u64;
            }
            _ => {
                if self.content.is_some() {
                    self.write_piece();
                }
                self.content = Some(Content {
                    path: path.to_owned(),
                    offset,
                    bytes: count as u64,
                });
            }
        }
        if self.unflushed >= FLUSH_BYTES {
            self.write_piece();
            self.flush();
        }
    }

    /// Content that was recorded is gone from the tree: a later entry replaced it.
    pub fn give_up(&mut self) {
        self.out = None;
        self.growth.end(Phase::Failed);
    }

    fn write_piece(&mut self) {
        let content = self.content.take();
        let (path, offset, bytes) = match &content {
            Some(content) => (
                content.path.as_os_str().as_bytes(),
                content.offset,
                content.bytes,
            ),
            None => (&[][..], 0, 0),
        };
        let Some(out) = &mut self.out else { return };
        let mut head = Vec::with_capacity(PIECE_HEAD_BYTES);
        head.extend((self.literal.len() as u32).to_le_bytes());
        // Paths are limited to 4096 bytes.
        head.extend((path.len() as u16).to_le_bytes());
        head.extend(offset.to_le_bytes());
        head.extend(bytes.to_le_bytes());
        let written = [&head, &self.literal[..], path]
            .into_iter()
            .try_for_each(|part| out.write_all(part));
        self.literal.clear();
        self.check(written);
    }

    fn flush(&mut self) {
        self.unflushed = 0;
        let Some(out) = &mut self.out else { return };
        let flushed = out.flush().and_then(|()| out.get_ref().metadata());
        match flushed {
            Ok(metadata) => self.growth.grow(metadata.len()),
            Err(error) => self.check(Err(error)),
        }
    }

    fn check(&mut self, result: io::Result<()>) {
        if let Err(error) = result {
            tracing::debug!(%error, "cannot record a layer's archive; other nodes cannot get it from here");
            self.give_up();
        }
    }

    /// Ends the record. Returns whether it is complete.
    pub fn finish(mut self) -> bool {
        self.mark();
        self.write_piece();
        let Some(out) = self.out.take() else {
            return false;
        };
        match out.finish().and_then(|file| file.metadata()) {
            Ok(metadata) => {
                self.growth.grow(metadata.len());
                self.growth.end(Phase::Complete);
                true
            }
            Err(error) => {
                self.check(Err(error));
                false
            }
        }
    }
}

/// Passes a tar stream through and records it.
pub struct RecordingReader<'a, R> {
    pub inner: R,
    pub recorder: &'a RefCell<TarRecorder>,
}

impl<R: Read> Read for RecordingReader<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let data = read_some(&mut self.inner, buffer)?;
        self.recorder.borrow_mut().add(data);
        Ok(data.len())
    }
}

/// How far a record has been written.
#[derive(Debug)]
pub struct Growth {
    state: Mutex<GrowthState>,
    changed: Condvar,
}

#[derive(Debug, Clone, Copy)]
struct GrowthState {
    bytes: u64,
    phase: Phase,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    Growing,
    Complete,
    /// The layer will not be completed.
    Failed,
}

impl Growth {
    pub fn new(bytes: u64, phase: Phase) -> Growth {
        Growth {
            state: Mutex::new(GrowthState { bytes, phase }),
            changed: Condvar::new(),
        }
    }

    fn grow(&self, bytes: u64) {
        let mut state = self.state.lock();
        state.bytes = bytes;
        self.changed.notify_all();
    }

    /// Ends the growth, unless it has ended.
    pub fn end(&self, phase: Phase) {
        let mut state = self.state.lock();
        if state.phase == Phase::Growing {
            state.phase = phase;
            self.changed.notify_all();
        }
    }
}

/// Called from time to time by a reader that waits; an error ends the wait.
pub type OnWait = Box<dyn FnMut() -> io::Result<()> + Send>;

/// Reads a record as far as it has been written, and waits for more.
struct GrowingFile {
    file: Arc<File>,
    position: u64,
    growth: Arc<Growth>,
    on_wait: OnWait,
}

impl Read for GrowingFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut state = self.growth.state.lock();
        while state.bytes <= self.position {
            match state.phase {
                Phase::Complete => return Ok(0),
                Phase::Failed => return Err(io::ErrorKind::ConnectionAborted.into()),
                Phase::Growing => {}
            }
            let waited = self.growth.changed.wait_for(&mut state, WAIT_INTERVAL);
            if waited.timed_out() {
                drop(state);
                (self.on_wait)()?;
                state = self.growth.state.lock();
            }
        }
        let ready = usize::try_from(state.bytes - self.position).unwrap_or(usize::MAX);
        drop(state);
        let count = self.file.read_at(at_most(buffer, ready), self.position)?;
        self.position += count as u64;
        Ok(count)
    }
}

/// The tree and the record of a layer, opened so that they stay readable when the layer moves to its final path.
#[derive(Debug, Clone)]
pub struct RecordedLayer {
    pub tree: Arc<OwnedFd>,
    pub record: Arc<File>,
    pub growth: Arc<Growth>,
}

impl RecordedLayer {
    /// Opens the finished layer in `directory`; `None` if it has no record.
    pub fn open(directory: &Path) -> Option<RecordedLayer> {
        let record = File::open(directory.join(FILE)).ok()?;
        let bytes = record.metadata().ok()?.len();
        Some(RecordedLayer {
            tree: Arc::new(File::open(directory.join("fs")).ok()?.into()),
            record: Arc::new(record),
            growth: Arc::new(Growth::new(bytes, Phase::Complete)),
        })
    }

    /// The layer's tar stream from byte `from` on. It blocks while the layer grows.
    pub fn read_from(&self, from: u64, on_wait: OnWait) -> io::Result<TarReplay> {
        let record = GrowingFile {
            file: self.record.clone(),
            position: 0,
            growth: self.growth.clone(),
            on_wait,
        };
        let mut replay = TarReplay {
            tree: self.tree.clone(),
            record: DeflateDecoder::new(record),
            literal: io::Cursor::default(),
            content: None,
            open: None,
        };
        replay.skip(from)?;
        Ok(replay)
    }
}

/// Reproduces a layer's tar stream from its record and its tree.
pub struct TarReplay {
    tree: Arc<OwnedFd>,
    record: DeflateDecoder<GrowingFile>,
    literal: io::Cursor<Vec<u8>>,
    /// Content that comes after the literal.
    content: Option<Content>,
    /// The last file that was read.
    open: Option<(PathBuf, File)>,
}

impl TarReplay {
    /// Reads the next piece. Returns `false` at the end of the record.
    fn next_piece(&mut self) -> io::Result<bool> {
        let mut head = [0; PIECE_HEAD_BYTES];
        match buffers::fill(&mut self.record, &mut head)? {
            0 => return Ok(false),
            PIECE_HEAD_BYTES => {}
            _ => return Err(io::ErrorKind::UnexpectedEof.into()),
        }
        let [l0, l1, l2, l3, p0, p1, rest @ ..] = head;
        let (offset, bytes) = rest.split_at(8);
        let number = |bytes: &[u8]| {
            let reversed = bytes.iter().rev();
            reversed.fold(0_u64, |number, byte| number << 8 | u64::from(*byte))
        };
        let mut literal = std::mem::take(&mut self.literal).into_inner();
        literal.resize(checked_length(u32::from_le_bytes([l0, l1, l2, l3]))?, 0);
        self.record.read_exact(&mut literal)?;
        self.literal = io::Cursor::new(literal);
        let mut path = vec![0; u16::from_le_bytes([p0, p1]).into()];
        self.record.read_exact(&mut path)?;
        self.content = (!path.is_empty()).then(|| Content {
            path: OsStr::from_bytes(&path).into(),
            offset: number(offset),
            bytes: number(bytes),
        });
        Ok(true)
    }

    /// The next piece, in place of its bytes: a literal, and the content after it.
    pub fn take_piece(&mut self) -> io::Result<Option<(Vec<u8>, Option<Content>)>> {
        Ok(self.next_piece()?.then(|| {
            (
                std::mem::take(&mut self.literal).into_inner(),
                self.content.take(),
            )
        }))
    }

    /// Skips bytes without reading the files' content.
    fn skip(&mut self, mut bytes: u64) -> io::Result<()> {
        while bytes > 0 {
            let literal = self.literal.get_ref().len() as u64 - self.literal.position();
            let skipped = literal.min(bytes);
            self.literal.set_position(self.literal.position() + skipped);
            bytes -= skipped;
            if let Some(content) = &mut self.content {
                let skipped = content.bytes.min(bytes);
                content.offset += skipped;
                content.bytes -= skipped;
                bytes -= skipped;
            }
            if bytes > 0 && !self.next_piece()? {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(())
    }

    fn read_content(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(content) = &mut self.content else {
            return Ok(0);
        };
        let wanted = usize::try_from(content.bytes)
            .unwrap_or(usize::MAX)
            .min(buffer.len());
        if wanted == 0 {
            return Ok(0);
        }
        let file = match &self.open {
            Some((path, file)) if *path == content.path => file,
            _ => {
                let file = tree::open_file(&self.tree, &content.path)?;
                &self.open.insert((content.path.clone(), file)).1
            }
        };
        let buffer = at_most(buffer, wanted);
        let mut count = file.read_at(buffer, content.offset)?;
        if count == 0 {
            // The end of a file that ends in a hole gets its length last. The receiver would notice a damaged file.
            buffer.fill(0);
            count = wanted;
        }
        content.offset += count as u64;
        content.bytes -= count as u64;
        Ok(count)
    }
}

/// A damaged record must not cause a large allocation.
fn checked_length(length: u32) -> io::Result<usize> {
    let length = length as usize;
    if length > 4 * LITERAL_BYTES_MAX {
        return Err(io::ErrorKind::InvalidData.into());
    }
    Ok(length)
}

impl Read for TarReplay {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if buffer.is_empty() {
            return Ok(0);
        }
        loop {
            let count = self.literal.read(buffer)?;
            if count > 0 {
                return Ok(count);
            }
            let count = self.read_content(buffer)?;
            if count > 0 {
                return Ok(count);
            }
            if !self.next_piece()? {
                return Ok(0);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layers::{ExpectedLayer, Layers};
    use coracle_oci::digest::Digest;
    use tar::{Builder, EntryType, Header};

    /// Has what makes streams differ from their files: long names, links in paths, holes, hard links, and padding.
    fn layer(replaces_a_file: bool) -> Vec<u8> {
        let mut tar = Builder::new(Vec::new());
        let mut add = |path: &str, kind: EntryType, data: &[u8]| {
            let mut header = Header::new_gnu();
            header.set_entry_type(kind);
            header.set_mode(0o644);
            header.set_uid(nix::unistd::getuid().as_raw().into());
            header.set_gid(nix::unistd::getgid().as_raw().into());
            header.set_mtime(7);
            match kind {
                EntryType::Symlink | EntryType::Link => {
                    let target = std::str::from_utf8(data).unwrap();
                    header.set_size(0);
                    tar.append_link(&mut header, path, target).unwrap();
                }
                _ => {
                    header.set_size(data.len() as u64);
                    tar.append_data(&mut header, path, data).unwrap();
                }
            }
        };
        let noise: Vec<u8> = (0..3_000_001).map(|_| rand::random()).collect();
        add("usr/lib/", EntryType::Directory, b"");
        add("lib", EntryType::Symlink, b"usr/lib");
        add("lib/large", EntryType::Regular, &noise);
        add("lib/same", EntryType::Link, b"lib/large");
        add("empty", EntryType::Regular, b"");
        add(
            "hole",
            EntryType::Regular,
            &[vec![1; 100], vec![0; 300_000]].concat(),
        );
        add(&"long/".repeat(50), EntryType::Directory, b"");
        add("small", EntryType::Regular, b"text");
        if replaces_a_file {
            add("small", EntryType::Regular, b"newer");
        }
        let mut bytes = tar.into_inner().unwrap();
        bytes.resize(bytes.len().next_multiple_of(10_240), 0);
        bytes
    }

    fn unpacked(layers: &Layers, tar: &[u8]) -> Digest {
        let diff_id = Digest::of(tar);
        let expected = ExpectedLayer {
            diff_id: diff_id.clone(),
            transferred: None,
            transferred_bytes: 0,
        };
        layers
            .add(&expected, tar, None, crate::durable::Durability::Synced)
            .unwrap();
        diff_id
    }

    #[test]
    fn a_layer_is_read_as_it_was_received() {
        let dir = tempfile::tempdir().unwrap();
        let layers = Layers::open(dir.path()).unwrap();
        let tar = layer(false);
        let recorded = layers.recorded(&unpacked(&layers, &tar)).unwrap();
        let size = recorded.record.metadata().unwrap().len();
        assert!(size < 2000, "a record of {size} bytes");
        let length = tar.len() as u64;
        for from in [0, 1, 512, 2000, 3_000_000, length - 1, length] {
            let mut read = Vec::new();
            let mut replay = recorded.read_from(from, Box::new(|| Ok(()))).unwrap();
            replay.read_to_end(&mut read).unwrap();
            assert!(read == tar[from as usize..], "from byte {from}");
        }
        assert!(recorded.read_from(length + 1, Box::new(|| Ok(()))).is_err());
    }

    #[test]
    fn a_layer_without_padding_is_read_as_it_was_received() {
        let dir = tempfile::tempdir().unwrap();
        let layers = Layers::open(dir.path()).unwrap();
        let mut tar = layer(false);
        while tar.pop_if(|byte| *byte == 0).is_some() {}

        let recorded = layers.recorded(&unpacked(&layers, &tar)).unwrap();
        let mut replay = recorded.read_from(0, Box::new(|| Ok(()))).unwrap();
        let mut read = Vec::new();
        replay.read_to_end(&mut read).unwrap();
        assert!(read == tar);
    }

    #[test]
    fn a_layer_that_replaces_its_own_file_has_no_record() {
        let dir = tempfile::tempdir().unwrap();
        let layers = Layers::open(dir.path()).unwrap();
        let diff_id = unpacked(&layers, &layer(true));
        assert!(layers.is_complete(&diff_id) && !layers.has_record(&diff_id));
    }

    #[test]
    fn a_growing_layer_is_followed_to_its_end_or_failure() {
        for fails in [false, true] {
            let file = tempfile::tempfile().unwrap();
            let growth = Arc::new(Growth::new(0, Phase::Growing));
            let recorded = RecordedLayer {
                tree: Arc::new(File::open("/").unwrap().into()),
                record: Arc::new(file.try_clone().unwrap()),
                growth: growth.clone(),
            };
            let reading = std::thread::spawn(move || {
                let mut read = Vec::new();
                let mut replay = recorded.read_from(0, Box::new(|| Ok(()))).unwrap();
                replay.read_to_end(&mut read).map(|_| read)
            });
            let mut recorder = TarRecorder::new(file, growth);
            recorder.add(b"first");
            recorder.mark();
            recorder.write_piece();
            recorder.flush();
            recorder.add(b" second");
            if fails {
                recorder.give_up();
            }
            assert_eq!(recorder.finish(), !fails);
            let read = reading.join().unwrap();
            assert_eq!(
                read.ok().as_deref(),
                (!fails).then_some(&b"first second"[..])
            );
        }
    }
}
