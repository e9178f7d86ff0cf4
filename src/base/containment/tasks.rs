//! Starts tasks. tokio compiles its task machinery again for each type that it spawns, so these hand it trait objects.

use crate::stalls::{allow_blocking, end_wait};
use crate::{Panicked, Work};
use std::pin::Pin;
use std::time::Instant;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::JoinHandle;

pub type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;
type BoxCode<T> = Box<dyn FnOnce() -> T + Send>;

/// tokio's `spawn`. A panic aborts the process, unless the future is wrapped in [`task`] or [`inherit`].
pub fn spawn<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(Box::pin(future) as BoxFuture<T>)
}

/// Wraps a task that the current work spawns: it has that work's name, and its panic becomes the error of its join handle.
pub fn inherit<T: 'static>(future: impl Future<Output = T> + Send + 'static) -> BoxFuture<T> {
    fn wrap<T: 'static>(work: Work, future: BoxFuture<T>) -> BoxFuture<T> {
        Box::pin(async move { work.contain(future).await.unwrap_or_else(Panicked::resume) })
    }
    wrap(Work::current(), Box::pin(future))
}

/// tokio's `spawn_blocking`, in the manner of [`inherit`].
pub fn spawn_blocking<T: Send + 'static>(
    code: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    fn start<T: Send + 'static>(work: Work, code: BoxCode<T>) -> JoinHandle<T> {
        let queued = Instant::now();
        tokio::task::spawn_blocking(move || {
            end_wait(&work.name(), queued);
            allow_blocking(|| work.run(code)).unwrap_or_else(Panicked::resume)
        })
    }
    start(Work::current(), Box::new(code))
}

/// Runs code that may take seconds, while another thread takes over this worker's other tasks.
pub fn block_in_place<T>(code: impl FnOnce() -> T) -> T {
    let has_other_threads = Handle::try_current()
        .is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread);
    if has_other_threads {
        tokio::task::block_in_place(|| allow_blocking(code))
    } else {
        code()
    }
}

/// Wraps a task that may end alone with a panic, such as a connection.
pub fn task<T: 'static>(
    name: &str,
    future: impl Future<Output = T> + Send + 'static,
) -> BoxFuture<()> {
    fn wrap<T: 'static>(work: Work, future: BoxFuture<T>) -> BoxFuture<()> {
        Box::pin(async move { drop(work.contain(future).await) })
    }
    wrap(Work::task(name), Box::pin(future))
}
