//! Reads, hashes and consumes a stream on three threads, so that one large layer can use several cores.
//!
//! A fixed number of buffers circulates between the threads. A stage that ends drops its channels, which ends the others.

use coracle_containment::{Panicked, Work};
use coracle_oci::digest::Digest;
use ring::digest::{Context, SHA256};
use std::io::{self, Read};
use std::ops::Range;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::{self, Scope};

/// Large enough that waking the next thread costs little beside hashing.
const BUFFER_BYTES: usize = 64 * 1024;

/// One for each stage, and one to spare.
const BUFFERS: usize = 4;

/// The result of one read from the source. An empty chunk ends the stream.
struct Chunk {
    buffer: Vec<u8>,
    unread: Range<usize>,
}

impl Chunk {
    fn data(&self) -> &[u8] {
        self.buffer.get(self.unread.clone()).unwrap_or_default()
    }
}

/// Reads `source` on this thread, while `consume` gets its bytes and errors in order on another. Returns the result of
/// `consume`, and the stream's digest provided that `consume` has read to the end.
///
/// # Errors
/// A thread cannot be started.
pub(super) fn hash_and_consume<T: Send>(
    source: impl Read,
    consume: impl FnOnce(ChunkReader) -> T + Send,
) -> io::Result<(T, Digest)> {
    thread::scope(|scope| {
        let (to_hasher, from_source) = channel();
        let (to_consumer, from_hasher) = channel();
        let (to_source, from_consumer) = channel();
        let reader = ChunkReader {
            chunks: from_hasher,
            recycled: to_source,
            current: None,
        };

        let join_hasher = spawn(scope, "layer-hash", || hash(from_source, to_consumer))?;
        let join_consumer = spawn(scope, "layer-write", || consume(reader))?;
        produce(source, from_consumer, to_hasher);
        Ok((join_consumer(), join_hasher()))
    })
}

/// Starts a thread as a part of the current work. The returned function joins it, and resumes its panic.
fn spawn<'scope, T: Send + 'scope>(
    scope: &'scope Scope<'scope, '_>,
    name: &'static str,
    code: impl FnOnce() -> T + Send + 'scope,
) -> io::Result<impl FnOnce() -> T> {
    let work = Work::current();
    let builder = thread::Builder::new().name(name.to_owned());
    let handle = builder.spawn_scoped(scope, move || work.run(code))?;
    Ok(move || match handle.join() {
        Ok(result) => result.unwrap_or_else(Panicked::resume),
        Err(panic) => std::panic::resume_unwind(panic),
    })
}

fn produce(mut source: impl Read, recycled: Receiver<Vec<u8>>, output: Sender<io::Result<Chunk>>) {
    let new = std::iter::repeat_with(|| vec![0; BUFFER_BYTES]).take(BUFFERS);
    for mut buffer in new.chain(recycled) {
        // A partly filled buffer is passed on too, because the next read may wait long for the network.
        let read = source.read(&mut buffer);
        let is_last = !matches!(read, Ok(1..));
        let chunk = read.map(|count| Chunk {
            buffer,
            unread: 0..count,
        });
        if output.send(chunk).is_err() || is_last {
            break;
        }
    }
}

fn hash(input: Receiver<io::Result<Chunk>>, output: Sender<io::Result<Chunk>>) -> Digest {
    let mut hasher = Context::new(&SHA256);
    for chunk in input {
        if let Ok(chunk) = &chunk {
            hasher.update(chunk.data());
        }
        if output.send(chunk).is_err() {
            break;
        }
    }
    Digest::from_hash(hasher.finish())
}

/// The consumer's end of the pipeline.
pub(super) struct ChunkReader {
    chunks: Receiver<io::Result<Chunk>>,
    recycled: Sender<Vec<u8>>,
    current: Option<Chunk>,
}

impl Read for ChunkReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut chunk = match self.current.take() {
            Some(chunk) => chunk,
            None => self
                .chunks
                .recv()
                .map_err(|_| io::ErrorKind::BrokenPipe)??,
        };
        let count = chunk.data().read(buffer)?;
        chunk.unread.start += count;

        if count > 0 && chunk.unread.is_empty() {
            // A source that has ended needs no more buffers.
            let _ = self.recycled.send(chunk.buffer);
        } else {
            self.current = Some(chunk);
        }
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_bytes_arrive_in_order_and_are_hashed() {
        for length in [0, 1, BUFFER_BYTES, 3 * BUFFERS * BUFFER_BYTES + 7] {
            let data: Vec<u8> = (0..length).map(|at| (at % 251) as u8).collect();
            let (received, digest) = hash_and_consume(&data[..], |mut reader| {
                let mut received = Vec::new();
                reader.read_to_end(&mut received).unwrap();
                assert_eq!(reader.read(&mut [0]).unwrap(), 0);
                received
            })
            .unwrap();
            assert!(received == data, "{length} bytes");
            assert_eq!(digest, Digest::of(&data));
        }
    }

    #[test]
    fn an_error_follows_the_data_and_never_looks_like_the_end() {
        let unreadable = std::fs::File::open("/").unwrap();
        hash_and_consume(b"data".chain(unreadable), |mut reader| {
            let mut received = Vec::new();
            let error = reader.read_to_end(&mut received).unwrap_err();
            assert_eq!(received, b"data");
            assert_eq!(error.kind(), io::ErrorKind::IsADirectory);
            assert!(reader.read(&mut [0]).is_err());
        })
        .unwrap();
    }

    #[test]
    fn a_consumer_that_stops_ends_an_endless_source() {
        let mut source = io::repeat(1).take(u64::MAX);
        hash_and_consume(&mut source, drop).unwrap();
        assert!(u64::MAX - source.limit() <= (BUFFERS * BUFFER_BYTES) as u64);
    }

    #[test]
    fn a_panic_of_the_consumer_reaches_the_caller() {
        let pull = || hash_and_consume::<()>(io::repeat(1), |_| panic!("planted"));
        assert!(std::panic::catch_unwind(pull).is_err());
    }
}
