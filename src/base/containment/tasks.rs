//! Starts tasks. tokio compiles its task machinery again for each type that it spawns, so these hand it trait objects.

use crate::{Panicked, Work};
use std::pin::Pin;
use tokio::task::JoinHandle;

type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;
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
        tokio::task::spawn_blocking(move || work.run(code).unwrap_or_else(Panicked::resume))
    }
    start(Work::current(), Box::new(code))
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
