//! Encodes and decodes the files of releases. All of it blocks.

use crate::Blob;
use coracle_delta::{Base, CHUNK_BYTES, ENCODED_BYTES_MAX, Encoder};
use coracle_host::pacing::PacedFile;
use ring::digest::{Context, SHA256};
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;

/// A file until its content is known.
const UNFINISHED: &str = "unfinished";

/// `None` is empty.
struct FileBase(Option<(File, u64)>);

impl FileBase {
    fn open(path: Option<&Path>) -> io::Result<FileBase> {
        path.map(|path| Ok((File::open(path)?, fs::metadata(path)?.len())))
            .transpose()
            .map(FileBase)
    }
}

impl Base for FileBase {
    fn bytes(&self) -> u64 {
        self.0.as_ref().map_or(0, |(_, bytes)| *bytes)
    }

    fn read_at(&mut self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        match &self.0 {
            Some((file, _)) => file.read_exact_at(buffer, offset),
            None => io::empty().read_exact(buffer),
        }
    }
}

pub fn describe(path: &Path) -> io::Result<Blob> {
    let (mut file, mut hash, mut bytes) = (
        BufReader::with_capacity(64 << 10, File::open(path)?),
        Context::new(&SHA256),
        0,
    );
    while let part @ [_, ..] = file.fill_buf()? {
        let length = part.len();
        hash.update(part);
        file.consume(length);
        bytes += length as u64;
    }
    Ok(Blob {
        sha256: hash
            .finish()
            .as_ref()
            .try_into()
            .map_err(io::Error::other)?,
        bytes,
    })
}

/// A file that cannot be read is fetched again, like a missing one.
pub fn is_intact(directory: &Path, blob: &Blob) -> bool {
    describe(&directory.join(blob.name())).is_ok_and(|found| found == *blob)
}

/// Writes a file that is named by its content.
pub fn store(
    directory: &Path,
    write: impl FnOnce(&mut PacedFile) -> io::Result<()>,
) -> io::Result<Blob> {
    let path = directory.join(UNFINISHED);
    let stored = File::create(&path).and_then(|file| {
        let mut out = PacedFile::new(file);
        write(&mut out)?;
        out.file.sync_all()?;
        let blob = describe(&path)?;
        fs::rename(&path, directory.join(blob.name()))?;
        File::open(directory)?.sync_all()?;
        Ok(blob)
    });
    if stored.is_err() {
        let _ = fs::remove_file(path);
    }
    stored
}

pub fn encode(file: &Path, base: Option<&Path>, out: &mut impl Write) -> io::Result<()> {
    let (file, mut encoder, mut chunk) = (
        File::open(file)?,
        Encoder::new(FileBase::open(base)?, &mut || Ok(()))?,
        Vec::new(),
    );
    while (&file).take(CHUNK_BYTES as u64).read_to_end(&mut chunk)? > 0 {
        let encoded = encoder.encode(&chunk)?;
        out.write_all(&[&(encoded.len() as u32).to_le_bytes()[..], &encoded].concat())?;
        chunk.clear();
    }
    Ok(())
}

pub fn decode(blob: &Path, base: Option<&Path>, out: &mut impl Write) -> io::Result<()> {
    decode_from(BufReader::new(File::open(blob)?), base, out)
}

pub fn decode_from(
    mut blob: impl BufRead,
    base: Option<&Path>,
    out: &mut impl Write,
) -> io::Result<()> {
    let mut base = FileBase::open(base)?;
    while !blob.fill_buf()?.is_empty() {
        let mut length = [0; 4];
        blob.read_exact(&mut length)?;
        let mut encoded = vec![0; (u32::from_le_bytes(length) as usize).min(ENCODED_BYTES_MAX)];
        blob.read_exact(&mut encoded)?;
        out.write_all(&coracle_delta::decode(&mut base, &encoded)?)?;
    }
    Ok(())
}
