//! An incoming snapshot stream on disk, encrypted because it contains Secrets.
//!
//! The file has [`MARK`], the key's ID (u32, little-endian) and a nonce, then the stream encrypted with XChaCha20. The
//! stream's own checksum detects damage. Each file is written once from its start, with its own nonce.

use coracle_cipher::KeyStream;
use coracle_store::disk::{Disk, IncomingFile, Reader};
use coracle_store::encryption_keys::{EncryptionKeys, NONCE_BYTES, random};
use coracle_store::engine::EngineError;
use std::io::{self, BufReader, Read, SeekFrom};
use std::path::Path;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncSeek, AsyncWrite, AsyncWriteExt, ReadBuf};

const MARK: &[u8; 4] = b"crs1";
const HEAD_BYTES: usize = MARK.len() + 4 + NONCE_BYTES;
/// Bytes to encrypt at a time.
const CHUNK_BYTES: usize = 64 * 1024;

/// An encrypted file, read and written at positions of the plain stream.
pub struct EncryptedFile {
    file: Box<dyn IncomingFile>,
    cipher: KeyStream,
    position: u64,
}

impl std::fmt::Debug for EncryptedFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PartFile")
            .field("position", &self.position)
            .finish_non_exhaustive()
    }
}

impl EncryptedFile {
    /// Starts a stream in an empty `file`.
    pub async fn begin(
        mut file: Box<dyn IncomingFile>,
        keys: &EncryptionKeys,
    ) -> io::Result<EncryptedFile> {
        let (id, key) = keys.current().map_err(io::Error::other)?;
        let nonce: [u8; NONCE_BYTES] = random().map_err(io::Error::other)?;
        file.write_all(MARK).await?;
        file.write_all(&id.to_le_bytes()).await?;
        file.write_all(&nonce).await?;
        Ok(EncryptedFile {
            file,
            cipher: KeyStream::new(&key, &nonce),
            position: 0,
        })
    }
}

impl AsyncRead for EncryptedFile {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let before = buf.filled().len();
        ready!(Pin::new(&mut this.file).poll_read(cx, buf))?;
        let read = buf.filled_mut().split_at_mut(before).1;
        let length = read.len() as u64;
        let done = this.cipher.apply(this.position, read);
        this.position += length;
        Poll::Ready(done)
    }
}

impl AsyncWrite for EncryptedFile {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let mut piece = buf.get(..CHUNK_BYTES).unwrap_or(buf).to_vec();
        this.cipher.apply(this.position, &mut piece)?;
        let written = ready!(Pin::new(&mut this.file).poll_write(cx, &piece))?;
        this.position += written as u64;
        Poll::Ready(Ok(written))
    }
    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().file).poll_flush(cx)
    }
    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().file).poll_shutdown(cx)
    }
}

impl AsyncSeek for EncryptedFile {
    fn start_seek(self: Pin<&mut Self>, to: SeekFrom) -> io::Result<()> {
        let to = match to {
            SeekFrom::Start(at) => SeekFrom::Start(at.saturating_add(HEAD_BYTES as u64)),
            other => other,
        };
        Pin::new(&mut self.get_mut().file).start_seek(to)
    }
    fn poll_complete(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<u64>> {
        let this = self.get_mut();
        let at = ready!(Pin::new(&mut this.file).poll_complete(cx))?;
        // Before the first seek the position is after the header anyway.
        this.position = at.saturating_sub(HEAD_BYTES as u64);
        Poll::Ready(Ok(this.position))
    }
}

/// Decrypts the stream of a file while reading it.
pub struct EncryptedReader {
    file: BufReader<Reader>,
    cipher: KeyStream,
    position: u64,
}

impl EncryptedReader {
    pub fn open(
        disk: &dyn Disk,
        path: &Path,
        keys: &EncryptionKeys,
    ) -> Result<EncryptedReader, EngineError> {
        let failed = |e: io::Error| EngineError(format!("{}: {e}", path.display()));
        let mut file = BufReader::new(Reader::new(disk.open(path).map_err(failed)?));
        let (id, nonce) = read_head(&mut file).map_err(failed)?;
        let key = keys.find(id)?;
        Ok(EncryptedReader {
            file,
            cipher: KeyStream::new(&key, &nonce),
            position: 0,
        })
    }
}

impl Read for EncryptedReader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let length = self.file.read(into)?;
        let read = into.get_mut(..length).ok_or(io::ErrorKind::InvalidData)?;
        self.cipher.apply(self.position, read)?;
        self.position += length as u64;
        Ok(length)
    }
}

/// The ID of the key for the file at `path`; `None`: the file does not exist, or has no header yet.
pub fn key_of(disk: &dyn Disk, path: &Path) -> io::Result<Option<u32>> {
    use io::ErrorKind::{InvalidData, NotFound, UnexpectedEof};
    let file = disk.open(path);
    match file.and_then(|file| read_head(&mut Reader::new(file))) {
        Ok((id, _)) => Ok(Some(id)),
        Err(e) if matches!(e.kind(), NotFound | UnexpectedEof | InvalidData) => Ok(None),
        Err(e) => Err(e),
    }
}

fn read_head(file: &mut impl Read) -> io::Result<(u32, [u8; NONCE_BYTES])> {
    let (mut mark, mut id, mut nonce) = ([0; MARK.len()], [0; 4], [0; NONCE_BYTES]);
    file.read_exact(&mut mark)?;
    file.read_exact(&mut id)?;
    file.read_exact(&mut nonce)?;
    if &mark != MARK {
        let cause = "not a snapshot of this version";
        return Err(io::Error::new(io::ErrorKind::InvalidData, cause));
    }
    Ok((u32::from_le_bytes(id), nonce))
}
