//! Threads apart from the node's workers and their blocking pool, for work that must not queue behind the rest.

use std::io;
use std::sync::OnceLock;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::JoinHandle;

/// More than the jobs that can be in progress together: those of raft and the store, two disk checks, and `nft`.
const RESERVED_THREADS_MAX: usize = 16;

/// Only its blocking pool is used. That starts threads on demand, and ends idle ones.
static RESERVED: OnceLock<Runtime> = OnceLock::new();

/// Gives [`spawn_reserved`] its own pool. Simulations leave it out, because their clock waits only for their own pool.
pub fn reserve_pool() -> io::Result<()> {
    let pool = Builder::new_current_thread()
        .max_blocking_threads(RESERVED_THREADS_MAX)
        .thread_name("reserved")
        .build()?;
    if let Err(spare) = RESERVED.set(pool) {
        spare.shutdown_background();
    }
    Ok(())
}

/// tokio's `spawn_blocking` for liveness and traffic. No job here may wait for a user's file, lock or connection.
pub fn spawn_reserved<T: Send + 'static>(
    code: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    let caller = Handle::current();
    let pool = RESERVED.get().map_or(&caller, Runtime::handle).clone();
    let job: Box<dyn FnOnce() -> T + Send> = Box::new(move || {
        let _entered = caller.enter();
        code()
    });
    pool.spawn_blocking(job)
}

/// A runtime for one part, with its own workers, timers, sockets and blocking pool. Dropping it ends its tasks.
#[derive(Debug)]
pub struct DedicatedThreads {
    handle: Handle,
    runtime: Option<Runtime>,
}

impl DedicatedThreads {
    pub fn start(name: &str, workers: usize) -> io::Result<DedicatedThreads> {
        let workers = workers.max(1);
        let runtime = Builder::new_multi_thread()
            .worker_threads(workers)
            .max_blocking_threads(2 * workers + 2)
            .thread_name(name)
            .enable_all()
            .build()?;
        Ok(DedicatedThreads {
            handle: runtime.handle().clone(),
            runtime: Some(runtime),
        })
    }

    /// Runs `future` there. The sockets that it uses must have been opened there too.
    pub async fn run<T: Send + 'static>(
        &self,
        future: impl Future<Output = T> + Send + 'static,
    ) -> T {
        let task = self
            .handle
            .spawn(Box::pin(future) as crate::tasks::BoxFuture<T>);
        task.await
            .unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
    }
}

impl Drop for DedicatedThreads {
    fn drop(&mut self) {
        // A task may not wait for the threads.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::channel;
    use std::time::Duration;

    #[test]
    fn reserved_jobs_and_dedicated_tasks_run_while_workers_and_pool_hang() {
        let node = Builder::new_multi_thread()
            .worker_threads(1)
            .max_blocking_threads(1)
            .build()
            .unwrap();
        let (_release_worker, worker) = channel::<()>();
        let (_release_pool, pool) = channel::<()>();
        node.spawn(async move { worker.recv() });
        node.spawn_blocking(move || pool.recv());
        reserve_pool().unwrap();

        let (done, results) = channel();
        let handle = node.handle().clone();
        std::thread::spawn(move || {
            handle.block_on(async {
                spawn_reserved(|| ()).await.unwrap();
                let threads = DedicatedThreads::start("traffic", 1).unwrap();
                threads
                    .run(async { tokio::time::sleep(Duration::from_millis(1)).await })
                    .await;
                done.send(()).unwrap();
            });
        });
        results.recv_timeout(Duration::from_mins(1)).unwrap();
    }
}
