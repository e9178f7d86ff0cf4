//! Writes bulk data in steps, with a sync and a pause after each. Otherwise it piles up in the page cache, and then keeps
//! an SD card busy for so long that the raft log and the pods' databases stand still.

use std::fs::File;
use std::io::{self, SeekFrom, Write};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncSeek, AsyncWrite, ReadBuf};
use tokio::task::JoinHandle;

const FIRST_STEP_BYTES: u64 = 4 << 20;
const STEP_BYTES_MAX: u64 = 64 << 20;
/// How long one step should occupy the disk.
const STEP_TIME: Duration = Duration::from_millis(700);
/// The slowest class of SD cards. A slower sync has waited for others' data, and smaller steps would only starve ours.
const BYTES_PER_SECOND_MIN: f64 = 2e6;
/// A disk that writes this fast needs no pauses.
const QUICK_BYTES_PER_SECOND: f64 = 50e6;

/// Adapts the size of the steps to the time of their syncs.
#[derive(Debug, Clone, Copy)]
pub struct Pacer {
    step_bytes: u64,
    unsynced_bytes: u64,
}

impl Default for Pacer {
    fn default() -> Pacer {
        Pacer {
            step_bytes: FIRST_STEP_BYTES,
            unsynced_bytes: 0,
        }
    }
}

impl Pacer {
    pub fn count(&mut self, bytes: u64) {
        self.unsynced_bytes += bytes;
    }

    fn is_due(&self) -> bool {
        self.unsynced_bytes >= self.step_bytes
    }

    /// If a step is complete, calls `sync` and pauses. Blocks.
    pub fn pace<E>(&mut self, sync: impl FnOnce() -> Result<(), E>) -> Result<(), E> {
        if self.is_due() {
            let began = Instant::now();
            sync()?;
            std::thread::sleep(self.end_step(began.elapsed()));
        }
        Ok(())
    }

    /// Returns the pause.
    fn end_step(&mut self, sync_time: Duration) -> Duration {
        let rate = std::mem::take(&mut self.unsynced_bytes) as f64 / sync_time.as_secs_f64();
        let fitting = ((rate * STEP_TIME.as_secs_f64()) as u64).min(self.step_bytes * 2);
        let least = (BYTES_PER_SECOND_MIN * sync_time.as_secs_f64()) as u64;
        self.step_bytes = fitting.max(least).min(STEP_BYTES_MAX);

        if rate < QUICK_BYTES_PER_SECOND {
            sync_time.min(STEP_TIME) / 3
        } else {
            Duration::ZERO
        }
    }
}

/// A file whose writes are paced. The caller syncs the last step.
#[derive(Debug)]
pub struct PacedFile {
    pub file: File,
    pacer: Pacer,
}

impl PacedFile {
    pub fn new(file: File) -> PacedFile {
        PacedFile {
            file,
            pacer: Pacer::default(),
        }
    }
}

impl Write for PacedFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.pacer.pace(|| self.file.sync_data())?;
        let written = self.file.write(bytes)?;
        self.pacer.count(written as u64);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// [`PacedFile`] for asynchronous tasks.
#[derive(Debug)]
pub struct AsyncPacedFile {
    pub file: tokio::fs::File,
    for_syncs: Arc<File>,
    pacer: Pacer,
    pacing: Option<JoinHandle<io::Result<Pacer>>>,
}

impl AsyncPacedFile {
    pub fn new(file: File) -> io::Result<AsyncPacedFile> {
        Ok(AsyncPacedFile {
            for_syncs: Arc::new(file.try_clone()?),
            file: file.into(),
            pacer: Pacer::default(),
            pacing: None,
        })
    }
}

impl AsyncWrite for AsyncPacedFile {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if this.pacer.is_due() {
            let pacing = this.pacing.get_or_insert_with(|| {
                let (mut pacer, file) = (this.pacer, Arc::clone(&this.for_syncs));
                tokio::task::spawn_blocking(move || pacer.pace(|| file.sync_data()).map(|()| pacer))
            });
            let paced = ready!(Pin::new(pacing).poll(cx));
            this.pacing = None;
            this.pacer = paced??;
        }

        let written = ready!(Pin::new(&mut this.file).poll_write(cx, bytes))?;
        this.pacer.count(written as u64);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.file).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.file).poll_shutdown(cx)
    }
}

impl AsyncRead for AsyncPacedFile {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.file).poll_read(cx, into)
    }
}

impl AsyncSeek for AsyncPacedFile {
    fn start_seek(mut self: Pin<&mut Self>, to: SeekFrom) -> io::Result<()> {
        Pin::new(&mut self.file).start_seek(to)
    }

    fn poll_complete(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<u64>> {
        Pin::new(&mut self.file).poll_complete(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The longest sync and the whole time for 300 MB, in seconds. Each sync also waits for `overhead` seconds.
    fn simulate(bytes_per_second: f64, overhead: f64) -> (f64, f64) {
        let mut pacer = Pacer::default();
        let (mut longest, mut total) = (0.0_f64, 0.0);
        for _ in 0..3000 {
            pacer.count(100_000);
            if pacer.is_due() {
                let sync = overhead + pacer.unsynced_bytes as f64 / bytes_per_second;
                longest = longest.max(sync);
                total += sync + pacer.end_step(Duration::from_secs_f64(sync)).as_secs_f64();
            }
        }
        (longest, total)
    }

    #[test]
    fn steps_fit_the_disk() {
        let (longest, total) = simulate(10e6, 0.1);
        assert!(
            longest < 0.75 && (40.0..50.0).contains(&total),
            "a card: {longest} {total}"
        );
        assert!(simulate(300e6, 0.005).1 < 1.1, "an SSD has no pauses");
        assert!(
            simulate(10e6, 20.0).1 < 200.0,
            "another writer does not starve this one"
        );
    }

    #[tokio::test]
    #[cfg(target_os = "linux")]
    async fn a_failed_sync_fails_the_write() {
        use tokio::io::AsyncWriteExt;

        // It takes writes, but no syncs.
        let null = || File::create("/dev/null").unwrap();
        let step = vec![0; FIRST_STEP_BYTES as usize];

        let mut file = PacedFile::new(null());
        file.write_all(&step).unwrap();
        assert!(file.write_all(b"x").is_err());

        let mut file = AsyncPacedFile::new(null()).unwrap();
        file.write_all(&step).await.unwrap();
        assert!(file.write_all(b"x").await.is_err());
    }
}
