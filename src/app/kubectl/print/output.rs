//! Writes to standard output and standard error. `print!` and `println!` of the command line use this, because the
//! standard library's macros panic if the output fails, for example on a full disk.
//!
//! After the first failure, further output is dropped, so that a verb that makes changes step by step is not stopped
//! half-way. [`finish`] then returns the failure as the command's error.

use super::escape::Escaped;
use anyhow::Context;
use parking_lot::Mutex;
use std::fmt::Arguments;
use std::io::{self, ErrorKind, Write};
use tokio::io::{AsyncWrite, AsyncWriteExt};

static FAILURE: Mutex<Option<io::Error>> = Mutex::new(None);

/// Writes text to standard output, with control characters escaped.
pub fn write(text: Arguments<'_>) {
    record_failure(|output| Escaped::write(output, text));
}

/// Writes raw bytes to standard output.
pub fn write_bytes(bytes: &[u8]) {
    record_failure(|output| output.write_all(bytes));
}

/// Writes and flushes a piece of a container's output.
pub async fn write_through(output: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    let written = async {
        output.write_all(bytes).await?;
        output.flush().await
    };
    let written = written.await;
    #[cfg(windows)]
    let written = written.inspect_err(crate::terminal::end_if_output_is_closed);
    written
}

/// Writes text to standard error. Failures are ignored, because there is nowhere to report them.
pub fn write_error(text: Arguments<'_>) {
    let _ = Escaped::write(&mut io::stderr().lock(), text);
}

fn record_failure(write: impl FnOnce(&mut io::StdoutLock<'static>) -> io::Result<()>) {
    let mut failure = FAILURE.lock();
    if failure.is_none() {
        let written = write(&mut io::stdout().lock());
        #[cfg(windows)]
        let written = written.inspect_err(crate::terminal::end_if_output_is_closed);
        *failure = written.err();
    }
}

/// Flushes standard output, for verbs that print continuously.
///
/// # Errors
/// Earlier output failed: the verb should stop.
pub fn flush() -> Result<(), anyhow::Error> {
    record_failure(|output| output.flush());
    let failure = FAILURE.lock().take();
    failure.map_or(Ok(()), |failure| {
        Err(failure).context("cannot write to standard output")
    })
}

/// Flushes at the end of a command. A closed pipe is no error: its reader has seen enough.
///
/// # Errors
/// Some output failed.
pub fn finish() -> Result<(), anyhow::Error> {
    flush().or_else(|error| {
        let closed = error
            .downcast_ref::<io::Error>()
            .is_some_and(|cause| cause.kind() == ErrorKind::BrokenPipe);
        if closed { Ok(()) } else { Err(error) }
    })
}
